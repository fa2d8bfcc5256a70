"""A cluster uses only its share of the channel."""

from raftnow.firmware.config.values import FAR
from raftnow.firmware.node.airtime import Airtime, airtime_us


def test_frames_are_limited_to_the_airtime_share_after_a_burst():
    airtime = Airtime(30, FAR)
    now_ms = 5000
    assert airtime.wait_ms(now_ms) == 0

    used_us = 0
    while airtime.wait_ms(now_ms) == 0:
        airtime.used(100)
        used_us += airtime_us(100, FAR)
    # A share of 30 % allows a burst of 300 ms, and then 300 us in each millisecond.
    assert 300_000 < used_us <= 300_000 + airtime_us(100, FAR)

    wait_ms = airtime.wait_ms(now_ms)
    assert 0 < wait_ms <= airtime_us(100, FAR) // 300 + 1
    assert airtime.wait_ms(now_ms + wait_ms) == 0


def test_neither_the_wait_nor_the_credit_grows_without_limit():
    share_percent = 1
    airtime = Airtime(share_percent, FAR)

    # However far the share is exceeded, the wait is at most about a second.
    for _ in range(10_000):
        airtime.used(250)
    assert 0 < airtime.wait_ms(now_ms=10) <= 1001
    assert airtime.wait_ms(now_ms=20_000) == 0

    # The airtime credit is capped, so even after this long pause it lasts for only a few frames.
    for _ in range(3):
        airtime.used(250)
    assert airtime.wait_ms(now_ms=20_000) == 0

    for _ in range(4):
        airtime.used(250)
    assert airtime.wait_ms(now_ms=20_000) > 0
