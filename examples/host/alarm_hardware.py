"""Simulated hardware for examples/alarm, for the option `--hardware` of the demo."""

from weather_hardware import ADDRESS, BME280

ROWS = (13, 14, 16, 17)
COLUMNS = (25, 26, 27, 32)
REED = 33
KEYS = ("123A", "456B", "789C", "*0#D")


def add_keypad(board) -> None:
    """A pressed key connects its row to its column."""
    keys = [[board.button(key) for key in row] for row in KEYS]

    def level(column: int) -> int | None:
        connected = [pin for pin, row in zip(ROWS, keys, strict=True) if row[column]()]
        return 0 if any(board.output(pin) == 0 for pin in connected) else None

    for column, pin in enumerate(COLUMNS):
        board.drive(pin, lambda column=column: level(column))


def attach(board) -> None:
    if board.name == "panel":
        add_keypad(board)
    elif board.name == "door":
        board.drive(REED, board.button("open", latching=True))
    elif board.name == "kitchen":
        celsius = board.slider("celsius", 21, 0, 80)
        board.i2c[ADDRESS] = BME280(celsius, percent=lambda: 40, hpa=lambda: 1013)
