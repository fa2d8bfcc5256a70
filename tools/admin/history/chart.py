"""Draws values over time, with the gaps shaded, and the skips and the events marked.

The keys that one pattern matches share a panel. Matplotlib's x is in days since 1970.
"""

import io
import warnings
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from datetime import tzinfo
from fnmatch import fnmatchcase
from typing import NamedTuple

from matplotlib import rc_context
from matplotlib.axes import Axes
from matplotlib.dates import AutoDateLocator, ConciseDateFormatter
from matplotlib.figure import Figure

from raftnow.client.config.time_of_day import host_zone_name, zone_named
from raftnow.client.errors import UserError
from raftnow.client.text.store_text import Key, Value, key_label, natural_order, shorten
from raftnow.tools.admin.history.curves import COLUMNS, Curve
from raftnow.tools.admin.history.fonts import fonts_for
from raftnow.tools.admin.history.output import row_text
from raftnow.tools.admin.history.periods import LAST, MEAN, SECONDS_TRUE, Period
from raftnow.tools.admin.history.queries import GAP, SKIP, VALUE, Row, glob_of
from raftnow.tools.admin.history.times import DAY_MS, local

PANELS_MAX = 12
_CURVES_MAX = 10  # in a panel. Matplotlib has this many colours.
_NUMBER_LINES = 8  # A panel of numbers is as high as this many levels.
_LINE_INCHES = 0.22
_EVENT_CHARACTERS = 135  # about how many of an event's text fit across a panel
_EVENT_CHARACTERS_MIN = 12  # With room for fewer, an event has no text.
_TOGETHER_SHARE = 0.01  # Events within this share of the chart's width have one text.
_EVENT_LINES_MAX = 30  # With more, lines through the panels would hide the values.
# What a curve shows, if not a measure of periods.
_NUMBERS = "numbers"
_LEVELS = "levels"
_CAPTIONS = {MEAN: ": mean", SECONDS_TRUE: ": seconds true", LAST: ": last value"}


class _Panel(NamedTuple):
    title: str
    curves: dict[Key, Curve]

    @property
    def level_count(self) -> int:
        return sum(len(curve.levels) for curve in self.curves.values())


class _Content:
    """What a chart from `since_ms` to `until_ms` shows. The keys of each pattern share a panel.

    Attributes:
        curves: {key: {what it shows: curve}}. A key has several if its type changes.
        gaps: Each as (x, width).
        skips: {column: x}.
        events: {kind: its events}.
    """

    def __init__(self, since_ms: int, until_ms: int, patterns: Sequence[str]) -> None:
        self._patterns = patterns
        self.since_ms = since_ms
        self.until_ms = until_ms
        self.curves: dict[Key, dict[str, Curve]] = defaultdict(dict)
        self.gaps: list[tuple[float, float]] = []
        self.skips: dict[int, float] = {}
        self.events: dict[str, list[Row]] = defaultdict(list)

    def share(self, at_ms: int) -> float:
        """Return where `at_ms` is: 0 at the left edge, and 1 at the right."""
        return (at_ms - self.since_ms) / (self.until_ms - self.since_ms)

    def add_row(self, row: Row) -> None:
        if row.kind == VALUE:
            shows = _NUMBERS if type(row.value) in (int, float) else _LEVELS
            self._add_value(row.at_ms, row.key, shows, row.value)
        elif row.kind == GAP:
            self.gaps.append((row.at_ms / DAY_MS, row.gap_ms / DAY_MS))
            self._interrupt(row.at_ms, self.curves)
        elif row.kind == SKIP:
            self.skips[int(COLUMNS * self.share(row.at_ms))] = row.at_ms / DAY_MS
        elif row.kind != "leader":  # An election is no fault, and explains no curve.
            self.events[row.kind].append(row)

    def add_period(self, period: Period) -> None:
        self._interrupt(period.at_ms, self.curves.keys() - period.summaries.keys())
        for key, summary in period.summaries.items():
            self._add_value(period.at_ms, key, summary.measure, summary.value)

    def _interrupt(self, at_ms: int, keys: Iterable[Key]) -> None:
        for key in keys:
            for curve in self.curves[key].values():
                curve.add(at_ms, None)

    def _add_value(self, at_ms: int, key: Key, shows: str, value: Value) -> None:
        curves = self.curves[key]
        if value is not None and shows not in curves:
            curves[shows] = Curve(self.since_ms, self.until_ms)
            if len(self.panels()) > PANELS_MAX:
                raise UserError(
                    f"a chart has up to {PANELS_MAX} panels, and these keys need more: name fewer,"
                    ' or let a pattern like "soil/*" put several into one'
                )
        for its_type, curve in curves.items():
            curve.add(at_ms, value if its_type == shows else None)

    def panels(self) -> list[_Panel]:
        """Return a panel for each pattern, in their order, and for each key of none."""
        groups: dict[tuple[str, str], list[Key]] = defaultdict(list)  # by (pattern, what it shows)
        left = sorted(self.curves, key=natural_order)
        for pattern in self._patterns:
            for key in [key for key in left if fnmatchcase(key, glob_of(pattern))]:
                left.remove(key)
                for shows in self.curves[key]:
                    groups[pattern, shows].append(key)
        for key in left:
            for shows in self.curves[key]:
                groups[key, shows].append(key)

        panels = []
        for (pattern, shows), keys in groups.items():
            for first in range(0, len(keys), _CURVES_MAX):
                some = keys[first : first + _CURVES_MAX]
                title = key_label(pattern if len(some) > 1 else some[0]) + _CAPTIONS.get(shows, "")
                panels.append(_Panel(title, {key: self.curves[key][shows] for key in some}))
        return panels


