"""What earlier releases have stored still opens. docs/reference/formats.md lists the formats.

The files in `samples/` are frozen: never edit or rewrite them. Commit 82fc050c has written
them, except for those in `older/`, and those whose name, folder or test gives another commit. Their
expected contents are literals, because a constant would change together with the format.
"""

from pathlib import Path

SAMPLES = Path(__file__).with_name("samples")


def board_files():
    """Return {path: contents} of the board's files. Here, the binary ones have the suffix .bin."""
    folder = SAMPLES / "board" / "files"
    return {
        path.relative_to(folder).as_posix().removesuffix(".bin"): path.read_bytes()
        for path in folder.rglob("*")
        if path.is_file()
    }
