"""The store: every operation, every rejection, and the same bytes on both interpreters."""

from struct import pack, unpack

from raftnow.firmware.store.encoding import KEY_MAX_BYTES, VALUE_MAX_BYTES
from raftnow.firmware.store.kvstore import (
    LOCK_BYTES,
    KeyValueStore,
    add_command,
    cas_command,
    delete_command,
    parse,
    set_command,
    update_command,
)
from raftnow.firmware.store.results import FULL, MISMATCH, NOT_AN_INTEGER, OVERFLOW
from raftnow.raft.wire.framing import COMMAND_MAX
from raftnow.raft.wire.message import BAD_COMMAND, COMMITTED
from tests.rigs.portable.rng import Rng
from tests.support.portable.network import raises, store_with

LOWEST = -0x80000000
HIGHEST = 0x7FFFFFFF
NOT_UTF8 = (
    b"\x80",  # continuation byte without a lead byte
    b"\xbf\x80",
    b"\xc3",  # truncated
    b"\xe2\x82",
    b"\xc3A",
    b"\xc0\x80",  # overlong
    b"\xc1\xbf",
    b"\xe0\x9f\xbf",
    b"\xf0\x8f\xbf\xbf",
    b"\xed\xa0\x80",  # half a surrogate pair
    b"\xed\xbf\xbf",
    b"\xf4\x90\x80\x80",  # above U+10FFFF
    b"\xf5\x80\x80\x80",
    b"\xf9\x80\x80\x80",  # invalid lead byte
    b"\xff",
)


def test_every_type_of_value_is_read_back_unchanged():
    integers = [0, 100, 101, -1, LOWEST, HIGHEST, 1 << 30]
    floats = [0.0, -0.0, 1.0, 21.1, -1e-40, 3.4028235e38, 1e10]
    strings = ["", "on", "34", "für 10 €", "\U0001f4a1"]
    blobs = [b"", b"\xff\x00", bytes(VALUE_MAX_BYTES)]
    values = integers + [True, False] + floats + strings + blobs

    for key in (0, -1, "007", "lamp", "a\0", "größe", "k" * KEY_MAX_BYTES):
        for value in values:
            store = store_with({key: "before"})
            assert store.apply(set_command(key, value)) == COMMITTED
            copy = KeyValueStore()
            copy.restore([store.snapshot()])
            # Unlike `==`, `repr` tells 1 from 1.0 and True, and 0.0 from -0.0.
            assert repr(store.get(key)) == repr(value)
            assert repr(list(copy.items())) == repr([(str(key), value)])


def test_an_integer_key_is_its_decimal_string():
    store = store_with({"b": 1, 10: 2, "a": 3, "9": 4, "ab": 5})

    assert [key for key, _ in store.items()] == ["10", "9", "a", "ab", "b"]
    assert store.get("10") == 2
    assert store.get(9) == 4


def test_numbers_are_compared_exactly_after_floats_are_rounded():
    for present, expected, code in (
        (1, 1.0, COMMITTED),
        (1.0, True, COMMITTED),
        (False, -0.0, COMMITTED),
        (-3.0, -3, COMMITTED),
        (21.1, 21.1000001, COMMITTED),
        (1 << 30, 1073741800.0, COMMITTED),
        (LOWEST, -2147483648.0, COMMITTED),
        # With the 32-bit floats of a chip, `==` would find these two equal.
        (16777217, 16777216.0, MISMATCH),
        (HIGHEST, 2147483648.0, MISMATCH),
        (1, 1.5, MISMATCH),
        (0, -1e-30, MISMATCH),
        (0, None, MISMATCH),
        ("a", b"a", MISMATCH),
    ):
        assert store_with({"k": present}).apply(cas_command("k", expected, 7)) == code, expected


def test_items_are_those_at_the_time_of_the_call():
    store = store_with({"t": 0, "t/1": 1, "t/\U0010ffff": 2, "t0": 3})
    items = store.items("t/")

    store.apply(update_command({"t/1": None, "t/2": 9}))

    assert list(items) == [("t/1", 1), ("t/\U0010ffff", 2)]


def test_frequently_written_key_does_not_push_others_out_of_the_change_log():
    store = store_with({"gone": 1, "same": 1})
    revision = store.revision

    store.apply(update_command({"gone": None, "same": 1}))
    for _ in range(100):
        store.apply(add_command("busy", 1))

    # The key "same" was set to the value that it already had, which does not count as a change.
    assert store.changed_since(revision) == ["gone", "busy"]
    assert store.changed_since(store.revision) == []
    assert store.changed_since(0) is None, "the log does not reach back to revision 0"


