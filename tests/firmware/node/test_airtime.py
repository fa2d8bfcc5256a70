"""A cluster uses only its share of the channel."""

from raftnow.firmware.config.values import FAR
from raftnow.firmware.node.airtime import Airtime, airtime_us


def test_frames_are_limited_to_the_airtime_share_after_a_burst():
    airtime = Airtime(percent=30, rate=FAR)
    # A share of 30 % allows a burst of 300 ms, and then 300 us in each millisecond.
    burst_us = 300_000
    earned_us_per_ms = 300
    frame_bytes = 100
    frame_us = airtime_us(frame_bytes, FAR)
    now_ms = 5000
    assert airtime.wait_ms(now_ms) == 0

    used_us = 0
    while airtime.wait_ms(now_ms) == 0:
        airtime.used(frame_bytes)
        used_us += frame_us
    assert burst_us < used_us <= burst_us + frame_us

    # The node has overspent by at most one frame, and waits until it has earned that airtime.
    wait_ms = airtime.wait_ms(now_ms)
    assert 0 < wait_ms <= frame_us // earned_us_per_ms + 1
    assert airtime.wait_ms(now_ms + wait_ms) == 0


def test_neither_the_wait_nor_the_credit_grows_without_limit():
    share_percent = 1
    airtime = Airtime(share_percent, FAR)

    # The node waits at most about a second, even if it has used far more than its share.
    for _ in range(10_000):
        airtime.used(250)
    assert 0 < airtime.wait_ms(now_ms=10) <= 1001
    assert airtime.wait_ms(now_ms=20_000) == 0

    # Even after this long pause, the credit is only 10 ms. Each frame takes just over 2.5 ms.
    for _ in range(3):
        airtime.used(250)
    assert airtime.wait_ms(now_ms=20_000) == 0

    # Three frames have fitted into the credit, but seven do not.
    for _ in range(4):
        airtime.used(250)
    assert airtime.wait_ms(now_ms=20_000) > 0


def test_node_may_send_now_and_then_if_urgent_frames_alone_use_up_the_share():
    # The first load is just above the share, so its debt never reaches the cap.
    for frame_bytes in (121, 250):
        airtime = Airtime(30, FAR)
        while airtime.wait_ms(0) == 0:
            airtime.used(250)

        free_ms = []
        for now_ms in range(5, 5000, 5):
            airtime.used(frame_bytes)
            if airtime.wait_ms(now_ms) == 0:
                free_ms.append(now_ms)

        assert {now_ms // 500 for now_ms in free_ms} == set(range(2, 10))
        assert 5 * len(free_ms) <= 500, "at most a tenth of the time"
