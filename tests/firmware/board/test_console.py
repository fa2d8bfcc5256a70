"""The console, which keeps a node's newest output (firmware.board.console)."""

from struct import calcsize, pack, unpack

from raftnow.firmware.board import crashes
from raftnow.firmware.board.console import HEAD, POSITION_MASK, QUERY, Console
from raftnow.tools.sim.hardware.memory_storage import MemoryFiles

# A query selects a log with one of these numbers.
OUTPUT = 0
CRASH_LOG = 1
OLD_CRASH_LOG = 2

UPTIME_S = 26


def new_console():
    files = MemoryFiles()
    # The console reports whole seconds, so it must drop the extra half second.
    uptime_ms = 1000 * UPTIME_S + 500
    return Console(files, lambda: uptime_ms), files


def read_log(console, log, position, answer_max=1000):
    """Read `log` from `position`, as a client does.

    `answer_max` limits the whole answer in bytes, including its header.

    Returns:
        (end, left, uptime_s, data). `end` is the position at which the log ends. `left` is the
        number of bytes from the start of `data` to `end`.
    """
    answer = console.read_log(pack(QUERY, log, position), answer_max)
    assert len(answer) <= answer_max
    head_size = calcsize(HEAD)
    return unpack(HEAD, answer[:head_size]) + (answer[head_size:],)


def test_timestamp_is_appended_to_new_output_at_most_once_a_second():
    console, _ = new_console()

    for text, now_s in (b"", 15), (b"a", 16), (b"b", 16), (b"", 17), (b"", 18):
        assert console.write(bytearray(text)) == len(text)
        console.note_time(now_s)

    # An answer is (end position, bytes left, uptime, data). In the data, the times 16 and 17 are
    # in hexadecimal, between the separators 0x1E and 0x1F.
    assert read_log(console, OUTPUT, position=0) == (10, 10, UPTIME_S, b"a\x1e10\x1fb\x1e11\x1f")
    # This answer has space for only two bytes of data.
    short_answer = read_log(console, OUTPUT, position=4, answer_max=calcsize(HEAD) + 2)
    assert short_answer == (10, 6, UPTIME_S, b"\x1fb")
    assert read_log(console, OUTPUT, position=10) == (10, 0, UPTIME_S, b"")


def test_only_the_newest_output_is_kept_also_when_the_position_wraps():
    console, _ = new_console()
    capacity = 447  # bytes that a console keeps
    sizes = (1, 300, 146, 1, 2000, capacity - 1, capacity, capacity + 1, 0, 5)
    # The position wraps during the write of 2000 bytes.
    start = POSITION_MASK - 700
    console.end = start
    written = b""

    for number, size in enumerate(sizes):
        # Each write runs through the alphabet, starting at a different letter.
        data = bytes([ord("A") + (number + at) % 26 for at in range(size)])
        written += data
        console.write(bytearray(data))

        end, left, _, kept = read_log(console, OUTPUT, position=start)

        assert kept == written[-capacity:]
        assert left == len(kept)
        assert end == (start + len(written)) & POSITION_MASK


def test_both_files_of_the_crash_log_are_read_from_any_position():
    console, files = new_console()

    list(crashes.write(files, "older"))
    files.rename(crashes.LOG, crashes.OLD_LOG)
    assert read_log(console, CRASH_LOG, position=0) == (0, 0, UPTIME_S, b"")

    list(crashes.write(files, "new"))
    # An answer is (end position, bytes left, uptime, data). The log holds "new" and two newlines.
    assert read_log(console, CRASH_LOG, position=1) == (5, 4, UPTIME_S, b"ew\n\n")
    assert read_log(console, CRASH_LOG, position=99) == (5, 0, UPTIME_S, b"")
    _, _, _, data = read_log(console, OLD_CRASH_LOG, position=0)
    assert data == b"older\n\n"


def test_malformed_query_has_an_empty_answer():
    console, _ = new_console()
    # A valid query has 5 bytes.
    assert [console.read_log(bytes(size), 100) for size in (0, 4, 6)] == [b""] * 3
