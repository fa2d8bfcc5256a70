"""The fake chip modules, in cases that transcripts of the real firmware do not cover."""

import pytest

from tests.firmware.virtual.probing import HEAP_RATIO, answer

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]

RADIO = (
    "import network, espnow, time, errno, machine, esp32",
    "BROADCAST=b'\\xff'*6; ballast=[]",
    "sta=network.WLAN(network.STA_IF); sta.active(True)",
    "radio=espnow.ESPNow(); radio.active(True); radio.add_peer(BROADCAST)",
)


def start(boards, *names, **options):
    """Start boards, and enable their radios at the REPL."""
    for name in names:
        boards.add(name, **options)
    boards.start_all()
    for name in names:
        boards.wait_for(name, ">>> ")
        for line in RADIO:
            boards.ask(name, line)


def test_queued_frames_time_out_and_are_settled_on_deactivation(boards):
    """As in modespnow.c, a send that takes over 100 ms raises ETIMEDOUT.

    active(False) sets tx_packets to tx_responses, and late completions are lost.
    """
    start(boards, "A")
    boards.air.call("jam", 60)
    send_and_catch = "try: radio.send(BROADCAST, b'x')\nexcept OSError as error: caught = error"
    boards.ask("A", f"exec({send_and_catch!r})")
    assert answer(boards, "A", "caught.args == (errno.ETIMEDOUT,)") == "True"

    boards.ask("A", "radio.active(False); radio.active(True); stats = radio.stats()")
    boards.ask("A", "tx_packets, tx_responses = stats[:2]")
    assert answer(boards, "A", "tx_packets == tx_responses") == "True"

    # End the jam. The queued frame's late completion must not change the counters.
    boards.air.call("calm")
    assert answer(boards, "A", "time.sleep_ms(400); radio.stats() == stats") == "True"


def test_send_completions_survive_serial_number_wraparound(boards):
    """No leader may be deposed when the fake's 16-bit serial numbers wrap."""
    start(boards, "A")
    # The next four serial numbers cross 0x8000, which is half of their range.
    boards.ask("A", "radio._serial = 0x7FFE")
    boards.ask("A", "exec('for _ in range(4): radio.send(BROADCAST, b\\'x\\')')")

    sent_and_completed = answer(boards, "A", "radio.stats()[:2]")
    assert sent_and_completed == "(4, 4)"


def test_the_watchdog_restarts_a_board_unless_it_is_fed(boards):
    start(boards, "A")
    feed_for_1200_ms = (
        "w=machine.WDT(timeout=900); [(time.sleep_ms(100), w.feed()) for i in range(12)] and 'ok'"
    )
    log_offset = boards.log("A").stat().st_size
    assert answer(boards, "A", feed_for_1200_ms) == "'ok'"

    # From now on, nothing feeds the watchdog.
    boards.wait_for("A", "watchdog got triggered.\nMicroPython", start=log_offset)
    boards.wait_for("A", "information.\n>>> ", start=log_offset)
    assert answer(boards, "A", "import machine; machine.reset_cause()") == "3"  # WDT_RESET


def test_nvs_survives_a_power_cut(boards):
    start(boards, "A")
    answer(boards, "A", "n=esp32.NVS('t'); n.set_i32('term', 7); machine.RTC().memory(b'gone')")
    # NVS has no room for 100 writes, so it must reuse the space of old values.
    answer(boards, "A", "[n.set_i32('vote', i) for i in range(100)]")
    log_offset = boards.log("A").stat().st_size
    boards.restart("A")
    boards.wait_for("A", ">>> ", start=log_offset)

    boards.ask("A", "import esp32, machine; n=esp32.NVS('t')")
    assert answer(boards, "A", "n.get_i32('term'), n.get_i32('vote')") == "(7, 99)"
    # It was a real power cut: the cause is PWRON_RESET, and the RTC's memory is empty.
    assert answer(boards, "A", "machine.reset_cause(), machine.RTC().memory()") == "(1, b'')"


def test_a_frame_can_be_read_before_it_is_complete(boards):
    """On a chip with two cores, one read in 500 to 1,000 meets a frame that is only half stored.

    That read raises ValueError, as do all later ones. A frame is safe to read once `stats()[3]`,
    the number of received frames, has counted it.
    """
    # Here every frame is half stored at first. The first frame is read after asking `stats()`.
    start(boards, "A", "B", torn_every=1)
    answer(boards, "A", "radio.send(BROADCAST, b'first')")
    assert (
        answer(boards, "B", "radio.any(), radio.stats()[3], radio.recv(0)[1]")
        == "(True, 1, b'first')"
    )

    # This frame is read without asking `stats()` first.
    answer(boards, "A", "radio.send(BROADCAST, b'second')")
    for _ in range(2):
        assert answer(boards, "B", "radio.recv(0)") == "ValueError: ESPNow.recv(): buffer error"
    assert answer(boards, "B", "radio.stats()[3]") == "2"


def test_peers_table_is_locked_by_a_flag_bit(boards):
    """As on the official interpreter, the table can be cleared only after its lock bit is reset.

    The table's second word is 8 times the number of senders, plus 2 if the table is locked.
    """
    start(boards, "A", "B")
    boards.ask("B", "table = radio.peers_table; word_at = id(table) + 4")
    boards.ask("A", "radio.send(BROADCAST, b'x')")
    assert answer(boards, "B", "radio.recv(99)[1], machine.mem32[word_at]") == "(b'x', 10)"
    assert answer(boards, "B", "table.clear()") == "TypeError:"
    assert answer(boards, "B", "machine.mem32[word_at] = 8; table.clear(); table") == "{}"

    # The next frame adds its sender, and locks the table again.
    boards.ask("A", "radio.send(BROADCAST, b'x')")
    assert answer(boards, "B", "radio.recv(99)[1], machine.mem32[word_at]") == "(b'x', 10)"


