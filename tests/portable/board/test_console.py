"""The console, which keeps a node's newest output (firmware.board.console)."""

from struct import calcsize, pack, unpack

from raftnow.firmware.board import crashes
from raftnow.firmware.board.console import HEAD, POSITION_MASK, QUERY, Console
from raftnow.tools.sim.hardware.memory_storage import MemoryFiles


def new_console():
    files = MemoryFiles()
    return Console(files, lambda: 26_500), files


def ask(console, log, position, size=1000):
    """Read from a log: 0 is the console's output, 1 the crash log, and 2 the old crash log.

    Returns (the log's end position, the bytes left up to there, the uptime in seconds, data).
    """
    answer = console.read_log(pack(QUERY, log, position), size)
    assert len(answer) <= size
    head_size = calcsize(HEAD)
    return unpack(HEAD, answer[:head_size]) + (answer[head_size:],)


def test_time_follows_new_output_at_most_once_a_second():
    console, _ = new_console()

    for text, now_s in (b"", 15), (b"a", 16), (b"b", 16), (b"", 17), (b"", 18):
        assert console.write(bytearray(text)) == len(text)
        console.note_time(now_s)

    # Each time is in hexadecimal, between the separators 0x1E and 0x1F.
    assert ask(console, log=0, position=0) == (10, 10, 26, b"a\x1e10\x1fb\x1e11\x1f")
    assert ask(console, log=0, position=4, size=calcsize(HEAD) + 2) == (10, 6, 26, b"\x1fb")
    assert ask(console, log=0, position=10) == (10, 0, 26, b"")


def test_only_the_newest_output_is_kept_also_when_the_position_wraps():
    console, _ = new_console()
    console.end = POSITION_MASK - 700
    written = b""

    for number, size in enumerate((1, 300, 146, 1, 2000, 446, 447, 448, 0, 5)):
        data = bytes([65 + (number + at) % 26 for at in range(size)])
        written += data
        console.write(bytearray(data))

        end, left, _, kept = ask(console, log=0, position=POSITION_MASK - 700)

        # The console keeps 447 bytes.
        assert kept == written[-447:]
        assert left == len(kept)
        assert end == (POSITION_MASK - 700 + len(written)) & POSITION_MASK


def test_both_files_of_the_crash_log_are_read_from_any_position():
    console, files = new_console()

    list(crashes.write(files, "older"))
    files.rename(crashes.LOG, crashes.OLD_LOG)
    assert ask(console, log=1, position=0) == (0, 0, 26, b"")

    list(crashes.write(files, "new"))
    assert ask(console, log=1, position=1) == (5, 4, 26, b"ew\n\n")
    assert ask(console, log=1, position=99) == (5, 0, 26, b"")
    assert ask(console, log=2, position=0)[3] == b"older\n\n"


def test_malformed_query_has_an_empty_answer():
    console, _ = new_console()
    assert [console.read_log(bytes(size), 100) for size in (0, 4, 6)] == [b""] * 3
