"""firmware.board.espnow on a fake ESP-NOW that reproduces the quirks of the real one."""

import itertools
import os
import socket
import threading
import time
from collections import Counter
from contextlib import contextmanager

import pytest

from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.wire.framing import TAG_SIZE
from raftnow.raft.wire.message import EVERYONE
from raftnow.tools.build import modules
from raftnow.tools.sim.medium.air import airtime_us
from tests.firmware.virtual.probing import answer
from tests.rigs.portable import airlink
from tests.rigs.simulated_time.clock import Thread
from tests.rigs.virtual.cluster import VirtualCluster
from tests.support.harness.waiting import WAIT_S

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]

FRAME = "frame=memoryview(bytes(40))"
SEND_OVERSIZED = "radio.espnow.send(b'\\xff'*6, bytes(300)); time.sleep_ms(20)"


def start(boards, name, **options):
    """Start a board at the REPL, with an EspNowRadio `radio` and a `frame` of 40 bytes.

    The list `restarts` gets an item whenever the radio restarts ESP-NOW.
    """
    boards.boot_to_repl(name, modules=modules(), **options)
    for line in (
        "import time",
        "from raftnow.firmware.board.espnow import EspNowRadio",
        "radio=EspNowRadio(6)",
        "restarts=[]; restart=radio.restart_espnow",
        "radio.restart_espnow=lambda: restarts.append(restart())",
        FRAME,
    ):
        boards.ask(name, line)


def test_the_radio_uses_the_power_of_the_config(boards):
    start(boards, "A")
    power = "import network; network.WLAN(0).config('txpower')"
    assert answer(boards, "A", power) == "20.0"

    boards.ask("A", "radio=EspNowRadio(6, txpower=8)")
    assert answer(boards, "A", power) == "7.0", "the chip rounds down"


@pytest.mark.parametrize(
    "rate, has_eui64, expected_mbps",
    [("fast", False, 6), ("far", False, 1), ("farthest", False, 0.25), ("fast", True, 1)],
)
def test_the_radio_uses_the_rate_of_the_config_if_the_chip_can(
    boards, rate, has_eui64, expected_mbps
):
    """`has_eui64` makes the board an ESP32-C6, which always sends at 1 Mbit/s."""
    start(boards, "A", has_eui64=has_eui64)
    boards.ask("A", f"radio=EspNowRadio(6, rate={rate!r}); radio.send(frame); time.sleep_ms(50)")
    (used_us,) = boards.air.call("airtimes_us").values()

    assert used_us == airtime_us(40, expected_mbps)


def test_the_radio_notices_that_a_router_changes_the_channel(boards):
    start(boards, "A", wifi={"ssid": "home", "key": "eight letters", "channel": 4})
    # `tune` returns whether it has succeeded.
    tune_to_3_and_4 = "radio.tune(3), radio.tune(4), radio.channel"
    assert answer(boards, "A", tune_to_3_and_4) == "(True, True, 4)"

    boards.ask("A", "import network; wlan=network.WLAN(0); wlan.connect('another one')")
    assert answer(boards, "A", "radio.tune(13)") == "False", "it is scanning for the router"

    # A connected board is tied to the router's channel.
    boards.ask("A", "wlan.disconnect(); radio.tune(3); wlan.connect('home', 'eight letters')")
    boards.ask("A", "exec('while not wlan.isconnected(): time.sleep_ms(100)')")
    assert answer(boards, "A", tune_to_3_and_4) == "(False, True, 4)"


def test_sending_a_burst_never_blocks(boards):
    start(boards, "A")
    burst = "sum([radio.send(frame) for i in range(200)]), radio.sent, radio.is_silent"
    accepted, sent, is_silent = eval(answer(boards, "A", burst))
    # The queue holds 24 frames. While it is full, `send` refuses a frame instead of waiting.
    assert 24 <= accepted < 200
    assert sent == accepted
    assert not is_silent

    answer(boards, "A", "time.sleep_ms(300)")
    assert answer(boards, "A", "radio.send(frame)") == "True"


