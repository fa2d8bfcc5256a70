"""The contents of a backup. backup.py reads and writes them."""

import time
from dataclasses import dataclass, field
from typing import NamedTuple

from raftnow.client.text.store_text import Key
from raftnow.firmware.interfaces import Value


@dataclass(frozen=True)
class Expiring:
    """The `value` of a key that expires at the Unix time `end_s`, which varies by reading."""

    value: Value
    end_s: float = field(compare=False)


type Values = dict[Key, Value | Expiring]


class Backup(NamedTuple):
    """The contents of a backup file, in the file's order."""

    cluster: str  # its name
    taken: str  # in UTC, as ISO 8601
    applied_index: int  # The store had `values` after this log entry.
    values: Values


def count_keys(values: Values) -> str:
    """Return text like "1 key" or "2 keys". Those that have expired do not count."""
    now_s = time.time()
    count = sum(not isinstance(each, Expiring) or each.end_s > now_s for each in values.values())
    return "1 key" if count == 1 else f"{count} keys"
