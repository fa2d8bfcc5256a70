"""What a chart shows."""

import gc
import io
from datetime import UTC, datetime

import pytest

from raftnow.tools.admin.history.queries import Row
from raftnow.tools.admin.history.times import DAY_MS

# Matplotlib starts a timer while it lists the fonts.
pytestmark = [pytest.mark.costly, pytest.mark.real_time]
MONTH_MS = 30 * DAY_MS


@pytest.fixture
def chart():
    from matplotlib import font_manager

    from raftnow.tools.admin.history import chart

    yield chart
    font_manager._get_font.cache_clear()  # It keeps files open, which would count as a leak.
    gc.collect()


@pytest.fixture
def axes_of(chart, monkeypatch):
    """A function that takes the arguments of `draw`, and returns the panels."""
    figures = []
    monkeypatch.setattr(chart.Figure, "savefig", lambda self, *_, **__: figures.append(self))

    def axes_of(rows, since_ms=0, until_ms=MONTH_MS, zone=UTC, **options):
        chart.draw(rows, since_ms, until_ms, zone, "png", **options)
        return figures[-1].axes

    return axes_of


def test_chart_keeps_a_spike_and_draws_nothing_in_a_gap(axes_of):
    rows = [Row(at_ms, "value", "a", 99 if at_ms == 500 else 1) for at_ms in range(9999)]

    (axes,) = axes_of([*rows, Row(DAY_MS, "gap", "", DAY_MS)], 0, 2 * DAY_MS)

    points = [(x, y) for x, y in axes.lines[0].get_xydata() if y > 0]
    assert len(points) < 10
    assert max(y for _, y in points) == 99
    assert points[-1] == (1, 1)


@pytest.mark.parametrize(
    ("usual", "brief"), [(None, True), (None, "leak"), (None, 7), (False, True), ("dry", 7)]
)
def test_each_minute_of_alarm_is_visible_in_a_month(chart, usual, brief):
    from matplotlib.image import imread

    rows = [Row(0, "value", "leak", usual)]
    # The alarms fall within a column, and across the border of two.
    for at_ms in range(3 * DAY_MS - 30_000, MONTH_MS, 5 * DAY_MS + 1000):
        rows += [Row(at_ms, "value", "leak", brief), Row(at_ms + 60_000, "value", "leak", usual)]

    pixels = imread(io.BytesIO(chart.draw(rows, 0, MONTH_MS, UTC, "png")))

    is_blue = pixels[..., 2] - pixels[..., 0] > 0.15
    marks_in_each_line = (is_blue[:, 1:] & ~is_blue[:, :-1]).sum(axis=1)
    assert (marks_in_each_line == 6).sum() >= 3


def test_keys_of_one_pattern_share_a_panel_and_events_are_marked(axes_of):
    values = {"air": 20, "pump/a": True, "pump/b": False, "soil/1": 40, "soil/2": 50}
    rows = [Row(0, "value", key, value) for key, value in values.items()]
    rows.append(Row(DAY_MS, "leader", "", "shed leads term 2"))
    rows.append(Row(DAY_MS, "node", "", "shed is unreachable"))

    panels = axes_of(rows, patterns=["soil/*", "pump/*", "air"])

    soil, pumps, _, events = panels
    assert [axes.get_title("left") for axes in panels] == ["soil/*", "pump/*", "air", "events"]
    assert [text.get_text() for text in soil.get_legend().texts] == ["soil/1", "soil/2"]
    assert pumps.get_yticklabels()[-1].get_text() == "pump/b = true"
    assert [text.get_text() for text in events.texts] == ["shed is unreachable"]
    assert len(axes_of(rows)) == len(values) + 1


def test_hosts_zone_has_its_summer_time(chart, axes_of, monkeypatch):
    monkeypatch.setattr(chart, "host_zone_name", lambda: "Europe/Berlin")
    since_ms = 1000 * int(datetime(2026, 10, 24, 10, tzinfo=UTC).timestamp())

    (axes,) = axes_of([Row(since_ms, "value", "a", 1)], since_ms, since_ms + DAY_MS, None)

    assert axes.get_xlabel() == "2026-10-24 12:00 to 2026-10-25 11:00 (Europe/Berlin)"


@pytest.mark.parametrize("has_font", [True, False])
def test_other_script_gets_an_installed_font_or_one_line(chart, monkeypatch, recwarn, has_font):
    from matplotlib import font_manager

    # Of Matplotlib's fonts, this one has the key's letter, and the usual one has not.
    fonts = [font_manager.findfont("STIXGeneral")] if has_font else []
    monkeypatch.setattr(font_manager, "findSystemFonts", lambda: fonts)
    said = []

    chart.draw([Row(0, "value", "\u306e", 1)], 0, DAY_MS, UTC, "png", say=said.append)

    assert len(said) == (0 if has_font else 1)
    assert not recwarn.list
