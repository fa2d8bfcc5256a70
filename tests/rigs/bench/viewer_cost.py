"""What the viewer costs on this computer: `make bench NAME=viewer_cost`.

Unlike the other benchmarks, this one needs Qt and measures real CPU time. So it runs only on
request, and its figures are not published.
"""

import statistics
import time
from collections.abc import Callable

from PyQt6.QtWidgets import QApplication

from raftnow.host_ui.viewer.window import FRAME_MS, Window
from tests.rigs.docs import screenshots

IDLE_S = 20
BUSY_S = 30
# An app in which node 1 writes at a period, in seconds.
COUNTER = b"""
import asyncio
async def main(cluster):
    while cluster.node.id == 1:
        asyncio.create_task(cluster.add("count", 1))
        await asyncio.sleep(%g)
    await asyncio.sleep(1e6)
"""


def measure(minutes: float) -> list[dict]:
    """Return a row for each load: none, clicks, and 20 writes a second for `minutes`."""
    with screenshots.window_of() as (_, window):
        screenshots.wait_until_calm(window)
        rows = [_row("idle", window, IDLE_S)]

        def click(second: int) -> None:
            if second % 10 == 0:
                screenshots.press_button(window, screenshots.a_follower(window))
            elif second % 10 == 3:
                off = [node for node, card in window.topology.scene.nodes.items() if not card.is_on]
                node = off[0] if off else window.model.leader()
                screenshots.click(window, window.topology.switch_of(node or 1).center())

        rows.append(_row("writes and elections", window, BUSY_S, click))

    with screenshots.window_of(app={"app": COUNTER % 0.05}) as (_, window):
        rows.append(_row("20 writes a second", window, round(60 * minutes)))
    return rows


def _row(
    load: str, window: Window, seconds: int, act: Callable[[int], None] = lambda second: None
) -> dict:
    """Run `window` for `seconds` of simulated time, and call `act` at the start of each."""
    ticks_ms = []
    paints_ms = []
    for second in range(seconds):
        act(second)
        for _ in range(1000 // FRAME_MS):
            # The nodes run only during the sleep.
            time.sleep(FRAME_MS / 1000)
            painted = window.topology.painted
            ticks_ms.append(_cpu_ms(window.tick))
            paint_ms = _cpu_ms(QApplication.processEvents)
            ticks_ms[-1] += paint_ms
            if window.topology.painted > painted:
                paints_ms.append(paint_ms)
    return {
        "load": load,
        "seconds": seconds,
        "paint_median_ms": round(statistics.median(paints_ms), 1),
        "paint_p95_ms": round(statistics.quantiles(paints_ms, n=20)[-1], 1),
        "core_percent": round(sum(ticks_ms) / seconds / 10, 1),
        "lag_ms": round(window.player.lag_ms),
    }


def _cpu_ms(function: Callable[[], object]) -> float:
    began_s = time.process_time()
    function()
    return 1000 * (time.process_time() - began_s)
