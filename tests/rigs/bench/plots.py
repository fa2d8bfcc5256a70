"""Plots of the benchmark results, as SVG. The same results always give the same file."""

import re
from typing import NamedTuple

import pygal
from pygal.style import Style


class Plot(NamedTuple):
    """Lines over the column `x`: one for each of `columns` ({column: its legend}).

    With `split`, there is one line for each value of that column, which the legend includes. With
    `nodes`, only the rows for that cluster size are drawn.
    """

    title: str
    x: str
    x_title: str
    y_title: str
    columns: dict[str, str]
    split: str | None = None
    nodes: int | None = None


_LOSS = "frame loss, %"
PLOTS = {
    "latency": Plot(
        "Write latency",
        "nodes",
        "nodes",
        "ms",
        {
            "leader_median": "leader, median",
            "leader_p99": "leader, p99",
            "follower_median": "follower, median",
            "follower_p99": "follower, p99",
        },
    ),
    "throughput": Plot(
        "Throughput", "tasks", "writing tasks per node", "writes per second", {"committed": ""}
    ),
    "failover": Plot(
        "Failover after the leader loses power",
        "loss",
        _LOSS,
        "ms",
        {
            "leader_median": "new leader, median",
            "leader_p99": "new leader, p99",
            "write_median": "next write, median",
            "write_p99": "next write, p99",
        },
    ),
    "lock_failover": Plot(
        "Time until a lock has a new holder, 5 nodes, median",
        "loss",
        _LOSS,
        "ms",
        {"follower": "follower dies, TTL {} ms", "leader": "leader dies, TTL {} ms"},
        split="ttl_ms",
        nodes=5,
    ),
}
_STYLE = Style(
    background="white",
    plot_background="white",
    # People with colour blindness can tell these colours apart.
    colors=("#0072b2", "#56b4e9", "#d55e00", "#e69f00", "#009e73"),
    font_family="sans-serif",
    title_font_size=15,
    label_font_size=13,
    major_label_font_size=13,
    legend_font_size=13,
    opacity=1,
    stroke_opacity=1,
    stroke_width=2,
    guide_stroke_color="#ddd",
    major_guide_stroke_color="#ddd",
)


def draw(plot: Plot, rows: list[dict]) -> str:
    """Return the SVG of `plot` for the `rows` of its benchmark."""
    if plot.nodes is not None:
        rows = [row for row in rows if row.get("nodes") == plot.nodes]
    # Frame loss is shown in percent.
    scale = 100 if plot.x == "loss" else 1
    chart = pygal.XY(
        title=plot.title + " (simulated)",
        x_title=plot.x_title,
        y_title=plot.y_title,
        style=_STYLE,
        width=640,
        height=400,
        explicit_size=True,
        include_x_axis=True,
        max_scale=8,
        dots_size=4,
        show_legend=any(plot.columns.values()),
        legend_at_bottom=True,
        legend_at_bottom_columns=2,
        margin_bottom=40,
        truncate_legend=-1,
        js=[],
        no_prefix=True,
    )
    # The default id is random, which would change the file on every run.
    chart.uuid = "plot"
    chart.x_labels = sorted({round(scale * row[plot.x]) for row in rows})
    # The rows are grouped by the column `plot.split`. Each group gets a line per plotted column.
    # Without `split`, all rows fall into one group, 0.
    for group in sorted({row.get(plot.split, 0) for row in rows}):
        group_rows = [row for row in rows if row.get(plot.split, 0) == group]
        for column, legend in plot.columns.items():
            chart.add(
                legend.format(group), [(scale * row[plot.x], row[column]) for row in group_rows]
            )
    # Strip the SVG's comments, because they contain today's date. Also strip the tooltip script.
    return re.sub(r"<!--.*?-->|<script.*?</script>", "", chart.render(is_unicode=True)) + "\n"
