"""The iterator that `watch` returns."""

from binascii import b2a_base64

from raftnow.firmware.store.encoding import encode_value

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Awaitable, Callable, Iterator
    from typing import Any

    from raftnow.firmware.store.kvstore import KeyValueStore

# Separators that occur neither in UTF-8 nor in Base64.
_KEY = b"\xff"
_VALUE = b"\xfe"


class Watcher:
    """Yields (key, value) for each watched key whose value differs from the one last yielded.

    Nothing is queued for a watcher, and the node keeps no reference to it. So a slow reader costs
    no memory, and `break` needs no clean-up. Cancelling the wait for a pair does not lose the pair.

    Args:
        follow: See `StoreApi._follow`.
        key: The only key to watch, or None.
        prefix: If `key` is None, the beginning of the keys to watch.
    """

    def __init__(
        self, follow: "Callable[[int], Awaitable[KeyValueStore]]", key: str | None, prefix: str
    ) -> None:
        self._follow = follow
        self._key = key
        self._prefix = prefix
        # The store's revision when the latest search for changed keys began.
        self._revision = 0
        # The keys that the search has yet to examine.
        self._keys: Iterator[str] | None = None
        # The last value yielded for each key. This is a buffer, because a dict would allocate
        # objects for every key. Each entry is _KEY, the key, _VALUE, the value in Base64, and a
        # newline. A watcher of a single key must first yield that key even if it is absent, so it
        # starts with a dummy entry that matches no value.
        self._yielded = bytearray(b"" if key is None else _KEY + key.encode() + _VALUE + b"\n")

    def __aiter__(self) -> "Watcher":
        return self

    async def __anext__(self) -> "tuple[str, Any]":
        while True:
            # Each change of the store starts a search for the changed keys. Between two searches,
            # `_keys` is None, and we wait for the next change. During a search, `_follow(0)` only
            # lets the other tasks run, because the store's revision always differs from 0.
            store = await self._follow(self._revision if self._keys is None else 0)
            if self._keys is None:
                self._keys = self._candidates(store, self._revision)
                self._revision = store.revision
            try:
                key = next(self._keys)
            except StopIteration:
                self._keys = None
                continue
            value = store.get(key)
            if self._remember(key, value):
                return key, value

    def _candidates(self, store: KeyValueStore, revision: int) -> Iterator[str]:
        """Yield the watched keys that may have changed since `revision`."""
        if self._key is not None:
            yield self._key
            return
        changed = store.changed_since(revision)
        if changed is not None:
            for key in changed:
                if key.startswith(self._prefix):
                    yield key
            return
        # The store cannot list its changes, so examine all keys. Begin with the keys in `_yielded`,
        # which may have been deleted from the store. Walk that buffer backwards, because a change
        # to one entry shifts the entries after it.
        yielded = self._yielded
        at = len(yielded)
        while at:
            at = yielded.rfind(_KEY, 0, at)
            yield str(yielded[at + 1 : yielded.find(_VALUE, at)], "utf-8")

        # Continue with the keys that are in the store now.
        key = store.next_key("", self._prefix)
        while key is not None:
            yield key
            key = store.next_key(key, self._prefix)

    def _remember(self, key: str, value: Any) -> bool:
        """Record that `key` has `value`, and return True if that is a change."""
        yielded = self._yielded
        head = _KEY + key.encode() + _VALUE
        entry = b"" if value is None else head + b2a_base64(encode_value(value))
        # Find the key's old entry, `yielded[at:end]`. If it has none, use the empty range at the
        # end.
        at = yielded.find(head)
        if at < 0:
            at = len(yielded)
            end = at
        else:
            end = yielded.find(b"\n", at + len(head)) + 1
        if yielded[at:end] == entry:
            return False
        yielded[at:end] = entry
        return True
