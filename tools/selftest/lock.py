"""The check that a hung lock holder stops before the next one enters (docs/reference/locks.md).

The holder blocks, so its node sends nothing. It shows that it still runs by printing to its cable.
The next holder shows by a write that it has entered. The host takes the earliest possible time for
the first, and the latest for the second, so that a slow host raises no false alarm.
"""

from collections import deque

from raftnow.client.observer.timeline.timeline import Live
from raftnow.client.protocol.client import ReceivedFrame
from raftnow.tools.selftest.harness import Harness
from raftnow.tools.selftest.on_board.raftnow_selftest import ENTERED, HANG_MS, SIGN_OF_LIFE
from raftnow.tools.selftest.results import NO_ROOM, Check, not_tested, result_of

GUARANTEE = "a hung lock holder is stopped in time"
_ATTEMPTS = 3  # If the radio loses many frames, the holder may lose the lock before it hangs.
_WATCH_S = 2 * HANG_MS / 1000


def check_lock(harness: Harness) -> Check:
    """Let one node hang inside a lock, for which another node waits."""
    if not harness.may_write:
        return not_tested(GUARANTEE, NO_ROOM)
    if why := harness.why_no_voter_may_fail():
        return not_tested(GUARANTEE, why)
    holders = harness.resettable
    holder = harness.random.choice(holders) if holders else None
    if holder is None or not harness.boards.avoid({holder}):
        return not_tested(GUARANTEE, "it takes two boards on USB")
    successor = harness.random.choice([node for node in harness.nodes if node != holder])

    harness.announce("hanging an app inside a lock")
    for _ in range(_ATTEMPTS):
        with harness.observer.disturbance(f"node {holder} hangs inside a lock"):
            spare_ms = _spare_ms(harness, holder, successor)
            harness.recover()
        if spare_ms is None:
            continue
        if spare_ms >= 0:
            return result_of(GUARANTEE, "", f"{spare_ms} ms before the next one entered")
        summary = f"it ran on for {-spare_ms} ms"
        return result_of(
            GUARANTEE, f"node {successor} entered after node {holder}: {summary}", summary
        )
    return not_tested(GUARANTEE, "the nodes did not get the lock in turn")


def _spare_ms(harness: Harness, holder: int, successor: int) -> int | None:
    """Return the ms from the holder's end to the successor's entry, or None if one is missing."""
    observer = harness.observer
    first_item = observer.live.count
    harness.boards.avoid({holder})
    harness.boards.output(holder)
    # Output that is new at one look was read after the previous look, but may have arrived before.
    looks_ms = deque([harness.link.now_ms()] * 2, maxlen=2)
    alive_ms = None

    def has_restarted() -> bool:
        nonlocal alive_ms
        if SIGN_OF_LIFE.encode() in harness.boards.output(holder):
            alive_ms = looks_ms[0]
        looks_ms.append(harness.link.now_ms())
        return holder not in observer.awaited

    harness.post([successor], "follow", holder)
    observer.awaited.add(holder)
    harness.post([holder], "hang", HANG_MS)
    harness.wait(_WATCH_S, has_restarted)
    observer.awaited.discard(holder)

    harness.results(successor, _WATCH_S)
    harness.forget_task(holder)
    entered_ms = _first_mention_ms(observer.live, first_item, str(ENTERED).encode())
    return None if alive_ms is None or entered_ms is None else entered_ms - alive_ms


def _first_mention_ms(live: Live, after: int, text: bytes) -> int | None:
    """Return the time of the first frame after item number `after` that contains `text`."""
    for number in range(after + 1, live.count + 1):
        item = live.item(number)
        if isinstance(item, ReceivedFrame) and text in item.frame:
            return item.at_ms
    return None
