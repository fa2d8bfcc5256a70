"""The performance goals, and their comparison with the latest benchmark results."""

import json

# (benchmark, column values that select its rows or {} for its summary, column, "most" or "least",
# limit)
GOALS = (
    ("airtime", {}, "ratio_floor", "most", 1.2),
    ("airtime", {"nodes": 5, "loss": 0.0}, "us_per_write", "most", 700),
    ("airtime", {"nodes": 5, "loss": 0.0}, "idle_share", "most", 0.01),
    ("airtime", {"nodes": 15, "loss": 0.0}, "idle_share", "most", 0.02),
    ("latency", {}, "ratio", "most", 1.2),
    ("failover", {}, "median_ms", "most", 205),
    ("failover", {}, "p99_ms", "most", 330),
    ("failover", {"loss": 0.05}, "write_median", "most", 245),
    ("failover", {"loss": 0.05}, "write_p99", "most", 400),
    ("hand_over", {}, "median_ms", "most", 60),
    ("throughput", {"cap": 30, "reserve": "full", "elections": 0}, "committed", "least", 500),
    ("throughput", {"cap": 30, "reserve": "none"}, "committed", "least", 400),
    ("jam", {}, "lost", "most", 0),
    ("jam", {}, "leader_most_ms", "most", 600),
    ("layouts", {}, "changes_an_hour", "most", 1),
    ("layouts", {"layout": "60 % loss on every link"}, "changes_an_hour", "most", 6),
    ("site", {}, "ratio", "most", 1.1),
    ("site", {"voters": 7}, "first_leader", "most", 500),
    ("site", {"voters": 7}, "leader_median", "most", 20),
)


def check_goals(folder):
    """Return [{goal, limit, measured, reached}] for all goals with results in `folder`."""
    lines = []
    for name, keys, figure, kind, limit in GOALS:
        path = folder / (name + ".json")
        if not path.exists():
            continue
        rows = [json.loads(path.read_text())]
        if keys:
            rows = [row for row in rows[0]["rows"] if keys.items() <= row.items()]
        measured = max((row[figure] for row in rows if figure in row), default=None)
        if measured is None:
            continue  # the benchmark was run with fewer nodes
        which = " with " + ", ".join("%s %s" % pair for pair in keys.items()) if keys else ""
        reached = measured <= limit if kind == "most" else measured >= limit
        lines.append(
            {
                "goal": "%s: %s%s" % (name, figure, which),
                "limit": "at %s %s" % (kind, limit),
                "measured": measured,
                "reached": "yes" if reached else "NO",
            }
        )
    return lines
