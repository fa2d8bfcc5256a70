"""The `raftnow measure` command: benchmarks a board.

The project has no physical boards. Users' measurements show where the simulator, the benchmarks and
the virtual boards are inaccurate.
"""

import ast
import json
import pathlib
import time

from raftnow.host_ui.client import files
from raftnow.tools.boards import BoardError, provision
from raftnow.tools.boards.serial import SerialBoard

CODE = pathlib.Path(__file__).with_name("measure_on_board.py")
FOLDER = "saved"  # the folder in which 'raftnow flash' saves files, too
# {label: expression to evaluate in measure_on_board.py}
FIGURES = {
    "an idle iteration of the main loop, us": "median_us(driver.step)",
    "encoding and authenticating a heartbeat, us": "median_us(driver.codec.encode, message, frame)",
    "decoding a heartbeat, us": "decode_us()",
    "a garbage collection, us": "median_us(gc.collect)",
    "erasing a flash sector, and writing 256 bytes, us": "flash_us(256)",
    "heap in use, and free, bytes": "gc.mem_alloc(), gc.mem_free()",
    "memory left for Wi-Fi, bytes": "sum([r[1] for r in esp32.idf_heap_info(esp32.HEAP_DATA)])",
}
_FRAMES = 100
_FRAME_BYTES = 100
_RATES = ("1M", "2M", "5M", "11M", "6M", "12M", "24M", "54M")  # MicroPython's names


def measure_board(port):
    """Benchmark the board at `port`.

    Returns:
        {label: value}. If a measurement failed, its value is the error message.

    Raises:
        BoardError: The board does not respond, or lacks the raftnow firmware.
    """
    with SerialBoard(port) as board:
        about = _prepare(board)
        return about | {what: _ask(board, call) for what, call in FIGURES.items()}


def listen(sender, receiver):
    """Send frames between the boards at two ports, at each rate.

    Returns:
        {label: the figures for one rate}, with error messages as in `measure_board`.
    """
    found = {}
    with SerialBoard(sender) as first, SerialBoard(receiver) as second:
        for board in (first, second):
            _prepare(board)
        for rate in _RATES:
            _ask(second, "receive()")  # empties the buffer
            found["%d frames at %s" % (_FRAMES, rate)] = {
                "ms": _ask(first, "send('RATE_%s', %d, %d)" % (rate, _FRAMES, _FRAME_BYTES)),
                "received, lost in a full buffer, dBm": _ask(second, "receive()"),
            }
    return found


def save(report, folder=FOLDER):
    """Write the measurements to a new file in `folder`, and return its path."""
    name = time.strftime("measured-%Y-%m-%d-%H%M%S.json")
    return files.save(pathlib.Path(folder), name, json.dumps(report, indent=1).encode())


def _prepare(board):
    """Load measure_on_board.py on the board, and return its model and MicroPython version."""
    identity = provision.identify(board)
    if not identity.is_ours:
        text = "the board at %s does not have our firmware: run 'raftnow flash' first"
        raise BoardError(text % board.port)
    board.run(CODE.read_text())
    kind = identity.machine if identity.number is not None else "a virtual board"
    return {"board": kind, "MicroPython": _ask(board, "repr(os.uname().version)")}


def _ask(board, call):
    """Evaluate the expression `call` on the board. If that fails, return the error message."""
    try:
        return ast.literal_eval(board.run("print((%s))" % call))
    except (BoardError, ValueError, SyntaxError) as error:
        return "failed: %s" % error
