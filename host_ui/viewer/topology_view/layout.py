"""Where the cards go: on a ring, or around a rectangle if they can then be larger."""

from collections.abc import Iterator, Sequence
from functools import lru_cache
from itertools import combinations
from math import cos, dist, radians, sin
from typing import NamedTuple

from raftnow.host_ui.presentation.scene import ring

type Places = tuple[tuple[float, float], ...]  # x and y of each card, from 0 to 1
# The space between two cards, at zoom 1. It grows with them, to leave room for the marks.
_GAP = 22
_ROOMY_GAP = 70
_ZOOM_MIN = 0.1  # Between many walls, the margins alone may fill an area.
# The next two zooms are relative to the font's.
_ZOOM_MAX = 1.5
_RING_ZOOM_MIN = 0.8  # Below this zoom, a ring is not worth its empty corners.
_RING_PREFERENCE = 1.15  # The user's zoom breaks up a ring once it asks for this much more.
_STAGE_GAP = 64  # Messages need this much room between two cards of a scenario.
_WALL_GAP = 12  # px
_STRETCH_MAX = 1.8  # the largest ratio of a ring's width to its height
_LOW = 400  # px. A lower ring is as wide as one of this height, so that marks have room to fly.


class Area(NamedTuple):
    """A rectangle, in px."""

    left: float
    top: float
    width: float
    height: float


@lru_cache(maxsize=8)
def arrange(
    counts: tuple[int, ...],
    areas: tuple[Area, ...],
    card: tuple[float, float],
    boost: float,
    text_zoom: float,
) -> tuple[float, list[list[tuple[float, float]]]]:
    """Place `counts[i]` cards in `areas[i]`. `card` is their (width, height) at zoom 1.

    `boost` is the user's zoom. The cards follow it until they nearly touch. `text_zoom` is that of
    the font, which follows both `boost` and the size of the window.

    Returns:
        The zoom, and the centres of the cards in each area.
    """
    choices = [
        _best_places(count, area, card, boost, text_zoom)
        for count, area in zip(counts, areas, strict=True)
    ]
    zoom = max(_ZOOM_MIN, min(_ZOOM_MAX * text_zoom, *(its_zoom for its_zoom, _ in choices)))
    pairs = zip(choices, areas, strict=True)
    return zoom, [_centres(places, area, card, zoom) for (_, places), area in pairs]


def _centres(
    places: Places, area: Area, card: tuple[float, float], zoom: float
) -> list[tuple[float, float]]:
    width, height = card[0] * zoom, card[1] * zoom
    range_x = min(area.width, _STRETCH_MAX * max(area.height, _LOW) + width) - width
    if _zoom(places, area._replace(width=range_x + width), card, 0) < zoom:
        range_x = area.width - width  # The cards would overlap.
    range_y = area.height - height
    middle_x = area.left + area.width / 2
    middle_y = area.top + area.height / 2
    return [(middle_x + (x - 0.5) * range_x, middle_y + (y - 0.5) * range_y) for x, y in places]


def on_ring(
    count: int, area: Area, card: tuple[float, float], zoom_max: float, boost: float
) -> tuple[float, list[tuple[float, float]]]:
    """Return the zoom and the centres of `count` cards on a ring, however small they must be.

    The user's zoom `boost` lets them grow into the room for the messages.
    """
    circle = _circle(count, area)
    zoom = max(_ZOOM_MIN, min(zoom_max, _zoom(circle, area, card, _STAGE_GAP / max(1, boost) ** 2)))
    return zoom, _centres(circle, area, card, zoom)


