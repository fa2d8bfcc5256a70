"""Checks the arguments that a test passes to `raftnow.testing`. Raises TypeError or ValueError."""

import math
import sys
from collections.abc import Collection, Sequence
from datetime import date, datetime, tzinfo
from numbers import Real
from os import PathLike
from pathlib import Path

from raftnow.client.config.board_config import OwnSettings
from raftnow.client.config.cluster_config import check_names, check_size
from raftnow.firmware.config.values import CHANNELS
from raftnow.firmware.services.time_of_day import check_unix_time


def find_path(path: str | PathLike[str]) -> Path:
    """Return `path`. If it exists only beside the file that has called our caller, return that."""
    calling_file = sys._getframe(2).f_code.co_filename  # noqa: SLF001  documented, despite its name
    beside = Path(calling_file).parent / path
    return beside if beside.exists() and not Path(path).exists() else Path(path)


def node_settings(
    nodes: int | Sequence[str], learners: int | Sequence[str]
) -> tuple[dict[int, OwnSettings], int]:
    """Return ({node id: its settings}, the number of nodes that may vote)."""
    voters = _settings_of("nodes", nodes, {})
    non_voters = _settings_of("learners", learners, {"vote": False})
    by_id = dict(enumerate(voters + non_voters, start=1))
    check_size(len(voters))
    check_size(len(by_id))
    names = {node_id: own["name"] for node_id, own in by_id.items() if "name" in own}
    check_names(names)
    return by_id, len(voters)


def _settings_of(
    argument_name: str, nodes: int | Sequence[str], settings: OwnSettings
) -> list[OwnSettings]:
    """Return the settings of each node: `settings`, plus the node's name if it has one.

    `nodes` is a number or a list of names. `argument_name` identifies it in error messages.
    """
    if isinstance(nodes, str):
        raise ValueError(f"{argument_name} must be a number or a list of names, like [{nodes!r}]")
    if isinstance(nodes, int):
        if nodes < 0:
            raise ValueError(f"{argument_name} must not be negative")
        return [settings] * nodes
    return [{**settings, "name": name} for name in nodes]


def unix_time(when: str | datetime | int, day: date, zone: tzinfo | None) -> int:
    """Return `when` in seconds since 1970. `day` and `zone` apply unless it has its own."""
    error_message = f'{when!r} is not a time from 2025 to 2058, like "2026-06-01 05:59" or "05:59"'
    try:
        if isinstance(when, str):
            # A date has "-" right after its year. A later "-" may begin a UTC offset.
            has_date = "-" in when[:5]
            when = datetime.fromisoformat(when if has_date else f"{day} {when}")
        if isinstance(when, datetime):
            if when.tzinfo is None:
                when = when.replace(tzinfo=zone)
            when = int(when.timestamp())
        check_unix_time(when)
    except ValueError:
        raise ValueError(error_message) from None
    return when


def sides(groups: list[list[int]], nodes: Collection[int]) -> list[list[int]]:
    """Return the sides of a partition: the `groups`, and the rest of the `nodes`."""
    named = {node_id for group in groups for node_id in group}
    if len(named) < sum(map(len, groups)):
        raise ValueError("name each node only once: to break single links, use `cut`")
    rest = [node_id for node_id in nodes if node_id not in named]
    parts = [group for group in [*groups, rest] if group]
    if any(len(set(part)) == len(nodes) for part in parts):
        raise ValueError("this partition splits nothing: name some of the nodes, but not all")
    return parts


def check_options(seed: object, allow: object) -> None:
    if not isinstance(seed, int):
        raise TypeError(f"seed must be an integer, not {seed!r}")
    for kind in allow if isinstance(allow, tuple) else [allow]:
        if not (isinstance(kind, type) and issubclass(kind, BaseException)):
            raise TypeError(f"allow must be an exception class or a tuple of them, not {allow!r}")


def check_seconds(seconds: object) -> None:
    if not isinstance(seconds, Real):
        raise TypeError(f"pass a number of seconds, not {seconds!r}")
    if not 0 <= float(seconds) < math.inf:
        raise ValueError(f"pass 0 or more seconds, not {seconds}")


def check_duration(seconds: object) -> None:
    check_seconds(seconds)
    if not seconds:
        raise ValueError("pass more than 0 seconds")


def check_text(text: object) -> None:
    if not isinstance(text, str):
        raise TypeError(f"the text must be a string, not {text!r}")
    if not text:
        raise ValueError("the text must have at least one character")


def check_channel(channel: object) -> None:
    if not isinstance(channel, int) or not 1 <= channel <= CHANNELS:
        raise ValueError(f"there is no channel {channel!r}: use 1 to {CHANNELS}")
