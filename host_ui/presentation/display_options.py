"""What a scene includes and leaves out."""

from collections.abc import Collection
from typing import NamedTuple


class DisplayOptions(NamedTuple):
    """The options of one scene. `scene.scene_of` explains the first two, and Moment the others."""

    shows: Collection[str]
    is_detailed: bool
    is_free: bool
    hidden: Collection[str]

    @property
    def is_basic(self) -> bool:
        """True in the first lessons, which leave out all that they do not explain."""
        return "basics" in self.shows

    def has(self, part: str) -> bool:
        """Return whether `part`, one of `staging.PARTS`, is drawn."""
        return part not in self.hidden