def model_apply(model, bytes_max, changes, expect):
    """Apply an update to the dict `model`, and return the result code."""
    if any([model.get(key) != expect[key] for key in expect]):
        return MISMATCH
    after = dict(model)
    after.update(changes)
    # A change to None deletes the key.
    after = {key: value for key, value in after.items() if value is not None}
    # A record is one byte shorter than the command that sets it.
    size = sum([len(set_command(key, value)) - 1 for key, value in after.items()])
    # A store allows one key for every nine bytes of its capacity.
    if size > bytes_max or len(after) > bytes_max // 9:
        return FULL
    model.clear()
    model.update(after)
    return COMMITTED


def model_add(model, bytes_max, key, delta):
    """Apply an add to the dict `model`, and return the result code."""
    present = model.get(key, 0)
    if type(present) is not int:
        return NOT_AN_INTEGER
    if present + delta > HIGHEST:
        return OVERFLOW
    return model_apply(model, bytes_max, {key: present + delta}, {})


def random_write(rng, keys, model, bytes_max):
    """Apply a random write to `model`. Return its command and result code."""
    values = (None, None, 0, 1, 1.0, True, 2.5, 300, HIGHEST, "", "é" * 9, b"\xff" * 12)
    key = rng.pick(keys)
    if rng.below(5) == 0:
        delta = rng.pick((1, -1, 200))
        return add_command(key, delta), model_add(model, bytes_max, key, delta)

    changes = {rng.pick(keys): rng.pick(values) for _ in range(rng.below(3))}
    changes[key] = rng.pick(values)

    # Most expectations hold, and many concern a key that the update also changes.
    expect = {}
    for _ in range(rng.below(3)):
        key = rng.pick((key, rng.pick(keys)))
        expect[key] = rng.pick((model.get(key), model.get(key), rng.pick(values)))
    return update_command(changes, expect), model_apply(model, bytes_max, changes, expect)


class Reader:
    """A copy of a store that is updated from the store's change log.

    On average, the test updates the copy once every `interval` writes.
    """

    def __init__(self, store, interval):
        self.store = store
        self.interval = interval
        self.revision = store.revision
        self.copy = {}

    def catch_up(self, all_keys):
        """Update the copy, and return whether the change log reached back far enough."""
        changed = self.store.changed_since(self.revision)
        self.revision = self.store.revision
        log_reaches_back = changed is not None
        stale_keys = changed if log_reaches_back else all_keys
        for key in stale_keys:
            self.copy[key] = self.store.get(key)
        return log_reaches_back


def check_listing(store, model, key, prefix):
    """Assert that `items(prefix)` and `next_key(key, prefix)` agree with the dict `model`."""
    wanted = [(name, model[name]) for name in sorted(model) if name.startswith(prefix)]
    assert repr(list(store.items(prefix))) == repr(wanted)
    later = [name for name, _ in wanted if name > key]
    assert store.next_key(key, prefix) == (later[0] if later else None)


def test_random_commands_agree_with_a_dict():
    codes = set()
    change_log_sufficed = set()

    for bytes_max, key_count in ((60, 12), (150, 20), (700, 90)):
        rng = Rng(bytes_max)
        store = KeyValueStore(bytes_max)
        model = {}
        keys = [rng.pick(("", "a", "a/", "é", "a/long/name")) + str(n) for n in range(key_count)]
        readers = [Reader(store, interval) for interval in (2, 10, 80)]

        for _ in range(500):
            command, code = random_write(rng, keys, model, bytes_max)
            assert store.apply(command) == code, command

            codes.add(code)
            if rng.below(150) == 0:
                # Restore the store from its own snapshot, cut into small parts.
                data = store.snapshot()
                size = 1 + len(model) % 9  # an arbitrary size from 1 to 9 bytes
                store.restore([data[at : at + size] for at in range(0, len(data), size)])
            key = rng.pick(keys)
            check_listing(store, model, key, prefix=key[: rng.below(3)])

            # Each reader catches up once in `interval` writes, on average.
            for reader in readers:
                if rng.below(reader.interval) == 0:
                    change_log_sufficed.add(reader.catch_up(keys))
                    for key in keys:
                        assert repr(reader.copy.get(key)) == repr(model.get(key))

        assert store.snapshot() == store_with(model, KeyValueStore(bytes_max)).snapshot()

    # The random runs must have reached every result, and both ways for a reader to catch up.
    assert codes == {COMMITTED, MISMATCH, NOT_AN_INTEGER, OVERFLOW, FULL}
    assert change_log_sufficed == {True, False}


