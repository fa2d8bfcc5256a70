"""A node counts consecutive crashes, and its crash log stays small."""

import os

from raftnow.firmware.board import crashes
from raftnow.firmware.board.crashes import CRASHES_MAX, LOG, LOG_MAX, OLD_LOG, Crashes
from raftnow.firmware.board.files import Files
from raftnow.firmware.flash.nvs import RESTARTS
from raftnow.firmware.flash.records import FULL
from raftnow.tools.sim.hardware.memory_storage import MemoryIntegers
from tests.support.portable.folder import TemporaryFolder
from tests.support.portable.network import raises

# The values of machine.reset_cause().
UNKNOWN = 0
POWER_ON = 1
RESET = 2
WATCHDOG = 3
DEEP_SLEEP = 4
SOFT = 5

# What `boot` returns when it has no crash to report.
STARTS = (None, False)
STAYS_AT_REPL = (None, True)


def read_log(path=LOG):
    with open(path) as file:
        return file.read()


def boot(nvs, cause):
    """Boot a node after a reset with this `cause`.

    Returns:
        (crash, stops). `crash` describes a crash that only `cause` reveals, or is None. `stops`
        is True if the node stays at the REPL.
    """
    node = Crashes(nvs)
    crash = node.count_unlogged(cause)
    stops = node.limit_reached()
    if not stops:
        node.record_start()
    return crash, stops


def test_several_crashes_in_a_row_stop_the_node_only_once():
    nvs = MemoryIntegers()
    assert boot(nvs, POWER_ON) == STARTS
    for n in range(1, CRASHES_MAX):
        assert Crashes(nvs).crashed()
        assert boot(nvs, RESET) == STARTS, n

    Crashes(nvs).crashed()
    assert boot(nvs, RESET) == STAYS_AT_REPL
    assert boot(nvs, RESET) == STARTS
    # The boot that stayed at the REPL does not count as a start.
    assert Crashes(nvs).starts() == CRASHES_MAX + 1


def test_healthy_run_resets_the_crash_count():
    nvs = MemoryIntegers()
    for _ in range(3 * CRASHES_MAX):
        boot(nvs, POWER_ON)
        Crashes(nvs).crashed()
        assert boot(nvs, RESET) == STARTS
        # The node makes this call once it has run for long enough.
        Crashes(nvs).forget()


def test_power_cuts_and_manual_restarts_are_not_crashes():
    nvs = MemoryIntegers()

    for cause in (POWER_ON, SOFT, POWER_ON, SOFT, UNKNOWN):
        assert boot(nvs, cause) == STARTS
    for _ in range(2 * CRASHES_MAX):
        Crashes(nvs).record_clean_stop()
        assert boot(nvs, RESET) == STARTS


def test_power_cuts_and_crashes_count_as_restarts_until_the_node_sleeps():
    nvs = MemoryIntegers()

    for cause in (POWER_ON, POWER_ON, WATCHDOG):
        boot(nvs, cause)
    # The node stops cleanly, as it does before it is flashed.
    Crashes(nvs).record_clean_stop()
    boot(nvs, POWER_ON)
    # Neither the very first boot nor the boot after the clean stop counts.
    assert nvs.get(RESTARTS) == 2

    boot(nvs, DEEP_SLEEP)
    assert nvs.get(RESTARTS) == 0


def test_a_crash_that_the_firmware_could_not_log_is_counted():
    nvs = MemoryIntegers()

    # Nothing is logged between these boots. Only the cause of the reset reveals each crash.
    boot(nvs, POWER_ON)
    crash, stops = boot(nvs, WATCHDOG)
    assert "watchdog" in crash
    assert not stops

    crash, stops = boot(nvs, RESET)
    assert "panicked" in crash
    assert not stops

    # The third crash in a row stops the node.
    _, stops = boot(nvs, WATCHDOG)
    assert stops
    assert boot(nvs, WATCHDOG) == STARTS, "the node was at the REPL"


def test_if_nvs_is_full_nothing_is_counted():
    nvs = MemoryIntegers()
    nvs.set = lambda name, value: False  # Every write fails.

    # The second node has no NVS at all.
    for node in (Crashes(nvs), Crashes(None)):
        node.record_start()
        assert not node.crashed()
        assert node.count_unlogged(WATCHDOG) is None
        assert not node.limit_reached()


def test_if_nvs_is_full_any_reset_may_be_a_crash_loop():
    """An app can fill NVS and then crash the node. Only booting without the app ends that loop."""
    for is_full in (False, True):
        for cause in (POWER_ON, SOFT, RESET, WATCHDOG):
            nvs = MemoryIntegers()
            if is_full:
                nvs.set = lambda name, value: False
            node = Crashes(nvs)

            node.count_unlogged(cause)
            node.record_start()

            assert node.is_last_try() == (is_full and cause in (RESET, WATCHDOG)), cause


def write_entry(*arguments):
    list(crashes.write(Files(), *arguments))


def test_the_log_keeps_the_last_entries_and_stays_small():
    with TemporaryFolder("crashes"):
        write_entry("first")
        write_entry("second", lambda stream: stream.write(b"why"))
        assert read_log() == "first\n\nsecond\nwhy\n"

        # Write far more than the two log files can hold.
        for n in range(100):
            write_entry("entry %d" % n, lambda stream: stream.write(b"x" * 300))
            for path in (LOG, OLD_LOG):
                assert Files().size(path) <= LOG_MAX
        both_logs = read_log(OLD_LOG) + read_log()
        assert "first" not in both_logs
        for n in range(90, 100):
            assert "entry %d\n" % n in both_logs


def test_long_entry_is_truncated():
    def write_details(stream):
        for _ in range(1000):
            assert stream.write(b"deep recursion") == len(b"deep recursion")

    with TemporaryFolder("crashes"):
        write_entry("one", write_details)
        write_entry("two")
        assert len(read_log()) < LOG_MAX // 2
        assert read_log().endswith("\ntwo\n\n")


def test_on_a_full_flash_older_entries_are_deleted():
    append = crashes._append
    failures_left = 2

    def failing_append(files, head, write_details):
        nonlocal failures_left
        if failures_left:
            failures_left -= 1
            raise OSError(FULL)
        return append(files, head, write_details)

    with TemporaryFolder("crashes"):
        for path in (LOG, OLD_LOG):
            with Files().open(path, "wb") as file:
                file.write(b"old")
        try:
            crashes._append = failing_append
            # Two attempts fail, and each failure deletes one log file. The third attempt succeeds.
            write_entry("new")
            assert read_log() == "new\n\n"
            assert os.listdir(crashes.FOLDER) == ["crash.log"]
            # If the third attempt fails too, the caller gets the error.
            failures_left = 3
            raises(OSError, write_entry, "newer")
        finally:
            crashes._append = append


def test_count_of_starts_wraps():
    counts = Crashes(MemoryIntegers())
    counts.set("starts", (1 << 30) - 1)

    counts.record_start()

    assert counts.starts() == 0
