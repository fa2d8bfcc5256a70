"""Virtual boards answer like the official firmware, line by line, or as the transcript notes.

tests/golden/NAME.txt is what was typed at the prompt of one real board, or of two (`A>>> `,
`B>>> `), and what came back, verbatim. Behind a real answer may stand what a virtual board answers
instead, as `#why: answer`, with `<n>` for any number and `<any>` for any text. Why:

    clock         ticks, durations, and what is done by then: no two runs share them
    port          the interpreter is another build: unix, 64 bits, later
    version       the fakes stand for 1.27.0, this transcript is of 1.28.0

`# before: LINE` is typed first, to every board; `# mac: HEX` is the address of the first one;
`# layout: stock` gives it the partitions of the official image. Other lines with `# ` are remarks.
"""

import re
import time

import pytest

from raftnow.tools.build import ROOT
from rigs.virtual.boards import VirtualBoards

pytestmark = [pytest.mark.slow, pytest.mark.needs("micropython")]

TRANSCRIPTS = sorted((ROOT / "tests" / "golden").glob("*.txt"))
MAC = "100100c40a25"  # of most
PAUSE_S = 0.04  # a frame is shorter on the air
# Frames of a traceback, the driver's log, and what the prompt says when it begins.
NOT_COMPARED = r"E \(|Traceback|  File |Warning: |Type \"help|MicroPython .* on |\[\.\.\. rst:"


def normal(lines):
    """The answer without the parts that are not compared."""
    text = "\n".join(line.rstrip() for line in lines if line.strip())
    text = re.sub(r"\[BOARD REBOOTED: (.*)\]", r"\1", text)
    text = re.sub(r" at (0x)?[0-9a-f]{6,}>", ">", text)
    return "\n".join(line for line in text.split("\n") if not re.match(NOT_COMPARED, line))


def fits(pattern, answer):
    pattern = re.escape(pattern).replace("<n>", r"-?\d+(\.\d+)?").replace("<any>", ".*")
    return re.fullmatch(pattern, answer, re.S)


def exchanges(text):
    """The lines of a transcript: (board, input, expected answer)."""
    for part in re.split(r"\n(?=[AB]?>>> )", text)[1:]:
        typed, *lines = part.split("\n")
        board, _, line = typed.partition(">>> ")
        lines = [line for line in lines if not line.startswith("# ")]
        noted = [line.partition(": ")[2] for line in lines if re.match(r"#\w+: ", line)]
        yield board or "A", line, normal(noted or lines)


@pytest.mark.parametrize("path", TRANSCRIPTS, ids=lambda path: path.name)
def test_answers(path, tmp_path):
    text = path.read_text()
    remarks = re.findall(r"^# (before|mac|layout): (.*)", text, re.M)
    options = {"mac": MAC, "layout": "raft"} | dict(remarks)
    typed = list(exchanges(text))
    with VirtualBoards(tmp_path, seed=1) as boards:
        for number, name in enumerate(sorted({board for board, _, _ in typed})):
            mac = (int(options["mac"], 16) + number).to_bytes(6, "big")
            boards.add(name, mac=mac, layout=options["layout"])
            boards.start(name)
            boards.wait_for(name, ">>> ")
            for line in [line for kind, line in remarks if kind == "before"]:
                boards.ask(name, line)
        for board, line, expected in typed:
            if re.match("(for|def) ", line):
                answer = boards.ask(board, "exec(%r)" % line)  # else the prompt waits for more
            else:
                answer = boards.ask(board, line.replace("[Ctrl-D]", "\x04"))
            assert fits(expected, normal(answer.splitlines())), (board, line, expected, answer)
            if "send(" in line:
                wait_for_quiet(boards)


def wait_for_quiet(boards):
    """Wait, as a person would: frames that were queued have left before the next line."""
    counters = None
    while counters != (now := boards.air.call("stats")["stations"]):
        counters = now
        time.sleep(PAUSE_S)