def test_a_float_that_was_read_is_written_with_the_same_bits():
    rng = Rng(1)
    for _ in range(300):
        # Keep the upper 16 bits below 0x7F80, so that the float is neither infinite nor NaN.
        bits = pack("<HH", rng.below(0x10000), rng.below(0x7F80))
        store = store_with({"k": unpack("<f", bits)[0]})
        assert set_command("k", store.get("k"))[-4:] == bits


def test_add_counts_from_0_and_never_leaves_32_bits():
    store = store_with({"text": "7"})

    assert store.apply(add_command("n", 5)) == COMMITTED
    assert store.apply(add_command("n", -8)) == COMMITTED
    assert store.get("n") == -3

    # `add` works only on integers. (`store_with([value])` stores `value` under key 0.)
    assert store.apply(add_command("text", 1)) == NOT_AN_INTEGER
    assert store.get("text") == "7"
    for value in (True, 1.0, b"1"):
        assert store_with([value]).apply(add_command(0, 1)) == NOT_AN_INTEGER

    # A sum may reach either end of the 32-bit range, but not pass it.
    for edge, step in ((HIGHEST, 1), (LOWEST, -1)):
        store = store_with([edge - step])
        assert store.apply(add_command(0, step)) == COMMITTED
        assert store.get(0) == edge
        assert store.apply(add_command(0, step)) == OVERFLOW
        assert store.get(0) == edge


def test_invalid_key_or_value_raises_a_descriptive_error():
    for build in (set_command, add_command, lambda key, value: update_command({key: value})):
        for key in (None, b"lamp", True, 1.0):
            assert "a key must be" in str(raises(TypeError, build, key, 1)), key
        # Key length is measured in bytes: "é" takes 2, and the key 10**32 takes 33.
        for key in ("", "k" * (KEY_MAX_BYTES + 1), "é" * 17, 10**32):
            assert "1 to 32 bytes" in str(raises(ValueError, build, key, 1)), key
        for value in (HIGHEST + 1, LOWEST - 1):
            assert "32 bits" in str(raises(ValueError, build, "k", value))

    for value in ("v" * (VALUE_MAX_BYTES + 1), "é" * 65, bytes(VALUE_MAX_BYTES + 1)):
        assert "128" in str(raises(ValueError, set_command, "k", value))
    for value in (float("nan"), float("inf"), -3.5e38):
        assert "finite" in str(raises(ValueError, set_command, "k", value))
    for value, hint in ((None, "delete"), ([1], "json"), ({}, "json"), (bytearray(1), "bytes()")):
        assert hint in str(raises(TypeError, set_command, "k", value))
    for delta in ("1", 1.0, True):
        raises(TypeError, add_command, "k", delta)
    raises(ValueError, delete_command, "")
    raises(ValueError, KeyValueStore().get, "")
    raises(TypeError, KeyValueStore().items, 1)
    raises(TypeError, update_command, [("k", 1)])
    raises(ValueError, update_command, {}, {})
    assert "twice" in str(raises(ValueError, update_command, {1: 1, "1": 2}))

    lone_surrogate = chr(0xD800)
    assert "utf-8" in str(raises(ValueError, set_command, lone_surrogate, 1)).lower()
    assert "utf-8" in str(raises(ValueError, set_command, "k", lone_surrogate)).lower()


def test_the_longest_command_fits_into_every_frame():
    name = "k" * KEY_MAX_BYTES
    text = "v" * VALUE_MAX_BYTES

    assert len(set_command(name, text)) <= len(cas_command(name, 1, text)) <= COMMAND_MAX
    assert "at most %d" % COMMAND_MAX in str(raises(ValueError, cas_command, name, text, text))
    assert cas_command(name, 1, text) == update_command({name: text}, {name: 1})

    # The expected string and the new string share `space` bytes. The rest of the command takes 2
    # bytes for its operations, 1 for the key "k", and 4 for lengths.
    space = COMMAND_MAX - 2 - 1 - 4
    expected = "e" * (space - 60)  # Leaves exactly 60 bytes for the new string.
    assert len(cas_command("k", expected, "v" * 60)) == COMMAND_MAX
    raises(ValueError, cas_command, "k", expected, "v" * 61)


