"""What the Wi-Fi driver of the official ESP32_GENERIC v1.27.0 did in an emulated ESP32.

Every fake of the driver must pass CASES. Each takes a new `board`, which has `wlan`, `now_ms()`,
`sleep_ms(ms)` and `move_router(channel)`. Its router is NETWORK, on channel 6 at first.

This module imports nothing, so that a virtual board can run it.
"""

NETWORK = "home", "eight letters"

# Results of wlan.status().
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
    """Return whether the router has answered. Only then is its signal strength known."""
    return not _raises(OSError, lambda: board.wlan.status("rssi"))


def _probe(board, channel, network=NETWORK):
    """Start to connect to `network`, with a scan that begins on `channel`."""
    board.wlan.config(reconnects=0)
    # `connect` with arguments resets the configured channel. So call it once to store the
    # credentials, and again without arguments after setting the channel.
    board.wlan.connect(*network)
    board.wlan.disconnect()
    board.wlan.config(channel=channel)
    board.wlan.connect()


def _time_until(board, is_done):
    """Wait until `is_done()` is true, and return how many ms that took."""
    began_ms = board.now_ms()
    while not is_done():
        assert board.now_ms() - began_ms < 20_000
        board.sleep_ms(10)
    return board.now_ms() - began_ms


def scan_continues_on_other_channels(board):
    _probe(board, channel=9, network=("absent", "password"))

    dwell_ms = _time_until(board, lambda: board.wlan.config("channel") != 9)
    assert 100 <= dwell_ms <= 150
    assert board.wlan.config("channel") == 1

    rest_of_scan_ms = _time_until(board, lambda: board.wlan.status() == _NO_AP_FOUND)
    assert 2200 <= rest_of_scan_ms <= 2400


def driver_waits_longer_on_a_passive_channel(board):
    _probe(board, channel=13)

    dwell_ms = _time_until(board, lambda: board.wlan.config("channel") != 13)
    assert 340 <= dwell_ms <= 390


def connect_with_arguments_forgets_the_channel(board):
    board.wlan.config(channel=6)
    board.wlan.connect(*NETWORK)
    assert board.wlan.config("channel") == 1


def key_derivation_delays_only_the_first_use_of_a_password(board):
    """When the router answers, the driver derives a key from the password, and then caches it."""
    for password, derivation_ms in ("password A", 235), ("password A", 0), ("password B", 235):
        _probe(board, channel=6, network=("home", password))
        assert not _has_router_answered(board)

        total_ms = _time_until(board, lambda: _has_router_answered(board))
        answer_ms = total_ms - derivation_ms
        assert 10 <= answer_ms <= 60
        board.wlan.disconnect()


def ip_address_comes_a_second_after_the_router_answers(board):
    _probe(board, channel=6)
    assert board.wlan.status() == _IDLE

    connect_ms = _time_until(board, board.wlan.isconnected)
    assert 1100 <= connect_ms <= 1200
    assert board.wlan.config("channel") == 6


def settings_are_refused_while_connecting_and_the_channel_while_connected(board):
    _probe(board, channel=6)
    assert _raises(OSError, lambda: board.wlan.config(pm=0))

    _time_until(board, board.wlan.isconnected)
    board.wlan.config(pm=0)  # once connected, the same call must not raise
    assert _raises(RuntimeError, lambda: board.wlan.config(channel=6))


def wrong_password_fails_after_four_seconds_on_the_same_channel(board):
    _probe(board, channel=6, network=("home", "wrong password"))

    failure_ms = _time_until(board, lambda: board.wlan.status() == _HANDSHAKE_TIMEOUT)
    assert 4000 <= failure_ms <= 4100
    assert not _has_router_answered(board)
    assert board.wlan.config("channel") == 6


def lost_router_is_noticed_late_and_without_a_scan(board):
    _probe(board, channel=6)
    _time_until(board, board.wlan.isconnected)
    board.move_router(11)

    unnoticed_ms = _time_until(board, lambda: not board.wlan.isconnected())
    assert 8400 <= unnoticed_ms <= 9000
    assert board.wlan.status() == _BEACON_TIMEOUT
    assert board.wlan.config("channel") == 6


CASES = (
    scan_continues_on_other_channels,
    driver_waits_longer_on_a_passive_channel,
    connect_with_arguments_forgets_the_channel,
    key_derivation_delays_only_the_first_use_of_a_password,
    ip_address_comes_a_second_after_the_router_answers,
    settings_are_refused_while_connecting_and_the_channel_while_connected,
    wrong_password_fails_after_four_seconds_on_the_same_channel,
    lost_router_is_noticed_late_and_without_a_scan,
)
