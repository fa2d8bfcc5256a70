"""Virtual boards whose apps call time.sleep: rigs.bench.sleeping, with the real event loop.

They have no timing model, so only that benchmark can tell the gaps between heartbeats.
"""

import re
from collections.abc import Callable

from raftnow.host_ui.client.link import Link
from rigs.bench.sleeping import APP
from rigs.virtual.boards import WAIT_S
from rigs.virtual.cluster import VirtualCluster

SLEEPS = (750, 5000)


def measure(sleep_ms: int, seconds: float) -> dict:
    """Return what happens in `seconds` to three nodes that hold a lock each, and sleep."""
    with VirtualCluster("sleeping", nodes=3, app=APP % sleep_ms) as running:
        boards, names = running.boards, [running.board(node) for node in running.cluster.nodes]
        for name in names:
            boards.wait_for(name, "enters")
        with Link.to(running.cluster) as link:
            first_term = _term(link)
            link.run(lambda: False, seconds)
            elections = _term(link) - first_term
        console = "".join(boards.log(name).read_text() for name in names)
        late_ms = [int(ms) - sleep_ms for ms in re.findall(r"slept (\d+)\s", console)]
        return {
            "sleep_ms": sleep_ms,
            "sleeps": len(late_ms),
            "least_late": min(late_ms),
            "most_late": max(late_ms),
            "faults": {
                "elections": elections,
                "locks_lost": console.count("leaves"),
                "restarts": sum(boards.boots(name) - 1 for name in names),
                "warnings": console.count("blocked"),
            },
        }


def _term(link: Link) -> int:
    link.wait_leader(WAIT_S)
    assert link.client.leader is not None
    return link.client.leader[0]


def run(minutes: float, on_progress: Callable[[str], object]) -> dict:
    """Measure each of SLEEPS for `minutes` of simulated time. `ok` is false after any fault."""
    rows = []
    for sleep_ms in SLEEPS:
        on_progress("every app sleeps for %d ms at a time" % sleep_ms)
        rows.append(measure(sleep_ms, 60 * minutes))
    is_ok = not any(any(row["faults"].values()) for row in rows)
    return {"ok": is_ok, "minutes": minutes, "rows": rows}
