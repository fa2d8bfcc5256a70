"""What it costs to act in the past in free play: `make bench NAME=fork`.

It measures this computer's CPU time. So it runs only on request, and its figures are not published.
"""

import time

from raftnow.host_ui.presentation.lessons import FREE_PLAY
from raftnow.host_ui.presentation.scenario_player import SLOWDOWNS, ScenarioPlayer
from raftnow.tools.sim.scenario.scenario import run_scenario

_WRITE_EVERY_S = 30


def fork(minutes: float = 10) -> list[dict]:
    """The CPU time of a fork after `minutes` of free play, at the usual and at the top speed."""
    rows = []
    for slowdown in (None, min(SLOWDOWNS)):
        player = ScenarioPlayer(run_scenario(FREE_PLAY))
        player.slowdown = slowdown or player.slowdown
        player.go_live()
        for second in range(round(60 * minutes) + 1):
            player.advance(1000 * second)
            if second % _WRITE_EVERY_S == 0:
                player.act(f"append 1 x={second}")

        player.nudge(-1)
        began_s = time.process_time()
        player.act("crash 1")
        rows.append({"slowdown": player.slowdown, "cpu_s": round(time.process_time() - began_s, 2)})
    return rows