def test_a_bad_command_changes_nothing():
    store = store_with({"k": 1, 2: 2})
    before = store.snapshot()
    good = (
        set_command("k", "on"),
        set_command(2, 2),
        delete_command("k"),
        add_command("k", 1),
        set_command("k", 0.5),
        set_command("k", b"on"),
    )
    # Spoil each good command: truncate it, append a byte, or change its operation.
    for command in good:
        assert parse(command)
        for size in range(len(command)):
            assert store.apply(command[:size]) == BAD_COMMAND
        assert store.apply(command + b"\x00") == BAD_COMMAND
        assert store.apply(b"\x04" + command[1:]) == BAD_COMMAND

    # A clause has an operation (1 = set, 2 = add), the key's length, the key, and a tagged value.
    bad = [
        b"\x01\xff\x011",  # no key
        b"\x01\x00\x011",  # an empty key
        b"\x01\x01k\xfe\x64\x00\x00\x00",  # a small integer in the long encoding
        b"\x01\x01k\xe6",  # a reserved tag
        b"\x01\x01k\xfc\x00\x00\x80\x7f",  # infinity
        b"\x01\x01k\xfd\x81" + bytes(129),  # too long a value
        set_command("k", 1) + set_command("k", 2),  # the same key twice
        set_command("k", 1) + set_command("a", 2),  # keys in descending order
        # An empty key means "the previous key", but only directly after an expectation. Here, it
        # follows a clause that sets a value.
        set_command("k", 1) + b"\x01\x00\x82",
        cas_command("k", 1, 2) + b"\x01\x00\x82",
        # An add must be the only clause of its command.
        set_command("a", 1) + add_command("k", 2),
        add_command("a", 1) + set_command("k", 2),
        b"\x02\x01k\xff",  # add without an operand
        b"\x02\x01k\x011",  # add with a string operand
    ]
    for text in NOT_UTF8:
        as_key = b"\x01" + bytes([len(text)]) + text + b"\x00"
        as_value = b"\x01\x01k" + bytes([len(text)]) + text
        bad += [as_key, as_value]
    for command in bad:
        assert store.apply(command) == BAD_COMMAND, command
    assert store.snapshot() == before


def test_store_fits_500_integer_keys_or_281_keys_of_ten_letters():
    for keys in (range(500), ["name %05d" % n for n in range(281)]):
        store = store_with({key: HIGHEST for key in keys})
        before = store.snapshot()

        assert len(list(store.items())) == len(keys)
        more = "another key"
        for command in (set_command(more, ""), add_command(more, 1), cas_command(more, None, 1)):
            assert store.apply(command) == FULL
        assert store.snapshot() == before

        # A full store still allows an overwrite of the same size, and a delete frees space.
        assert store.apply(set_command(keys[0], LOWEST)) == COMMITTED
        assert store.apply(delete_command(keys[0])) == COMMITTED
        assert store.apply(add_command("x", 1)) == COMMITTED


def test_snapshot_and_digest_are_independent_of_insertion_order():
    # Multiplying by 7 shuffles the names.
    pairs = [("name%d" % (i * 7 % 50), i) for i in range(50)] + [(i, str(i)) for i in range(9)]
    one = KeyValueStore()
    two = store_with({"gone": 1})

    for key, value in pairs:
        one.apply(set_command(key, value))
    for key, value in reversed(pairs):
        two.apply(set_command(key, value))
    assert one.digest() != two.digest()

    two.apply(delete_command("gone"))
    assert one.snapshot() == two.snapshot()
    assert one.digest() == two.digest()
    assert 0 <= one.digest() < 1 << 30

    new = KeyValueStore()
    assert (new.digest(), new.snapshot(), list(new.items()), new.next_key()) == (0, b"", [], None)

    # CPython and MicroPython must both produce exactly these values.
    store = store_with({"é": "on", 258: -2})
    assert store.snapshot() == b"\x03258\xfe\xfe\xff\xff\xff\x02\xc3\xa9\x02on"
    assert store.digest() == 882036042


def test_a_bad_snapshot_changes_nothing():
    store = store_with({"k": 1})
    good = store_with({"a": 1, "b": "on", "c": ""}).snapshot()
    # A snapshot that is cut between two records is valid.
    record_starts = (0, 3, 8)
    truncated = [good[:size] for size in range(len(good)) if size not in record_starts]
    malformed = [
        b"\xff\x01a",  # a key length of 255
        b"\x01a\xfd",  # a bytes value without its length
        b"\x01a\xfd\x01",  # a bytes value without its one byte
        good + b"\x00",  # a trailing byte
    ]

    for snapshot_data in truncated + malformed:
        raises(ValueError, store.restore, [snapshot_data])
    assert list(store.items()) == [("k", 1)]

    long = store_with({"a": "v" * 128, "b": "v" * 128}).snapshot()
    # Even with its reserve for locks, this store is one byte too small for `long`.
    small = KeyValueStore(len(long) - LOCK_BYTES - 1)
    # The first snapshot has too many keys, and the second too many bytes.
    for data in (store_with({key: 0 for key in range(30)}).snapshot(), long):
        assert "space" in str(raises(ValueError, small.restore, [data]))

    small = KeyValueStore(len(long))
    small.restore([long])
    assert small.apply(set_command("x", "")) == FULL, "the limit counts from what was restored"
