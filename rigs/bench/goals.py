"""The performance goals, and their comparison with the latest benchmark results."""

import json
import pathlib
from typing import NamedTuple

from raftnow.tools.sim.timing import FAST_FLASH_MHZ
from rigs.bench.relay import IN_RANGE, WEAK_LINK


class Goal(NamedTuple):
    """A limit for `column` in all rows of `benchmark` that have the values `where`, or in its
    summary if that is None.

    `before` is what the official image showed before the first optimization
    (docs/reference/benchmarks.md).
    """

    text: str
    benchmark: str
    where: dict | None
    column: str
    limit: float
    before: str = ""
    is_minimum: bool = False

    def figure(self, summary: dict) -> float | None:
        """Return the worst result for this goal in a benchmark's `summary`, if it has one."""
        rows = [summary] if self.where is None else summary["rows"]
        results = [row[self.column] for row in rows if (self.where or {}).items() <= row.items()]
        return (min if self.is_minimum else max)(results, default=None)


_FIVE, _FIFTEEN, _LOSSY = {"nodes": 5}, {"nodes": 15}, {"loss": 0.05}
_QUIET_FIVE, _QUIET_FIFTEEN = _FIVE | {"loss": 0.0}, _FIFTEEN | {"loss": 0.0}
_IN_RANGE, _WEAK_LINK = {"topology": IN_RANGE}, {"topology": WEAK_LINK}
_FAST = {"flash_mhz": FAST_FLASH_MHZ}
_PUSH, _EXCEPTION = {"event": "app push"}, {"event": "exception"}
GOALS = (
    Goal("write at the leader, 5 nodes, ms", "latency", _FIVE, "leader_median", 60, "120"),
    Goal("write at a follower, 5 nodes, ms", "latency", _FIVE, "follower_median", 70, "121"),
    Goal("write at the leader, 80 MHz flash, ms", "flash_speed", _FAST, "leader_median", 45),
    Goal("write at a follower, 80 MHz flash, ms", "flash_speed", _FAST, "follower_median", 53),
    Goal("write at the leader, 15 nodes, ms", "latency", _FIFTEEN, "leader_median", 60, "205"),
    Goal("idle load of the leader, 5 nodes, %", "latency", _FIVE, "leader_idle", 30, "41"),
    Goal("idle load of a follower, 5 nodes, %", "latency", _FIVE, "follower_idle", 22, "35"),
    Goal("writes per second", "throughput", None, "most_committed", 150, "190", True),
    Goal("writes per second, 80 MHz flash", "flash_speed", _FAST, "committed", 190, "", True),
    Goal("full store: longest heartbeat gap, ms", "full_store", {}, "longest_gap", 130, "over 250"),
    Goal("full store: elections", "full_store", {}, "elections", 0),
    Goal("full store: keys of ten letters", "full_store", {}, "keys", 250, "about 100", True),
    Goal("ten of 19 nodes return: writes that fail", "mass_return", {}, "failed", 0),
    Goal("ten of 19 nodes return: write, p99, ms", "mass_return", {}, "write_p99", 300),
    Goal("ten of 19 nodes return: until all have caught up, s", "mass_return", {}, "seconds", 4),
    Goal("catching up while 8 tasks per node write, s", "loaded_catch_up", {}, "seconds", 3),
    Goal("powering up together: further elections", "power_up", {}, "elections", 0),
    Goal("failover at 5 % loss, median, ms", "failover", _LOSSY, "leader_median", 260, "260-327"),
    Goal("failover at 5 % loss, p99, ms", "failover", _LOSSY, "leader_p99", 330),
    Goal("airtime of a write, 5 nodes, us", "airtime", _QUIET_FIVE, "us_per_write", 700),
    Goal("idle share of the channel, 5 nodes", "airtime", _QUIET_FIVE, "idle_share", 0.01),
    Goal("idle share of the channel, 15 nodes", "airtime", _QUIET_FIFTEEN, "idle_share", 0.02),
    Goal("writes lost by jamming", "jam", {}, "lost", 0),
    Goal("a leader after jamming, ms", "jam", {}, "leader_most", 600),
    Goal("leader changes per hour, 10 % loss", "layouts", {"loss": 0.1}, "changes_an_hour", 1),
    Goal("leader changes per hour, 60 % loss", "layouts", {"loss": 0.6}, "changes_an_hour", 6),
    Goal("relaying: power-ups with an unserved node", "relaying", None, "unserved", 0),
    Goal("relaying: write through one relay node / direct", "relaying", None, "slowdown", 2),
    Goal("relaying: service after a relay node dies, ms", "relaying", None, "recovery_ms", 1000),
    Goal("relaying: added elections, all in range", "relay_elections", _IN_RANGE, "added", 0),
    Goal("relaying: added elections, one weak link", "relay_elections", _WEAK_LINK, "added", 0),
    Goal("lock: next holder, ms beyond the TTL", "lock_failover", None, "beyond_ttl_ms", 500),
    # etcd 3.4 takes 1.5 s on loopback, with that TTL and our election timeouts.
    Goal(
        "lock: leader dies with it, TTL 1 s, no loss, ms",
        "lock_failover",
        None,
        "short_ttl_ms",
        1500,
    ),
    Goal("lock: lost in deaths of the leader", "lock_retention", {}, "lost_in_deaths", 0),
    Goal("lock: lost without a node failure", "lock_retention", {}, "lost_idle", 0),
    Goal("lock: lost with the router off", "router_off", {}, "locks_lost", 0, "6 in 70 s"),
    Goal("app push: longest heartbeat gap, ms", "file_writes", _PUSH, "longest_gap", 130, "260"),
    Goal("app exception: longest gap, ms", "file_writes", _EXCEPTION, "longest_gap", 130, "240"),
    Goal("sleeping apps: longest heartbeat gap, ms", "sleeping_apps", {}, "longest_gap", 130),
    Goal("sleeping apps: elections", "sleeping_apps", {}, "elections", 0),
    Goal("sleeping apps: locks lost", "sleeping_apps", {}, "locks_lost", 0),
)


def check_goals(folder: pathlib.Path) -> list[dict]:
    """Return a table row for each goal that has results in `folder`."""
    results = {path.stem: json.loads(path.read_text()) for path in folder.glob("*.json")}
    placements = results.get("placements", {"rows": []})["rows"]
    spreads = {row["figure"]: row["spread"] for row in placements}
    lines = []
    for goal in GOALS:
        measured = goal.figure(results[goal.benchmark]) if goal.benchmark in results else None
        if measured is None:
            continue
        excess = goal.limit - measured if goal.is_minimum else measured - goal.limit
        missed = "within the spread" if excess < spreads.get(goal.text, 0) else "MISSED"
        lines.append(
            {
                "figure": goal.text,
                "before": goal.before,
                "goal": "at %s %s" % ("least" if goal.is_minimum else "most", goal.limit),
                "measured": measured,
                "result": missed if excess > 0 else "reached",
            }
        )
    return lines