def test_the_heap_takes_memory_from_wifi_in_large_steps(boards):
    """The figures were measured on the official image.

    While up to 46 KB of the heap are in use, Wi-Fi has 100 KB free. With 56 to 107 KB in use, it
    has 41 KB. With 118 KB or more in use, it has 0.1 KB.

    A 250-byte frame takes 436 bytes. Without that much memory, send() raises after 2 s.
    """
    start(boards, "A")
    wifi_free_bytes = "esp32.idf_heap_info(esp32.HEAP_DATA)[0][1]"
    most_free = 98304
    for in_use_kb, expected in ((46, most_free), (56, 41000), (107, 41000), (118, 100)):
        boards.ask(
            "A", f"ballast.clear(); ballast.append(bytearray({in_use_kb * 1024 * HEAP_RATIO}))"
        )
        assert answer(boards, "A", wifi_free_bytes) == str(expected), in_use_kb

    # Wi-Fi now has too little memory for a frame.
    sending = "t=time.ticks_ms(); radio.send(BROADCAST, bytes(250), False)"
    assert answer(boards, "A", sending) == "OSError: (-12391, 'ESP_ERR_ESPNOW_NO_MEM')"
    assert int(answer(boards, "A", "time.ticks_diff(time.ticks_ms(), t)")) >= 2000

    # When the heap shrinks, Wi-Fi gets its memory back, and can send again.
    finish_sending = "time.sleep_ms(99); radio.stats(); "
    assert answer(boards, "A", "ballast.clear(); " + wifi_free_bytes) == str(most_free)
    assert answer(boards, "A", "time.sleep_ms(100); " + sending) == "True"
    assert answer(boards, "A", finish_sending + wifi_free_bytes) == str(most_free)

    # Queued frames hold memory until they have been sent. At least 20 of these 24 still wait.
    burst = "[radio.send(BROADCAST, bytes(250), False) for _ in range(24)]; "
    free_after_burst = int(answer(boards, "A", burst + wifi_free_bytes))
    assert free_after_burst <= most_free - 20 * 436
    assert answer(boards, "A", finish_sending + wifi_free_bytes) == str(most_free)


def test_raft_and_vfs_partitions_have_the_address_and_size_of_a_real_board(boards):
    start(boards, "A")

    list_partitions = "[p.info()[2:5] for p in esp32.Partition.find(esp32.Partition.TYPE_DATA)][2:]"
    partitions = "[(2359296, 262144, 'raft'), (2621440, 1572864, 'vfs')]"
    assert answer(boards, "A", list_partitions) == partitions


def test_ticks_wrap_at_2_to_the_30(boards):
    # The board boots 400 ms before its tick counter wraps.
    start(boards, "A", ticks_offset_ms=2**30 - 400)

    boards.ask("A", "at_boot = 2**30 - 400; time.sleep_ms(600); later = time.ticks_ms()")
    assert answer(boards, "A", "later < at_boot") == "True"
    elapsed_ms = int(answer(boards, "A", "time.ticks_diff(later, at_boot)"))
    assert 600 <= elapsed_ms < 30000

    edge_cases = "time.ticks_add(0, -1), time.ticks_add(2**30 - 1, 1), time.ticks_diff(2**29, 0)"
    assert answer(boards, "A", edge_cases) == "(1073741823, 0, -536870912)"
    too_far = "OverflowError: ticks interval overflow"
    assert answer(boards, "A", "time.ticks_add(0, 2**29)") == too_far


def test_asyncio_has_the_same_ticks_as_time(boards):
    """The firmware compares the two, to know when the app's next task is due."""
    start(boards, "A", ticks_offset_ms=2**30 - 400)

    boards.ask("A", "from asyncio import core; time.sleep_ms(600)")
    assert answer(boards, "A", "time.ticks_diff(core.ticks(), time.ticks_ms())") == "0"


def test_dates_count_from_the_year_2000(boards):
    start(boards, "A")

    date = "time.gmtime(0), time.gmtime(time.mktime((2026, 11, 23, 1, 2, 3, 0, 0)))[:6]"
    assert answer(boards, "A", date) == "((2000, 1, 1, 0, 0, 0, 5, 1), (2026, 11, 23, 1, 2, 3))"


def test_a_poll_sees_every_frame_in_the_receive_buffer(boards):
    """`poll` keeps reporting the radio as readable until all buffered frames have been read."""
    start(boards, "A", "B")
    boards.ask("B", "import select; p=select.poll(); p.register(radio, select.POLLIN); p.poll(0)")
    boards.ask("A", "[radio.send(BROADCAST, b'%d' % i) for i in range(10)]")

    poll_and_read = "[int(radio.recv(0)[1]) for i in range(10) if p.poll(5000)], p.poll(50)"
    assert answer(boards, "B", poll_and_read) == f"({list(range(10))}, [])"


def test_board_code_cannot_access_the_host(boards, tmp_path):
    start(boards, "A")
    boards.ask("A", "import os, sys")

    assert answer(boards, "A", "os.listdir('/'), sys.path") == (
        "(['boot.py'], ['', '.frozen', '/lib'])"
    )
    assert answer(boards, "A", "hasattr(os, 'system')") == "False"
    assert answer(boards, "A", "import _chip").startswith("ImportError")
    # This file exists on the host, but the board cannot open it.
    settings = tmp_path / "A" / "settings.json"
    assert settings.exists()
    assert answer(boards, "A", f"open({str(settings)!r})") == "OSError: [Errno 2] ENOENT"
