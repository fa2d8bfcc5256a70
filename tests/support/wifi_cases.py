"""What the Wi-Fi driver of the official ESP32_GENERIC v1.27.0 did in an emulated ESP32.

Every fake of the driver must pass CASES. Each takes a new `board`, which has `wlan`, `now_ms()`,
`sleep_ms(ms)` and `move_router(channel)`. Its router is NETWORK, on channel 6 at first.

This module imports nothing, so that a virtual board can run it.
"""

NETWORK = "home", "eight letters"

# These are results of wlan.status().
_HANDSHAKE_TIMEOUT = 15
_BEACON_TIMEOUT = 200
_NO_AP_FOUND = 201
_IDLE = 1000


def _raises(kind, call):
    try:
        call()
    except kind:
        return True
    return False


def _has_router_answered(board):
    return not _raises(OSError, lambda: board.wlan.status("rssi"))


def _probe(board, channel, network=NETWORK):
    """Start to connect to `network`, with a scan that begins on `channel`."""
    board.wlan.config(reconnects=0)
    board.wlan.connect(*network)
    board.wlan.disconnect()
    board.wlan.config(channel=channel)
    board.wlan.connect()


def _time_until(board, is_done):
    began_ms = board.now_ms()
    while not is_done():
        assert board.now_ms() - began_ms < 20_000
        board.sleep_ms(10)
    return board.now_ms() - began_ms


def scan_continues_on_other_channels(board):
    _probe(board, 9, ("absent", "password"))
    assert 100 <= _time_until(board, lambda: board.wlan.config("channel") != 9) <= 150
    assert board.wlan.config("channel") == 1
    assert 2200 <= _time_until(board, lambda: board.wlan.status() == _NO_AP_FOUND) <= 2400


def driver_waits_longer_on_a_passive_channel(board):
    _probe(board, 13)
    assert 340 <= _time_until(board, lambda: board.wlan.config("channel") != 13) <= 390


def connect_with_arguments_forgets_the_channel(board):
    board.wlan.config(channel=6)
    board.wlan.connect(*NETWORK)
    assert board.wlan.config("channel") == 1


def only_the_first_answer_for_a_password_blocks(board):
    for password, blocked_ms in ("first one", 235), ("first one", 0), ("second one", 235):
        _probe(board, 6, ("home", password))
        assert not _has_router_answered(board)
        assert 10 <= _time_until(board, lambda: _has_router_answered(board)) - blocked_ms <= 60
        board.wlan.disconnect()


def address_comes_a_second_after_the_answer(board):
    _probe(board, 6)
    assert board.wlan.status() == _IDLE
    assert 1100 <= _time_until(board, board.wlan.isconnected) <= 1200
    assert board.wlan.config("channel") == 6


def settings_are_refused_while_connecting_and_the_channel_while_connected(board):
    _probe(board, 6)
    assert _raises(OSError, lambda: board.wlan.config(pm=0))
    _time_until(board, board.wlan.isconnected)
    board.wlan.config(pm=0)
    assert _raises(RuntimeError, lambda: board.wlan.config(channel=6))


def wrong_password_fails_after_four_seconds_on_the_same_channel(board):
    _probe(board, 6, ("home", "wrong password"))
    assert 4000 <= _time_until(board, lambda: board.wlan.status() == _HANDSHAKE_TIMEOUT) <= 4100
    assert not _has_router_answered(board)
    assert board.wlan.config("channel") == 6


def lost_router_is_noticed_late_and_without_a_scan(board):
    _probe(board, 6)
    _time_until(board, board.wlan.isconnected)
    board.move_router(11)
    assert 8400 <= _time_until(board, lambda: not board.wlan.isconnected()) <= 9000
    assert board.wlan.status() == _BEACON_TIMEOUT
    assert board.wlan.config("channel") == 6


CASES = (
    scan_continues_on_other_channels,
    driver_waits_longer_on_a_passive_channel,
    connect_with_arguments_forgets_the_channel,
    only_the_first_answer_for_a_password_blocks,
    address_comes_a_second_after_the_answer,
    settings_are_refused_while_connecting_and_the_channel_while_connected,
    wrong_password_fails_after_four_seconds_on_the_same_channel,
    lost_router_is_noticed_late_and_without_a_scan,
)