def draw(
    rows: Iterable[Row],
    since_ms: int,
    until_ms: int,
    zone: tzinfo | None,
    kind: str,
    patterns: Sequence[str] = (),
    periods: Iterable[Period] = (),
    say: Callable[[str], object] = lambda text: None,
) -> bytes:
    """Return the chart of `rows` and `periods`, as a file of a `kind` like "png".

    It calls `say` if no installed font has some of the characters.

    Raises:
        UserError: There is nothing to draw, or too much.
    """
    content = _Content(since_ms, max(until_ms, since_ms + 1000), patterns)
    for row in rows:
        content.add_row(row)
    for period in periods:
        content.add_period(period)
    panels = content.panels()
    if not panels:
        raise UserError("there are no values to draw in this period")

    fonts = fonts_for(_all_text(content, panels))
    if fonts.missing:
        examples = "".join(sorted(fonts.missing))[:10]
        say(f"no installed font has {examples}, so the chart shows boxes: install one, like Noto")
    # A key or a string may contain a dollar sign.
    style = rc_context({"text.parse_math": False, "font.family": fonts.families})
    with style, warnings.catch_warnings():
        warnings.filterwarnings("ignore", "Glyph .* missing from|Matplotlib currently does not")
        image = io.BytesIO()
        _figure(content, panels, zone).savefig(image, format=kind)
    return image.getvalue()


def _all_text(content: _Content, panels: list[_Panel]) -> str:
    """Return the text in the chart that comes from the user."""
    texts = [row_text(event) for events in content.events.values() for event in events]
    for panel in panels:
        for key, curve in panel.curves.items():
            texts += [key_label(key), *curve.levels]
    return "".join(texts)


def _figure(content: _Content, panels: list[_Panel], zone: tzinfo | None) -> Figure:
    heights = [0.5 + _LINE_INCHES * (panel.level_count or _NUMBER_LINES) for panel in panels]
    if content.events:
        heights.append(0.5 + _LINE_INCHES * len(content.events))
    figure = Figure(figsize=(11, 1 + sum(heights)), dpi=120, layout="constrained")
    grid = figure.subplots(len(heights), sharex=True, squeeze=False, height_ratios=heights)
    all_axes: list[Axes] = list(grid[:, 0])

    for axes, panel in zip(all_axes, panels, strict=False):
        _draw_panel(axes, panel)
    if content.events:
        _draw_events(all_axes[-1], content)
    for axes in all_axes:
        _draw_marks(axes, content)
    if content.gaps or content.skips:
        handles, labels = all_axes[-1].get_legend_handles_labels()
        figure.legend(handles, labels, loc="outside lower right", ncols=2, frameon=False)
    _draw_time_axis(all_axes[-1], content, zone)
    return figure


def _draw_panel(axes: Axes, panel: _Panel) -> None:
    """Draw numbers over each other. Levels would hide each other, so each key gets its own."""
    is_shared = len(panel.curves) > 1
    lines = []
    tick_labels: list[str] = []
    for key, curve in panel.curves.items():
        base = len(tick_labels)
        points = curve.points()
        x = [point.at_ms / DAY_MS for point in points]
        y = [base + point.y for point in points]
        (line,) = axes.plot(x, y, linewidth=1.2)
        lines.append(line)
        if dots := curve.dots():
            dots_x = [dot.at_ms / DAY_MS for dot in dots]
            dots_y = [base + dot.y for dot in dots]
            axes.plot(dots_x, dots_y, ".", color=line.get_color(), markersize=7)
        if curve.is_boolean:
            axes.fill_between(x, y, base, color=line.get_color(), alpha=0.4, linewidth=0)
        prefix = f"{key_label(key)} = " if is_shared else ""
        tick_labels += [prefix + shorten(name, 24) for name in curve.levels]

    axes.set_title(panel.title, loc="left")
    axes.yaxis.grid(alpha=0.3)
    if tick_labels:
        axes.set_yticks(range(len(tick_labels)), tick_labels)
        axes.set_ylim(-0.3, len(tick_labels) - 0.7)
    else:
        axes.ticklabel_format(axis="y", useOffset=False)
        if is_shared:
            names = [key_label(key) for key in panel.curves]
            axes.legend(lines, names, loc="upper left", bbox_to_anchor=(1, 1), fontsize="small")