def test_first_burst_on_a_busy_channel_is_not_taken_for_a_stall(boards):
    """The wait for the first frame to leave must not count from boot."""
    start(boards, "A")
    boards.air.call("jam", WAIT_S)
    # Freeze the radio's clock at 5 s after boot. That must not look like a stall of 5 s.
    boards.ask("A", "import raftnow.firmware.board.espnow as m")
    boards.ask("A", "m.time=type('T', (), dict(ticks_ms=lambda: 5000, ticks_diff=time.ticks_diff))")

    queued, restarts = eval(
        answer(boards, "A", "sum([radio.send(frame) for i in range(30)]), len(restarts)")
    )
    assert queued == 24, "the queue is full"
    assert restarts == 0


BURST_OF_40 = "sum([radio.send(frame) for i in range(40)]), radio._failures, radio.is_silent"


def test_a_c5_on_a_jammed_channel_queues_no_more_frames_than_it_has_buffers(boards):
    """One frame more would block for 2 s and fail, and the node would then reset its chip."""
    start(boards, "A", is_c5=True)
    boards.air.call("jam", WAIT_S)

    assert eval(answer(boards, "A", BURST_OF_40)) == (8, 0, False)


def test_the_queue_stays_limited_when_the_count_of_sent_frames_wraps(boards):
    """At 20 frames a second, that happens after 3.4 years."""
    start(boards, "A")
    boards.ask("A", "radio.espnow._sent = radio.espnow._answered = 2**31 - 10")
    boards.air.call("jam", WAIT_S)

    assert eval(answer(boards, "A", BURST_OF_40)) == (24, 0, False)


def test_stalled_transmitter_is_detected_after_one_frame(boards):
    # This board's transmitter stalls after 30 frames.
    start(boards, "A", leak_after=30)

    def send(count):
        """Send `count` frames, and return (frames sent so far, failures in a row)."""
        loop = f"for i in range({count}): radio.send(frame); time.sleep_ms(3)"
        return eval(answer(boards, "A", f"exec({loop!r}); radio.sent, radio._failures"))

    assert send(30) == (30, 0)
    assert answer(boards, "A", "radio.is_silent") == "False"

    # Frame 31 fails. The other nine are not even tried.
    assert send(10) == (30, 1)
    assert answer(boards, "A", "radio.is_silent") == "True"


def test_oversized_frame_loses_at_most_the_receive_buffer(boards):
    start(boards, "old")
    start(boards, "new", espnow_v2=True)
    start(boards, "other")

    # Send a frame of 300 bytes, which only ESP-NOW v2 allows, and then one of 40 bytes.
    boards.ask("other", SEND_OVERSIZED)
    boards.ask("other", "radio.send(frame); time.sleep_ms(20)")
    # `radio.receive()` returns the length of the next frame, or 0 if there is none.
    receive = "[radio.receive() for i in range(3)], len(restarts)"
    # The old driver stores the length modulo 256. That corrupts its buffer, so the radio is reset.
    assert eval(answer(boards, "old", receive)) == ([44, 0, 0], 1)
    assert eval(answer(boards, "new", receive)) == ([300, 40, 0], 0)

    boards.ask("other", "radio.send(frame); time.sleep_ms(20)")
    assert eval(answer(boards, "old", receive)) == ([40, 0, 0], 1), "recovered"


def test_no_frame_is_read_before_it_is_complete(boards):
    # On the receiver, every frame is only half stored at first.
    start(boards, "receiver", torn_every=1)
    start(boards, "other")

    # The receiver must get 100 frames of 40 bytes, without resetting its radio.
    boards.type("receiver", "n=0; exec('while n < 4000: n += radio.receive()'); n, len(restarts)\n")
    boards.ask("other", "exec('for i in range(100): radio.send(frame); time.sleep_ms(3)')")
    boards.wait_for("receiver", "(4000, 0)", WAIT_S)


