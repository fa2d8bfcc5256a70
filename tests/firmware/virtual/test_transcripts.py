"""Virtual boards reproduce REPL transcripts of the official firmware, except where annotated.

transcripts/NAME.txt is a verbatim session with one real board, or with two (`A>>> `, `B>>> `).
A real response may be followed by `#reason: response`, which is what a virtual board prints
instead. In it, `<n>` matches any number and `<any>` any text. The reasons are:

    clock         the output depends on timing, which differs between runs
    port          the interpreter is a different build: unix, 64 bits, a later version
    version       the fakes model 1.27.0, but this transcript is from 1.28.0

`# before: LINE` is first typed on every board. `# mac: HEX` sets the first board's MAC.
`# layout: stock` selects the official partition table. Other `# ` lines are comments.
"""

import re
import time

import pytest

from raftnow.client.paths import ROOT
from tests.rigs.virtual.boards import VirtualBoards

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]

TRANSCRIPTS = sorted((ROOT / "tests/firmware/virtual/transcripts").glob("*.txt"))
MAC = "100100c40a25"  # the MAC in most transcripts
# Longer than a frame's airtime.
PAUSE_S = 0.04
# Traceback frames, the driver's log and the REPL's banner are not compared.
NOT_COMPARED = r"E \(|Traceback|  File |Warning: |Type \"help|MicroPython .* on |\[\.\.\. rst:"


def normalize(lines):
    """Return the response without the parts that are not compared."""
    text = "\n".join(line.rstrip() for line in lines if line.strip())
    text = re.sub(r"\[BOARD REBOOTED: (.*)\]", r"\1", text)
    text = re.sub(r" at (0x)?[0-9a-f]{6,}>", ">", text)
    return "\n".join(line for line in text.split("\n") if not re.match(NOT_COMPARED, line))


def matches(pattern, answer):
    """Match `answer` against `pattern`, in which <n> is any number and <any> is any text."""
    pattern = re.escape(pattern).replace("<n>", r"-?\d+(\.\d+)?").replace("<any>", ".*")
    return re.fullmatch(pattern, answer, re.S)


def exchanges(text):
    """Yield (board, input, expected response) for each exchange of a transcript."""
    # An exchange begins with a prompt, which may name board A or B: ">>> " or "B>>> ".
    _preamble, *parts = re.split(r"\n(?=[AB]?>>> )", text)
    for part in parts:
        prompt_line, *rest = part.split("\n")
        board, _, typed = prompt_line.partition(">>> ")
        response = [line for line in rest if not line.startswith("# ")]
        # Lines of the form "#word: text" replace the recorded response.
        overrides = [line.partition(": ")[2] for line in response if re.match(r"#\w+: ", line)]
        yield board or "A", typed, normalize(overrides or response)


@pytest.mark.parametrize("path", TRANSCRIPTS, ids=lambda path: path.name)
def test_virtual_board_matches_the_transcript(path, tmp_path):
    text = path.read_text()
    # A transcript's comments can set the first MAC and the flash layout. Each "before" comment
    # holds a line to type on every board before the transcript starts.
    directives = re.findall(r"^# (before|mac|layout): (.*)", text, re.M)
    options = {"mac": MAC, "layout": "raft"} | dict(directives)
    typed = list(exchanges(text))

    with VirtualBoards(tmp_path, seed=1) as boards:
        for number, name in enumerate(sorted({board for board, _, _ in typed})):
            mac = (int(options["mac"], 16) + number).to_bytes(6, "big")
            boards.boot_to_repl(name, mac=mac, layout=options["layout"])
            for line in [line for kind, line in directives if kind == "before"]:
                boards.ask(name, line)

        for board, line, expected in typed:
            if re.match("(for|def) ", line):
                # Without exec, the REPL would wait for more lines.
                answer = boards.ask(board, f"exec({line!r})")
            else:
                answer = boards.ask(board, line.replace("[Ctrl-D]", "\x04"))
            actual = normalize(answer.splitlines())
            assert matches(expected, actual), (board, line, expected, answer)
            if "send(" in line:
                # Let the frame arrive before the next line is typed.
                wait_for_quiet(boards)


def wait_for_quiet(boards):
    """Wait until the air's counters stop changing, which means that all frames have been sent."""
    previous = None
    while previous != (counters := boards.air.call("airtimes_us")):
        previous = counters
        time.sleep(PAUSE_S)
