"""Changes the cluster's key: `raftnow cluster rekey` brings the next key to each board by cable.

A node that has both keys sends with the old one, until it hears an authentic frame with the next
one: then all nodes have that. It deletes the old key, and its own frames tell the others to do the
same. The key itself is never sent by radio.
"""

from binascii import crc32

from raftnow.raft.auth import KeyRing

_KEY_NUMBERS = 16
_MARK = "key"


class TwoKeys(KeyRing):
    """The keys of `config`, a firmware.config.Config with a `next_key`. `numbers`: a
    firmware.storage.nvs.Numbers, where this node saves that it has changed its key."""

    def __init__(self, config, numbers):
        super().__init__(config.key, config.key_number)
        self._next = (config.key_number + 1) % _KEY_NUMBERS
        self._numbers = numbers
        self._mark = crc32(config.next_key) & 0x3FFFFFFF
        self.add(self._next, config.next_key)
        if numbers.get(_MARK) == self._mark:
            self._change()

    def open(self, frame, end, key_number):
        clear = super().open(frame, end, key_number)
        if clear is not None and key_number != self.key_number:
            self._numbers.set(_MARK, self._mark)
            self._change()
        return clear

    def _change(self):
        """Delete the old key, and send with the next one."""
        key = self._keys[self._next]
        self._keys.clear()
        self._seals.clear()
        self.key_number = self._next
        self.add(self._next, key)
