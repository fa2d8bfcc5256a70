"""Evaluates code on a virtual board, and relates the board's heap to a real one."""

# A virtual board's heap is this many times as large as a real chip's (see the fake _chip.py).
HEAP_RATIO = 3


def answer(boards, name, line):
    """Evaluate `line` on the board, and return the last line of output."""
    lines = boards.ask(name, line).strip().splitlines()
    return lines[-1] if lines else ""
