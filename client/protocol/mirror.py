"""A client's copy of a range of one node's keys. firmware/store/pages.py is the node's side."""

from struct import unpack_from
from typing import NamedTuple

from raftnow.firmware.store import pages
from raftnow.firmware.store.encoding import (
    ABSENT,
    RESERVED,
    encode_key,
    encode_prefix,
    key_end,
    value_end,
)

# A range is a pair of encoded keys: (start, end). It includes the start, but not the end.
type KeyRange = tuple[bytes, bytes]


def key_range(key: str | None, prefix: str = "") -> KeyRange:
    """Return the range of one `key`, or if `key` is None, of the keys that begin with `prefix`.

    A range excludes its end. For one key, the end is the next possible key: the same key plus a
    zero byte. For a prefix, the end is the prefix plus the byte RESERVED, which sorts after every
    character.
    """
    if key is not None:
        return encode_key(key), encode_key(key) + b"\0"
    first = encode_prefix(prefix)
    return (first, first + RESERVED) if first else pages.ALL_KEYS


def _split_records(page: bytes) -> dict[bytes, bytes]:
    """Return {key: its encoded record} for the records in `page`. A deleted key maps to b""."""
    records = {}
    start = pages.PAGE_HEAD_SIZE
    while start < len(page):
        value_start = key_end(page, start)
        end = value_end(page, value_start)
        key = page[start + 1 : value_start]  # The record's first byte is the key's length.
        is_deleted = page[value_start:end] == ABSENT
        records[key] = b"" if is_deleted else page[start:end]
        start = end
    return records


class Boot(NamedTuple):
    """Identifies one run of a node, from its start until it restarts. A later run is greater."""

    incarnation: int
    epoch: int


class Mirror:
    """The records of the range `keys`, as far as they have been received.

    Attributes:
        boot: The node's run when it was read. Its revisions mean nothing in another run.
        cursor: The keys before this one have been received.
    """

    def __init__(self, keys: KeyRange = pages.ALL_KEYS) -> None:
        self.keys = keys
        self.boot: Boot | None = None
        self.cursor = keys[0]
        self._revision = 0
        self._records: dict[bytes, bytes] = {}

    def query(self) -> bytes:
        """Return the payload of the Poll that asks for what is missing or has changed."""
        return pages.encode_query(self._revision, *self.keys, self.cursor)

    def take(self, page: bytes) -> bool:
        """Apply the next page of the reply to `query`. Return True if the copy is now complete.

        Raises:
            ValueError: The page is malformed. The mirror is unchanged.
        """
        if len(page) < pages.PAGE_HEAD_SIZE:
            raise ValueError(f"a page has at least {pages.PAGE_HEAD_SIZE} bytes")

        records = _split_records(page)

        self._revision, flags = unpack_from(pages.PAGE_HEAD, page)
        range_start, range_end = self.keys
        if flags & pages.RESTART:
            self._records = {}
            self.cursor = range_start
        for key, record in records.items():
            # Move the cursor just past this key, but not backwards: a page can also hold changes
            # to keys that were received earlier.
            self.cursor = max(self.cursor, key + b"\0")
            # An empty record means that the key has been deleted.
            if record:
                self._records[key] = record
            else:
                self._records.pop(key, None)
        if flags & pages.COMPLETE:
            self.cursor = range_end
        return bool(flags & pages.COMPLETE)

    def snapshot(self) -> bytes:
        """Return the records as the snapshot data of a store that has only these keys."""
        return b"".join(record for _, record in sorted(self._records.items()))