@lru_cache(maxsize=8)
def wall_between(
    sides: tuple[Places, ...], card: tuple[float, float]
) -> tuple[float, float, float, float] | None:
    """Return x and y of both ends of the straight wall that passes two `sides` of cards widest.

    Each side has the centres of its cards, in px. Return None if no such wall fits.
    """
    if len(sides) != 2 or not all(sides):
        return None

    def gap(normal: tuple[float, float]) -> tuple[float, float]:
        """Return the width of the gap along `normal`, and where its middle is."""
        one, other = ([x * normal[0] + y * normal[1] for x, y in side] for side in sides)
        extent = abs(card[0] * normal[0]) + abs(card[1] * normal[1])
        return min(other) - max(one) - extent, (min(other) + max(one)) / 2

    nx, ny = max(((cos(radians(angle)), sin(radians(angle))) for angle in range(360)), key=gap)
    width, middle = gap((nx, ny))
    if width < _WALL_GAP:
        return None
    along = [y * nx - x * ny for side in sides for x, y in side]
    first, last = min(along) - card[1] / 2, max(along) + card[1] / 2
    x, y = middle * nx, middle * ny
    return x - first * ny, y + first * nx, x - last * ny, y + last * nx


def _circle(count: int, area: Area) -> Places:
    return ((0, 0.5), (1, 0.5)) if count == 2 and area.width > area.height else tuple(ring(count))


def _best_places(
    count: int, area: Area, card: tuple[float, float], boost: float, text_zoom: float
) -> tuple[float, Places]:
    """Return (zoom, places) of the arrangement that shows `count` cards best."""
    circle = _circle(count, area)
    ring_zoom = _zoom(circle, area, card, _GAP)
    ring_zoom_min = _RING_ZOOM_MIN * text_zoom / boost
    wanted = text_zoom
    if ring_zoom >= ring_zoom_min:
        wanted = boost * max(ring_zoom_min, _zoom(circle, area, card, _ROOMY_GAP))
        if wanted <= _RING_PREFERENCE * ring_zoom:
            return min(wanted, ring_zoom), circle
    others = [(_zoom(places, area, card, _GAP), places) for places in _rectangles(count)]
    choices = [(min(wanted, zoom), places) for zoom, places in [(ring_zoom, circle), *others]]
    return max(choices, key=lambda choice: choice[0])


def in_ring_order(
    homes: Sequence[tuple[float, float]], centres: list[tuple[float, float]]
) -> list[tuple[float, float]]:
    """Turn `centres` so that each card gets one near its home. Both lists go clockwise."""
    turns = [centres[at:] + centres[:at] for at in range(len(centres))]
    return min(
        turns, key=lambda turn: sum(d * d for d in map(dist, homes, turn, strict=True)), default=[]
    )


def _rectangles(count: int) -> Iterator[Places]:
    """Yield the ways to put `count` cards clockwise around a rectangle, or in one column."""
    if count > 1:
        yield tuple((0.5, row / (count - 1)) for row in range(count))
    for columns in range(2, count):
        rows = max(2, -(-count // 2) + 2 - columns)
        across = [column / (columns - 1) for column in range(columns)]
        down = [row / (rows - 1) for row in range(1, rows - 1)]
        top = [(x, 0.0) for x in across] + [(1.0, y) for y in down]
        left = [(0.0, y) for y in reversed(down)]
        # The bottom row has the cards that remain, spread evenly.
        remaining = count - len(top) - len(left)
        if 0 < remaining <= columns:
            shares = [at / (remaining - 1) for at in range(remaining)] if remaining > 1 else [0.5]
            yield (*top, *[(1 - share, 1.0) for share in shares], *left)


def _zoom(
    places: Sequence[tuple[float, float]], area: Area, card: tuple[float, float], gap: float
) -> float:
    """Return the largest zoom at which the cards fit into `area`, at least `gap` apart."""
    card_width, card_height = card
    zoom = min(area.width / card_width, area.height / card_height)
    for (x, y), (other_x, other_y) in combinations(places, 2):
        # It is enough if two cards are apart in one direction.
        side_by_side = _zoom_that_separates(abs(x - other_x), area.width, card_width, gap)
        stacked = _zoom_that_separates(abs(y - other_y), area.height, card_height, gap)
        zoom = min(zoom, max(side_by_side, stacked))
    return zoom


def _zoom_that_separates(distance: float, area_px: float, card_px: float, gap: float) -> float:
    """Return the largest zoom that leaves `gap` between two cards that are `distance` apart."""
    if distance == 0:
        return 0.0
    range_of_centres_px = (card_px + gap) / distance
    return area_px / (range_of_centres_px + card_px)  # Half a card extends beyond each end.