def _draw_events(axes: Axes, content: _Content) -> None:
    """Draw a lane for each kind of event, with as much of their text as there is room for."""
    kinds = sorted(content.events)
    for lane, kind in enumerate(kinds):
        events = content.events[kind]
        for is_end, colour in (True, "C2"), (False, "C3"):
            x = [event.at_ms / DAY_MS for event in events if _is_end(event) == is_end]
            axes.plot(x, [lane] * len(x), "D", color=colour, markersize=4)

        groups = _coming_together(events, content)
        limits_ms = [group[0].at_ms for group in groups[1:]] + [content.until_ms]
        for group, limit_ms in zip(groups, limits_ms, strict=True):
            free_share = content.share(limit_ms) - content.share(group[0].at_ms)
            room = int(_EVENT_CHARACTERS * free_share) - 1
            if room >= _EVENT_CHARACTERS_MIN:
                axes.annotate(
                    shorten(", then ".join(map(row_text, group)), room),
                    (group[0].at_ms / DAY_MS, lane),
                    xytext=(0, 2),
                    textcoords="offset points",
                    verticalalignment="bottom",
                    fontsize=7,
                    in_layout=False,
                )
    axes.set_title("events", loc="left")
    axes.set_yticks(range(len(kinds)), kinds)
    axes.set_ylim(len(kinds) - 0.7, -0.8)


def _is_end(event: Row) -> bool:
    """Return True if `event` ends a fault."""
    return event.kind != "lock" and event.subject is not None and not event.subject.state


def _coming_together(events: list[Row], content: _Content) -> list[list[Row]]:
    """Group the `events` that share a text. The end of a fault takes no room from its beginning."""
    groups: list[list[Row]] = []
    group_share = -1.0  # where the last group begins
    for event in events:
        is_apart = content.share(event.at_ms) - group_share > _TOGETHER_SHARE
        if not groups or (is_apart and not _is_end(event)):
            group_share = content.share(event.at_ms)
            groups.append([])
        groups[-1].append(event)
    return groups


def _draw_marks(axes: Axes, content: _Content) -> None:
    """Draw what all panels have: the gaps, the skips, and a line for each event."""
    across = axes.get_xaxis_transform()  # Its y is 0 at the bottom, and 1 at the top.
    axes.xaxis.grid(alpha=0.3)
    if content.gaps:  # The edge keeps a short one visible.
        axes.broken_barh(content.gaps, (0, 1), transform=across, color="0.82", label="no data")
    if content.skips:
        x = list(content.skips.values())
        label = "changes may be missing"
        axes.plot(x, [0.97] * len(x), "v", transform=across, color="C1", ms=4, label=label)
    events = [event for events in content.events.values() for event in events]
    by_column = {int(COLUMNS * content.share(event.at_ms)): event for event in events}
    if len(by_column) <= _EVENT_LINES_MAX:
        for event in by_column.values():
            axes.axvline(event.at_ms / DAY_MS, color="C3", linewidth=0.6, linestyle=":", zorder=1)


def _draw_time_axis(axes: Axes, content: _Content, zone: tzinfo | None) -> None:
    # Matplotlib needs the host's zone with its summer time. One without a name has only an offset.
    zone = zone or zone_named(host_zone_name()) or local(content.until_ms, None).tzinfo
    locator = AutoDateLocator(tz=zone)
    # For ticks that are years, months, days, hours, minutes and seconds apart.
    formats = ["%Y", "%b", "%a %d %b", "%H:%M", "%H:%M", "%H:%M:%S"]
    # For those of them at which the next larger unit begins.
    zero_formats = ["", "%Y", "%a %d %b", "%a %d %b", "%H:%M", "%H:%M:%S"]
    formatter = ConciseDateFormatter(
        locator, zone, formats, zero_formats=zero_formats, show_offset=False
    )
    axes.xaxis.set_major_locator(locator)
    axes.xaxis.set_major_formatter(formatter)
    since = local(content.since_ms, zone)
    until = local(content.until_ms, zone)
    axes.set_xlim(content.since_ms / DAY_MS, content.until_ms / DAY_MS)
    axes.set_xlabel(f"{since:%Y-%m-%d %H:%M} to {until:%Y-%m-%d %H:%M} ({zone})")
