"""The `raftnow measure` command: benchmarks a board, and compares it with the timing model.

The project has no physical boards. Users' measurements show where the simulator and the benchmarks
are inaccurate.
"""

import ast
import json
import pathlib
import time
from typing import Any

from esptool.targets import CHIP_DEFS

from raftnow.host_ui.client import files
from raftnow.host_ui.client.usb.ports import Port
from raftnow.tools.boards import BoardError, provision
from raftnow.tools.boards.serial import SerialBoard
from raftnow.tools.boards.writer import SAVED
from raftnow.tools.image import images
from raftnow.tools.sim.timing import model, probes

CODE = pathlib.Path(__file__).with_name("measure_on_board.py")
# This script creates the board's node, as at boot, so that its memory use can be measured. The node
# does not run. Use a fresh session: the benchmarks grow the heap, which leaves less for Wi-Fi.
_START_NODE = """
import esp32, gc, machine
from raftnow.firmware.board import start
node = start.start(None)
machine.WDT(timeout=86400000)
from raftnow.firmware.board.loop import unused_heap
gc.collect()
"""
# Each figure has a label and an expression, which is evaluated after _START_NODE has run.
FIGURES = {
    "heap of the node without its app: in use, and free, bytes": "gc.mem_alloc(), unused_heap()",
    "memory left for Wi-Fi, bytes": "sum([r[1] for r in esp32.idf_heap_info(esp32.HEAP_DATA)])",
}
# These constants locate the fields of an ESP-IDF image header.
_FLASH_SPEED_AT = 3
_FLASH_SPEED_MASK = 0x0F
_CHIP_ID_AT = 12

_RECORD_BYTES = 64  # about one log entry in the journal
_FRAMES = 100
_FRAME_BYTES = 100
_RATES = ("1M", "2M", "5M", "11M", "6M", "12M", "24M", "54M")  # MicroPython's names


def measure_board(port: Port) -> dict:
    """Benchmark the board at `port`.

    Returns:
        {label: value}. If a measurement failed, its value is the error message.

    Raises:
        BoardError: The board does not respond, or lacks the raftnow firmware.
    """
    with SerialBoard(port) as board:
        figures = _prepare(board)
        figures |= _compare_work(board) | _compare_flash(board)
    # The benchmarks would distort the memory figures, so take those in a new session.
    with SerialBoard(port) as board:
        board.run(_START_NODE)
        return figures | {what: _evaluate(board, call) for what, call in FIGURES.items()}


def flash_mhz(header: bytes) -> int | None:
    """Read the flash speed in MHz from an application's `header`. Return None if it is unknown."""
    if header[0] != images.MAGIC:
        return None
    kind = images.BY_NUMBER.get(header[_CHIP_ID_AT])
    if kind is None:
        return None

    code_in_header = header[_FLASH_SPEED_AT] & _FLASH_SPEED_MASK
    esptool_name = kind.name.replace("-", "").lower()
    # Return the first match. A C6 uses one code for both 80 and 40 MHz: it really runs at 80, and
    # esptool lists that speed first.
    for name, code in CHIP_DEFS[esptool_name].FLASH_FREQUENCY.items():
        if code == code_in_header:
            return int(name.removesuffix("m"))
    return None


def _compare_work(board: SerialBoard) -> dict:
    """Time each kind of work on the board, and compare it with the timing model.

    Return {kind of work: a text with both times}. The result also has the clock speeds of the
    processor and the flash.
    """
    board.run(pathlib.Path(probes.__file__).read_text("utf-8"))
    answer = _evaluate(board, "mhz(), image_header(), work_us(attach)")
    if isinstance(answer, str):
        # The measurement has failed, and the answer is the error message.
        return {"processor time": answer}

    cpu_mhz, header, measured = answer
    board_flash_mhz = flash_mhz(bytes(header))
    figures = {
        "MHz": cpu_mhz,
        "flash MHz": board_flash_mhz or f"unknown; the model assumes {model.FLASH_MHZ}",
    }

    for (kind, frame_type, is_leader, size), time_us in sorted(measured.items()):
        if kind == "sync":
            continue  # The measured nodes have no storage.
        instructions, misses, _ = model.costs().counts(kind, frame_type, is_leader, size)
        label = model.cost_name(kind, frame_type, is_leader)
        if size:
            unit = probes.KINDS[kind][1]
            label += f" ({unit}: {size})"
        model_us = model.duration_us(
            instructions, misses, cpu_mhz, board_flash_mhz or model.FLASH_MHZ
        )
        figures[label] = _side_by_side(time_us, model_us)
    return figures


def _compare_flash(board: SerialBoard) -> dict:
    """Return {flash operation: its time on the board and in the timing model}."""
    answer = _evaluate(board, f"flash_us({_RECORD_BYTES})")
    if isinstance(answer, str):
        # The measurement has failed, and the answer is the error message.
        return {"flash": answer}
    erase_us, write_us = answer
    return {
        "erasing a flash sector": _side_by_side(erase_us, model.ERASE_US),
        "writing a record to flash": _side_by_side(write_us, model.program_us(_RECORD_BYTES)),
    }


def _side_by_side(measured_us: float, model_us: float) -> str:
    return f"{measured_us / 1000:.2f} ms measured, {model_us / 1000:.2f} ms in the model"


def listen(sender: Port, receiver: Port) -> dict:
    """Send frames between the boards at two ports, at each rate.

    Returns:
        {label: the figures for one rate}, with error messages as in `measure_board`.
    """
    figures = {}
    with SerialBoard(sender) as sending_board, SerialBoard(receiver) as receiving_board:
        for board in (sending_board, receiving_board):
            _prepare(board)
            board.run("start_radio()")
        for rate in _RATES:
            _evaluate(receiving_board, "receive()")  # This call empties the receive buffer.
            figures[f"{_FRAMES} frames at {rate}"] = {
                "ms": _evaluate(sending_board, f"send('RATE_{rate}', {_FRAMES}, {_FRAME_BYTES})"),
                "received, lost in a full buffer, dBm": _evaluate(receiving_board, "receive()"),
            }
    return figures


def save(report: dict, folder: str = SAVED) -> pathlib.Path:
    """Write the measurements to a new file in `folder`, and return its path."""
    name = time.strftime("measured-%Y-%m-%d-%H%M%S.json")
    return files.save(pathlib.Path(folder), name, json.dumps(report, indent=1).encode())


def _prepare(board: SerialBoard) -> dict:
    """Load measure_on_board.py on the board. Return the board's model and MicroPython version."""
    identity = provision.identify(board)
    if not identity.is_ours:
        raise BoardError(
            f"the board at {board.port} does not have our firmware: run 'raftnow flash' first"
        )
    board.run(CODE.read_text("utf-8"))
    return {"board": identity.machine, "MicroPython": _evaluate(board, "repr(os.uname().version)")}


def _evaluate(board: SerialBoard, call: str) -> Any:
    """Evaluate the expression `call` on the board. If that fails, return the error message."""
    try:
        return ast.literal_eval(board.run(f"print(({call}))").strip())
    except (BoardError, ValueError, SyntaxError) as error:
        return f"failed: {error}"
