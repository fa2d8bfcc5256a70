"""What a scene includes and leaves out."""

from collections.abc import Collection
from typing import NamedTuple


class DisplayOptions(NamedTuple):
    """The options of one scene. `scene.scene_of` explains them."""

    shows: Collection[str]
    is_detailed: bool
    is_secret: bool
    is_free: bool

    @property
    def is_basic(self) -> bool:
        """True in the first lessons, which leave out all that they do not explain."""
        return "basics" in self.shows

    @property
    def is_lesson(self) -> bool:
        """True in a lesson, and in a game that has the look of the first lessons."""
        return self.is_basic or (bool(self.shows) and not self.is_free)

    @property
    def has_large_terms(self) -> bool:
        return bool(self.shows) and not self.is_basic

    @property
    def has_timers(self) -> bool:
        return "timers" in self.shows or not self.is_basic
