"""A 128 x 64 OLED module with an SSD1306 controller, as its I2C bus sees it (datasheet, rev. 1.1).

Contrast, scrolling and the panel's timing are accepted, and have no effect.
"""

import _chip

_WIDTH = 128
_PAGES = 8  # A page has eight rows.
_ROWS = 8 * _PAGES
_HORIZONTAL, _VERTICAL, _BY_PAGE = range(3)
# The bits of a control byte.
_ONE_BYTE_FOLLOWS = 0x80
_IS_DATA = 0x40
# How many argument bytes follow each command.
_ARGUMENTS = {0x21: 2, 0x22: 2, 0xA3: 2, 0x26: 6, 0x27: 6, 0x29: 5, 0x2A: 5}
for _command in b"\x20\x81\x8d\xa8\xad\xd3\xd5\xd9\xda\xdb":
    _ARGUMENTS[_command] = 1


class SSD1306:
    """A display that reports its picture as the output of `pin`."""

    def __init__(self, pin: int) -> None:
        self._pin = pin
        self._ram = bytearray(_WIDTH * _PAGES)
        # The bytes of a command collect here until all of its arguments have arrived.
        self._command = []
        self._mode = _BY_PAGE
        self._columns = (0, _WIDTH - 1)
        self._pages = (0, _PAGES - 1)
        self._column = 0
        self._page = 0
        self._height = _ROWS
        self._start_line = 0
        self._offset = 0
        self._is_on = False
        self._has_pump = False
        self._is_inverse = False
        self._is_all_lit = False
        # Display modules are wired so that the picture is mirrored and upside down until the driver
        # reverses both directions.
        self._is_mirrored = True
        self._is_upside_down = True
        self._shown = None

    def read(self, count: int) -> bytes:
        """Return the status register, `count` times."""
        status = 0 if self._is_on else 0x40  # Bit 6 means that the display is off.
        return bytes([status]) * count

    def write(self, data: bytes) -> None:
        """Handle one I2C transfer (datasheet, 8.1.5).

        A control byte says whether data or commands follow. It applies either to the next byte
        only, or to the rest of the transfer.
        """
        at = 0
        while at < len(data):
            control = data[at]
            start = at + 1
            end = start + 1 if control & _ONE_BYTE_FOLLOWS else len(data)
            handle = self._store if control & _IS_DATA else self._collect
            for byte in data[start:end]:
                handle(byte)
            at = end
        self._show()

    def _store(self, byte: int) -> None:
        """Write `byte` to the display RAM, and advance the cursor as the addressing mode says."""
        self._ram[self._page * _WIDTH + self._column] = byte

        first_column, last_column = self._columns
        first_page, last_page = self._pages
        column_wraps = self._column == last_column
        page_wraps = self._page == last_page
        next_column = first_column if column_wraps else (self._column + 1) % _WIDTH
        next_page = first_page if page_wraps else (self._page + 1) % _PAGES

        if self._mode == _VERTICAL:
            self._page = next_page
            if page_wraps:
                self._column = next_column
        elif self._mode == _HORIZONTAL:
            self._column = next_column
            if column_wraps:
                self._page = next_page
        else:  # In page mode, the cursor stays on the same page.
            self._column = next_column

    def _collect(self, byte: int) -> None:
        """Add `byte` to the current command, and execute the command once it is complete."""
        self._command.append(byte)
        opcode = self._command[0]
        full_length = 1 + _ARGUMENTS.get(opcode, 0)
        if len(self._command) >= full_length:
            self._execute(*self._command)
            self._command = []

    def _execute(self, command: int, first: int = 0, second: int = 0, *others: int) -> None:  # noqa: C901
        """Execute a command of the datasheet's command table. Unknown commands are ignored.

        `first`, `second` and `others` are the command's argument bytes.
        """
        if command < 0x10:  # the low four bits of the column
            self._column = (self._column & 0x70) | command
        elif command < 0x20:  # the high three bits of the column
            self._column = (self._column & 0x0F) | ((command & 7) << 4)
        elif command == 0x20:
            self._mode = first & 3
        elif command == 0x21:  # the range of columns to write
            self._columns = first % _WIDTH, second % _WIDTH
            self._column = self._columns[0]
        elif command == 0x22:  # the range of pages to write
            self._pages = first % _PAGES, second % _PAGES
            self._page = self._pages[0]
        elif 0x40 <= command < 0x80:
            self._start_line = command % _ROWS
        elif command == 0x8D:
            self._has_pump = bool(first & 4)
        elif command in (0xA0, 0xA1):
            self._is_mirrored = command == 0xA0
        elif command in (0xA4, 0xA5):
            self._is_all_lit = command == 0xA5
        elif command in (0xA6, 0xA7):
            self._is_inverse = command == 0xA7
        elif command == 0xA8:  # The argument is the number of rows minus one.
            self._height = max(16, first % _ROWS + 1)
        elif command in (0xAE, 0xAF):
            self._is_on = command == 0xAF
        elif 0xB0 <= command < 0xB8:
            self._page = command % _PAGES
        elif command in (0xC0, 0xC8):
            self._is_upside_down = command == 0xC0
        elif command == 0xD3:
            self._offset = first % _ROWS

    def _show(self) -> None:
        """Report the picture if it has changed: rows in hexadecimal, left pixel first."""
        ram = bytes(self._ram)
        # The panel stays dark without the voltage from its charge pump.
        if not (self._is_on and self._has_pump):
            ram = bytes(len(ram))
        elif self._is_all_lit:
            ram = b"\xff" * len(ram)
        elif self._is_inverse:
            ram = bytes([255 - byte for byte in ram])

        # Find the line of the RAM that each row of the display shows.
        lines = [(row + self._start_line + self._offset) % _ROWS for row in range(self._height)]
        if self._is_upside_down:
            lines.reverse()
        if self._shown == (ram, lines, self._is_mirrored):
            return

        self._shown = ram, lines, self._is_mirrored
        rows = [self._format_row(ram, line) for line in lines]
        _chip.tell({"pin": self._pin, "rows": rows})

    def _format_row(self, ram: bytes, line: int) -> str:
        """Return the pixels of one `line` of `ram` in hexadecimal, left pixel first."""
        # A page holds 8 lines. Each of its bytes is a column, with one bit for each line.
        page, bit = divmod(line, 8)
        columns = ram[page * _WIDTH : (page + 1) * _WIDTH]
        pixels = ["1" if column & (1 << bit) else "0" for column in columns]
        if self._is_mirrored:
            pixels.reverse()
        return "{:032x}".format(int("".join(pixels), 2))