def test_node_with_a_stalled_transmitter_restarts():
    # Each transmitter stalls after 180 frames.
    with VirtualCluster("silent", nodes=3, leak_after=180) as demo:
        with Link.to(demo.cluster) as link:
            first_leader = complete(link.wait_leader(WAIT_S))
            board = demo.board(first_leader)

            assert complete(link.until(lambda: demo.boards.boots(board) > 1, WAIT_S))
            assert complete(link.wait_leader(WAIT_S))

        demo.boards.kill(board)
        log = demo.boards.read_file(board, "/raftnow-logs/crash.log")
        assert b"restarts: its radio has stopped sending" in log


@contextmanager
def foreign_sender(boards, frames, pause_s=0.02):
    """Have a foreign board cycle through `frames`, a list of (MAC, frame), during the block.

    Yields a Counter of the frames sent.
    """
    should_stop = threading.Event()
    sent = Counter()
    channel = 1

    def play():
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as air:
            air.connect(("127.0.0.1", boards.air.port))
            for mac, frame in itertools.cycle(frames):
                air.send(airlink.pack_state(mac, channel, airlink.RADIO))
                air.send(airlink.pack_send(mac, 0, frame))
                sent[frame] += 1
                time.sleep(pause_s)
                # Switch the foreign radio off again, or it would receive frames.
                air.send(airlink.pack_state(mac, channel, 0))
                if should_stop.is_set():
                    return

    player = Thread(target=play)
    player.start()
    try:
        yield sent
    finally:
        should_stop.set()
        player.join()


def test_many_senders_do_not_fill_the_memory():
    """All nodes see the same addresses, so 250 of them could restart all nodes together."""
    spam = [(b"\x02BAD" + number.to_bytes(2), b"spam") for number in range(300)]
    with VirtualCluster("senders", nodes=3) as demo, Link.to(demo.cluster) as link:
        complete(link.wait_leader(WAIT_S))
        with foreign_sender(demo.boards, spam, pause_s=0.005) as sent:
            assert complete(link.until(lambda: sent.total() > len(spam), WAIT_S))
            assert (
                complete(
                    link.propose(complete(link.wait_leader(WAIT_S)), set_command(0, 7), WAIT_S)
                ).state
                == "committed"
            )

        assert demo.boots() == [1, 1, 1]


@pytest.mark.nightly
def test_a_foreign_board_at_full_rate_does_no_harm():
    """The board sends random bytes, frames with a wrong length or tag, and a replayed frame."""
    received = []
    with VirtualCluster("intruder", nodes=3) as demo:
        with Link.to(demo.cluster, received.append) as link:
            complete(link.wait_leader(WAIT_S))
            # Collect frames in `received` for 1 s.
            complete(link.sleep(1))
            term, leader = link.client.leader

            broadcasts = [
                heard.frame
                for heard in received
                if heard.message and heard.message.src == leader and heard.message.dst == EVERYONE
            ]
            # The client has decrypted the frame. Seal it again, to get the bytes that were sent.
            sealed = bytearray(broadcasts[-1])
            link.client.codec.sealer.seal(sealed, len(sealed) - TAG_SIZE)
            real = bytes(sealed)
            wrong_tag = real[:-TAG_SIZE] + bytes(TAG_SIZE)
            too_short = real[:20]
            too_long = bytes(300)
            frames = 5 * [wrong_tag, os.urandom(100), too_short, real] + [too_long]

            with_macs = [(b"\x02ALIEN", frame) for frame in frames]
            with foreign_sender(demo.boards, with_macs, pause_s=0.003):
                written = [
                    complete(link.propose(leader, set_command(0, value), WAIT_S)).state
                    for value in range(100)
                ]

            assert link.client.leader == (term, leader)
            assert set(written) == {"committed"}
            assert link.client.wrong_secret_frames > 50, "the collector has received them too"
            replays = [heard for heard in received if heard.reason == "replay"]
            assert len(replays) > 10, "the replayed frame must be authentic"
