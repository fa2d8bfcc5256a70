"""The replicated key-value store, and the encoding of its commands and snapshots.

A key is an integer from 0 to 65535, or a string. A value is a signed 32-bit integer, or a string.

    set       op u8 = 1, key, value (nil deletes the key)
    add       op u8 = 2, key, delta
    cas       op u8 = 3, key, expected value, new value (compare-and-set)
    snapshot  key, value, key, value, ... in ascending key order, integers first

Keys and values share one encoding, which starts with a tag byte:

    0..128    a string of that many UTF-8 bytes follows
    129..253  the integers 0..124
    254       any other integer follows, as i32
    255       nil
"""

from binascii import crc32
from struct import pack, unpack_from

from raftnow.raft.message import (
    BAD_COMMAND,
    COMMITTED,
    FULL,
    MISMATCH,
    NOT_AN_INTEGER,
    OVERFLOW,
    const,
)
from raftnow.raft.wire import COMMAND_MAX

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.raft.interfaces import Key, Value

SET = const(1)
ADD = const(2)
CAS = const(3)

_ZERO = const(129)
_INTEGER = const(254)
_NOTHING = const(255)
_SMALL_MAX = const(124)

KEY_MAX_BYTES = const(32)
STRING_MAX_BYTES = const(128)
BYTES_MAX = const(4500)  # enough for 500 integer keys with arbitrary integer values
_FIRST_KEYS = const(5)
_DIGEST_MAX = const(0x3FFFFFFF)


def set_command(key: "Key", value: "Value") -> bytes:
    """Encode a command that sets `key` to `value`.

    Args:
        key: An integer from 0 to 65535, or a string of 1 to 32 UTF-8 bytes that is not all digits.
        value: A signed 32-bit integer, or a string of at most 128 UTF-8 bytes.

    Raises:
        ValueError: The key or value is invalid. The message is suitable for end users. The other
            command builders validate their arguments in the same way.
    """
    if value is None:
        raise ValueError("a value is missing: to remove a key, delete it")
    return _command(SET, key, value)


def delete_command(key: "Key") -> bytes:
    """Encode a command that deletes `key`. Deleting a missing key succeeds."""
    return _command(SET, key, None)


def add_command(key: "Key", delta: int) -> bytes:
    """Encode a command that adds `delta` to the value of `key`. A missing key counts as 0."""
    if type(delta) is not int:
        raise ValueError("only an integer can be added, not %r" % (delta,))
    return _command(ADD, key, delta)


def cas_command(key: "Key", expected: "Value | None", value: "Value | None") -> bytes:
    """Encode a compare-and-set command.

    Args:
        key: The key to change.
        expected: The value that the key must have, or None if it must be missing.
        value: The new value, or None to delete the key.

    Raises:
        ValueError: An argument is invalid, or the command exceeds `raft.wire.COMMAND_MAX` bytes, as
            it can with two long strings.
    """
    return _command(CAS, key, expected, value)


def _command(op: int, key: "Key", *values: "Value | None") -> bytes:
    check_key(key)
    command = bytes([op]) + _packed(key) + b"".join([_packed(value) for value in values])
    if parse(command) is None:
        raise ValueError("the string has characters that cannot be encoded in UTF-8")
    if len(command) > COMMAND_MAX:
        text = "the command has %d bytes, but at most %d are allowed: shorten the key or values"
        raise ValueError(text % (len(command), COMMAND_MAX))
    return command


def check_key(key: object) -> None:
    """Raise ValueError, with a message for end users, unless `key` is a valid key."""
    if isinstance(key, str):
        size = len(key.encode())
        # On a command line, an all-digit key would be parsed as an integer. The length check
        # excludes non-ASCII digits, which only CPython's `isdigit` accepts.
        if 1 <= size <= KEY_MAX_BYTES and not (key.isdigit() and size == len(key)):
            return
    elif type(key) is int and 0 <= key <= 0xFFFF:
        return
    text = "a key is an integer of 0 to 65535, or a string of 1 to %d bytes, not only digits"
    raise ValueError(text % KEY_MAX_BYTES + ": not %r" % (key,))


def _packed(value: "Value | None") -> bytes:
    """Encode a key or a value. Raise ValueError if it has the wrong type or size."""
    if isinstance(value, str):
        data = value.encode()
        if len(data) <= STRING_MAX_BYTES:
            return pack("B", len(data)) + data
        raise ValueError("a string has at most %d bytes, not %d" % (STRING_MAX_BYTES, len(data)))
    if value is None:
        return b"\xff"
    if type(value) is not int:  # excludes bool, which is an int only on CPython
        raise ValueError("a value must be an integer or a string, not %r" % (value,))
    if 0 <= value <= _SMALL_MAX:
        return pack("B", _ZERO + value)
    if not -1 <= value >> 31 <= 0:
        raise ValueError("%d does not fit into 32 bits (-2147483648..2147483647)" % value)
    return pack("<Bi", _INTEGER, value)


def _read(data: bytes, at: int) -> "tuple[Value | None, int]":
    """Return the key or value at offset `at` and its end offset. Raise ValueError if malformed."""
    if at < len(data):
        head = data[at]
        at += 1
        if _ZERO <= head < _INTEGER:
            return head - _ZERO, at
        if head == _NOTHING:
            return None, at
        end = at + (4 if head == _INTEGER else head)
        if end <= len(data):
            if head < _ZERO:
                text = str(data[at:end], "utf-8")
                if len(text) == head or _is_strict_utf8(text):
                    return text, end
            else:
                value = unpack_from("<i", data, at)[0]
                # The encoding is canonical: small ones use one byte.
                if not 0 <= value <= _SMALL_MAX:
                    return value, end
    raise ValueError("neither a string nor an integer")


