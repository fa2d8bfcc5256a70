"""The record of one thing that can be wrong."""

from typing import NamedTuple

NODE = "\0"  # No printable text has this character.


class Condition(NamedTuple):
    """The present state of a subject, such as a node or a check.

    Attributes:
        state: What is wrong, or "" if nothing is. Only a change of it is told.
        text: The line for the owner. If it is empty, the line says that the last one is over.
        hold_ms: The state counts once it is seen again after this long, with no other between.
        node: Takes the place of NODE in `text`, so that several nodes can share a line.
        group: Subjects that one cause makes fail together have this name, and share a budget.
        detail: Follows `text` when the fault begins, but not in a report.
        is_crash: True if an app has failed.
        is_reported: False if it is no fault of the cluster, so that no report repeats it.
    """

    state: str
    text: str = ""
    hold_ms: int = 0
    node: str = ""
    group: str = ""
    detail: str = ""
    is_crash: bool = False
    is_reported: bool = True
