"""The key-value store that the nodes share: keys, each with a value.

A key is an integer (0..65535) or a string. Its value is a string, or an integer of 32 bits signed.

    set       op u8, key, value; nothing as the value: delete
    add       op u8, key, what is added
    cas       op u8, key, expected value, value (compare and set)
    snapshot  key, value, key, value, ... ascending: numbers first

Keys and values are encoded in the same way. First comes one byte:

    0..128       length of a string, then utf-8
    129..253     the integers 0..124
    254          another integer, i32
    255          nothing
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
BYTES_MAX = const(4500)  # enough for 500 numbered keys with any integers
_FIRST_KEYS = const(5)
_DIGEST_MAX = const(0x3FFFFFFF)


def set_command(key: "Key", value: "Value") -> bytes:
    """The bytes of 'set `key` to `value`'.

    `key`: an int of 0..65535, or a name: 1 to 32 bytes in utf-8, not only digits. `value`: an int
    of 32 bits signed, or a string of at most 128 bytes. Raises ValueError, with a sentence for the
    user. So do all builders.
    """
    if value is None:
        raise ValueError("a value is missing: to have nothing at a key, delete it")
    return _command(SET, key, value)


def delete_command(key: "Key") -> bytes:
    """The bytes of 'delete `key`'. That is no error if nothing is there."""
    return _command(SET, key, None)


def add_command(key: "Key", delta: int) -> bytes:
    """The bytes of 'add the int `delta` to `key`'. A missing key counts as 0."""
    if type(delta) is not int:
        raise ValueError("only an integer can be added, not %r" % (delta,))
    return _command(ADD, key, delta)


def cas_command(key: "Key", expected: "Value | None", value: "Value | None") -> bytes:
    """The bytes of 'set `key` to `value` if it holds `expected`' (compare and set).

    None stands for a missing key: as `value`, it deletes. Two long values may not fit into one
    command: then this raises ValueError.
    """
    return _command(CAS, key, expected, value)


def _command(op: int, key: "Key", *values: "Value | None") -> bytes:
    check_key(key)
    command = bytes([op]) + _packed(key) + b"".join([_packed(value) for value in values])
    if parse(command) is None:
        raise ValueError("the text has characters that utf-8 has no bytes for")
    if len(command) > COMMAND_MAX:
        text = "the command takes %d bytes, and one has at most %d: shorten name or values"
        raise ValueError(text % (len(command), COMMAND_MAX))
    return command


def check_key(key: object) -> None:
    """Raises ValueError, with a sentence for the user, if `key` is no valid number or name."""
    if isinstance(key, str):
        size = len(key.encode())
        # On a command line, a name of digits would be a number. CPython also knows other digits.
        if 1 <= size <= KEY_MAX_BYTES and not (key.isdigit() and size == len(key)):
            return
    elif type(key) is int and 0 <= key <= 0xFFFF:
        return
    text = "a key is an integer of 0 to 65535, or a string of 1 to %d bytes, not only digits"
    raise ValueError(text % KEY_MAX_BYTES + ": not %r" % (key,))


def _packed(value: "Value | None") -> bytes:
    """The bytes of a key or a value. Raises ValueError."""
    if isinstance(value, str):
        data = value.encode()
        if len(data) <= STRING_MAX_BYTES:
            return pack("B", len(data)) + data
        raise ValueError("a string has at most %d bytes, not %d" % (STRING_MAX_BYTES, len(data)))
    if value is None:
        return b"\xff"
    if type(value) is not int:  # a bool is one for CPython only
        raise ValueError("a value is an integer or a string, not %r" % (value,))
    if 0 <= value <= _SMALL_MAX:
        return pack("B", _ZERO + value)
    if not -1 <= value >> 31 <= 0:
        raise ValueError("%d does not fit into 32 bits (-2147483648..2147483647)" % value)
    return pack("<Bi", _INTEGER, value)


def _read(data: bytes, at: int) -> "tuple[Value | None, int]":
    """(key or value that begins at `at`, where it ends). Raises ValueError if it is malformed."""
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
                if not 0 <= value <= _SMALL_MAX:  # small ones have to be encoded in one byte
                    return value, end
    raise ValueError("neither a string nor an integer")


def _is_strict_utf8(text: str) -> bool:
    """False for text that only MicroPython accepts: overlong forms, and surrogates."""
    return all([chr(ord(letter)) == letter and ord(letter) >> 11 != 0x1B for letter in text])


def parse(command: bytes) -> tuple | None:
    """(op, key, expected value, value, where the key ends); None if `command` is malformed.
    Only a cas has an expected value."""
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
    """`values`: {key: value}. At first, the keys 0 to 4 hold 0. A snapshot has at most
    `bytes_max` bytes (up to 65535), which must be the same on all nodes: they have to reject the
    same commands.

    `changed(key, value)`, if set, is called for each key that changes; the value is None if the
    key was deleted.
    """

    def __init__(self, bytes_max: int = BYTES_MAX) -> None:
        self.bytes_max = bytes_max
        self.changed = None
        self.values = {}
        self._size = 0  # bytes of the snapshot
        self._digest = 0
        for key in range(_FIRST_KEYS):
            self._put(_packed(key), key, None, 0)

    def get(self, key: "Key") -> "Value | None":
        """The int or string at `key`, None if it is empty. Raises ValueError if there can be no
        such key."""
        check_key(key)
        return self.values.get(key)

    def keys(self) -> "list[Key]":
        """All keys in ascending order, numbers first."""
        numbers: list[Key] = sorted([key for key in self.values if type(key) is int])
        return numbers + sorted([key for key in self.values if type(key) is not int])

    def check(self, command: bytes) -> int:
        """COMMITTED if `command` (bytes) is well formed, else BAD_COMMAND.

        Only `apply` can tell whether there is space, and whether values match.
        """
        return BAD_COMMAND if parse(command) is None else COMMITTED

    def apply(self, command: bytes) -> int:
        """Apply one committed command; return COMMITTED or the reason why it changed nothing."""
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
        # A sum, so that a change takes the same time in a full store.
        self._digest = self._digest + crc32(after) - crc32(before) & _DIGEST_MAX
        if value is None:
            del self.values[key]
        else:
            self.values[key] = value
        if self.changed is not None:
            self.changed(key, value)
        return COMMITTED

    def snapshot(self) -> bytes:
        """The whole state as bytes. Equal states give equal bytes."""
        chunks = []
        for key in self.keys():
            chunks.append(_packed(key))
            chunks.append(_packed(self.values[key]))
        return b"".join(chunks)

    def restore(self, data: bytes) -> None:
        """Take over a snapshot (bytes).

        Raises ValueError, and changes nothing, if it is damaged or too large.
        """
        if len(data) > self.bytes_max:
            text = "a snapshot of %d bytes, and the store has space for %d"
            raise ValueError(text % (len(data), self.bytes_max))
        values = {}
        digest = at = 0
        last = False, -1
        while at < len(data):
            begin = at
            key, at = _read(data, at)
            value, at = _read(data, at)
            # In ascending order, so that no key comes twice.
            order = isinstance(key, str), key
            if key is None or value is None or order <= last:
                raise ValueError("not the snapshot of a store: wrong at byte %d" % begin)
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
        """30 bits over the whole state: equal nodes have equal ones."""
        return self._digest