def _is_strict_utf8(text: str) -> bool:
    """Return False for overlong forms and surrogates, which MicroPython's decoder accepts."""
    return all([chr(ord(letter)) == letter and ord(letter) >> 11 != 0x1B for letter in text])


def parse(command: bytes) -> tuple | None:
    """Decode a command.

    Returns:
        (op, key, expected value, value, offset after the key), or None if `command` is malformed.
        The expected value is None unless op is CAS.
    """
    try:
        op = command[0]
        key, end = _read(command, 1)
        expected, at = _read(command, end) if op == CAS else (None, end)
        value, at = _read(command, at)
        check_key(key)
    except (IndexError, ValueError):
        return None
    is_known = op == SET or op == CAS or op == ADD and isinstance(value, int)
    if at != len(command) or not is_known:
        return None
    return op, key, expected, value, end


class KeyValueStore:
    """A size-limited key-value store that implements `raft.interfaces.StateMachine`.

    Initially, the keys 0 to 4 have the value 0.

    Attributes:
        bytes_max: The maximum snapshot size in bytes, at most 65535. It must be the same on all
            nodes, because they must reject the same commands.
        changed: None, or a callback `changed(key, value)` for each key whose value changes. `value`
            is None if the key was deleted.
        values: The contents, as a dict.
    """

    def __init__(self, bytes_max: int = BYTES_MAX) -> None:
        self.bytes_max = bytes_max
        self.changed = None
        self.values = {}
        self._size = 0  # the size of the snapshot in bytes; never above `bytes_max`
        self._digest = 0
        for key in range(_FIRST_KEYS):
            self._put(_packed(key), key, None, 0)

    def get(self, key: "Key") -> "Value | None":
        """Return the value of `key`, or None if it is missing.

        Raises:
            ValueError: `key` is not a valid key.
        """
        check_key(key)
        return self.values.get(key)

    def keys(self) -> "list[Key]":
        """Return all keys in ascending order, integers first."""
        numbers: list[Key] = sorted([key for key in self.values if type(key) is int])
        return numbers + sorted([key for key in self.values if type(key) is not int])

    def check(self, command: bytes) -> int:
        """Return COMMITTED if `command` is well formed, otherwise BAD_COMMAND.

        Failures that depend on the state, such as FULL and MISMATCH, are detected only by `apply`.
        """
        return BAD_COMMAND if parse(command) is None else COMMITTED

    def apply(self, command: bytes) -> int:
        """Apply a committed command.

        Returns:
            COMMITTED, or the reason why nothing changed: BAD_COMMAND, MISMATCH, NOT_AN_INTEGER,
                OVERFLOW or FULL.
        """
        parts = parse(command)
        if parts is None:
            return BAD_COMMAND
        op, key, expected, value, end = parts
        present = self.values.get(key)
        if op == CAS and present != expected:
            return MISMATCH
        if op == ADD:
            if isinstance(present, str):
                return NOT_AN_INTEGER
            value += present or 0
            if not -1 <= value >> 31 <= 0:
                return OVERFLOW
        return self._put(command[1:end], key, present, value)

    def _put(self, head: bytes, key: "Key", present: "Value | None", value: "Value | None") -> int:
        if value == present:
            return COMMITTED
        before = b"" if present is None else head + _packed(present)
        after = b"" if value is None else head + _packed(value)
        size = self._size + len(after) - len(before)
        if size > self.bytes_max:
            return FULL
        self._size = size
        # The digest is a sum of per-key checksums, so an update takes constant time.
        self._digest = self._digest + crc32(after) - crc32(before) & _DIGEST_MAX
        if value is None:
            del self.values[key]
        else:
            self.values[key] = value
        if self.changed is not None:
            self.changed(key, value)
        return COMMITTED

    def snapshot(self) -> bytes:
        """Serialize the store. Equal states give equal bytes."""
        chunks = []
        for key in self.keys():
            chunks.append(_packed(key))
            chunks.append(_packed(self.values[key]))
        return b"".join(chunks)

    def restore(self, data: bytes) -> None:
        """Replace the contents with a snapshot, and call `changed` for each difference.

        Raises:
            ValueError: `data` is malformed or exceeds `bytes_max`. The store is unchanged.
        """
        if len(data) > self.bytes_max:
            text = "the snapshot has %d bytes, but the store has space for %d"
            raise ValueError(text % (len(data), self.bytes_max))
        values = {}
        digest = at = 0
        last = False, -1
        while at < len(data):
            begin = at
            key, at = _read(data, at)
            value, at = _read(data, at)
            # Keys must be strictly ascending, which also rules out duplicates.
            order = isinstance(key, str), key
            if key is None or value is None or order <= last:
                raise ValueError("invalid store snapshot at byte %d" % begin)
            last = order
            values[key] = value
            digest = digest + crc32(data[begin:at]) & _DIGEST_MAX
        before, self.values = self.values, values
        self._size, self._digest = len(data), digest
        if self.changed is not None:
            for key in set(before) | set(self.values):
                if self.values.get(key) != before.get(key):
                    self.changed(key, self.values.get(key))

    def digest(self) -> int:
        """Return a 30-bit hash of the contents. Equal states have equal digests."""
        return self._digest
