"""The store: every operation, every rejection, and the same bytes on both interpreters."""

from raftnow.firmware.store.kvstore import (
    BYTES_MAX,
    KEY_MAX_BYTES,
    STRING_MAX_BYTES,
    KeyValueStore,
    add_command,
    cas_command,
    delete_command,
    set_command,
)
from raftnow.raft.message import BAD_COMMAND, COMMITTED, FULL, MISMATCH, NOT_AN_INTEGER, OVERFLOW
from raftnow.raft.wire import COMMAND_MAX
from tests.portable.network import holding, raises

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


def test_new_store_has_five_keys():
    store = KeyValueStore()
    assert store.values == {0: 0, 1: 0, 2: 0, 3: 0, 4: 0} and store.keys() == [0, 1, 2, 3, 4]
    assert store.get(5) is None is store.get("lamp")


def test_integer_and_string_keys_hold_integers_and_strings():
    for key in (0, 4, 5, 0xFFFF, "lamp", "a", "2b", "größe", "k" * KEY_MAX_BYTES):
        for value in (0, -1, LOWEST, HIGHEST, 1 << 30, "", "on", "34", "für 10 €", "\U0001f4a1"):
            store = KeyValueStore()
            assert store.apply(set_command(key, "before")) == COMMITTED
            assert store.apply(set_command(key, value)) == COMMITTED
            assert store.get(key) == value and type(store.get(key)) is type(value)
            copy = KeyValueStore()
            copy.restore(store.snapshot())
            assert copy.values == store.values and copy.digest() == store.digest()
    assert holding({"b": 1, 10: 2, "a": 3, 9: 4, "ab": 5}).keys() == [9, 10, "a", "ab", "b"]


def test_every_change_invokes_the_callback():
    store = KeyValueStore()
    changes = []
    store.changed = lambda key, value: changes.append((key, value))
    for command in (set_command("lamp", "on"), set_command("lamp", "on"), add_command(2, 2)):
        store.apply(command)
    snapshot_data = store.snapshot()
    for command in (delete_command("lamp"), delete_command("lamp"), set_command("door", 1)):
        store.apply(command)
    assert changes == [("lamp", "on"), (2, 2), ("lamp", None), ("door", 1)]
    changes.clear()
    store.restore(snapshot_data)
    assert sorted(changes) == [("door", None), ("lamp", "on")]


def test_add_counts_from_0_and_never_leaves_32_bits():
    store = holding({"text": "7"})
    assert store.apply(add_command("n", 5)) == store.apply(add_command("n", -8)) == COMMITTED
    assert store.get("n") == -3
    assert store.apply(add_command("text", 1)) == NOT_AN_INTEGER and store.get("text") == "7"
    for edge, step in ((HIGHEST, 1), (LOWEST, -1)):
        store = holding([edge - step])
        assert store.apply(add_command(0, step)) == COMMITTED and store.get(0) == edge
        assert store.apply(add_command(0, step)) == OVERFLOW and store.get(0) == edge


def test_cas_succeeds_only_on_the_expected_value():
    store = holding({"owner": 3})
    # An earlier command may still make it match, so `check` must not reject it.
    assert store.check(cas_command("owner", None, 4)) == COMMITTED
    assert store.apply(cas_command("owner", None, 4)) == MISMATCH
    assert store.apply(cas_command("owner", "3", 4)) == MISMATCH, "a string is not an integer"
    assert store.get("owner") == 3
    assert store.apply(cas_command("owner", 3, "nobody")) == COMMITTED
    assert store.apply(cas_command("owner", "nobody", None)) == COMMITTED
    assert store.values == {} and store.apply(cas_command("owner", None, 5)) == COMMITTED


def test_invalid_key_or_value_raises_a_descriptive_error():
    wrong = (-1, 0x10000, None, b"lamp", True, "", "k" * (KEY_MAX_BYTES + 1), "é" * 17, "2", "007")
    for build in (set_command, add_command, lambda key, value: cas_command(key, None, value)):
        for key in wrong:
            assert "a key is" in str(raises(ValueError, build, key, 1)), key
        for value in (HIGHEST + 1, LOWEST - 1):
            assert "32 bits" in str(raises(ValueError, build, "k", value))
        for value in (True, [1], b"on"):
            assert "integer" in str(raises(ValueError, build, "k", value))
    for value in ("v" * (STRING_MAX_BYTES + 1), "é" * 65):
        assert "128" in str(raises(ValueError, set_command, "k", value))
    assert "delete" in str(raises(ValueError, set_command, "k", None))
    raises(ValueError, add_command, "k", "1")
    raises(ValueError, delete_command, "")
    raises(ValueError, KeyValueStore().get, "7")
    half = chr(0xD800)
    assert "utf-8" in str(raises(ValueError, set_command, half, 1)).lower()
    assert "utf-8" in str(raises(ValueError, set_command, "k", half)).lower()


def test_the_longest_command_fits_into_every_frame():
    name, text = "k" * KEY_MAX_BYTES, "v" * STRING_MAX_BYTES
    assert len(set_command(name, text)) <= len(cas_command(name, 1, text)) <= COMMAND_MAX
    assert "at most %d" % COMMAND_MAX in str(raises(ValueError, cas_command, name, text, text))
    # The longest cas of two strings, minus the opcode, the key "k", and two length bytes.
    space = COMMAND_MAX - 3 - 2
    assert len(cas_command("k", "e" * (space - 60), "v" * 60)) == COMMAND_MAX
    raises(ValueError, cas_command, "k", "e" * (space - 60), "v" * 61)


def test_a_bad_command_changes_nothing():
    store = holding({"k": 1, 2: 2})
    before = store.snapshot()
    good = (
        set_command("k", "on"),
        set_command(2, 2),
        delete_command("k"),
        add_command("k", 1),
        cas_command("k", 1, "on"),
    )
    for command in good:
        assert store.check(command) == COMMITTED
        for size in range(len(command)):
            assert store.check(command[:size]) == store.apply(command[:size]) == BAD_COMMAND
        assert store.apply(command + b"\x00") == BAD_COMMAND
        assert store.apply(b"\x04" + command[1:]) == BAD_COMMAND
    bad = [
        b"\x01\xff\x011",  # no key
        b"\x01\xfe\xff\xff\xff\xff\x011",  # key -1, which would prevent any restart
        b"\x01\xfe\x00\x00\x01\x00\x011",  # key 65536
        b"\x01\x0212\x011",  # a string key of only digits
        b"\x01\x00\x011",  # an empty string key
        b"\x01\x01k\xfe\x7c\x00\x00\x00",  # a small integer in the long encoding
        b"\x02\x01k\xff",  # add without an operand
        b"\x02\x01k\x011",  # add with a string operand
    ]
    for wrong in NOT_UTF8:
        bad.append(b"\x01" + bytes([len(wrong)]) + wrong + b"\x00")
        bad.append(b"\x01\x01k" + bytes([len(wrong)]) + wrong)
    for command in bad:
        assert store.check(command) == store.apply(command) == BAD_COMMAND, command
    assert store.snapshot() == before


def test_store_fits_500_integer_keys_or_264_string_keys():
    for keys in (range(500), ["name %06d" % n for n in range(264)]):
        store = holding({key: HIGHEST for key in keys})
        before = store.snapshot()
        assert BYTES_MAX - 17 < len(before) <= BYTES_MAX
        more = "another key"
        for command in (set_command(more, ""), add_command(more, 1), cas_command(more, None, 1)):
            assert store.check(command) == COMMITTED
            assert store.apply(command) == FULL
        assert store.snapshot() == before
        assert store.apply(set_command(keys[0], LOWEST)) == COMMITTED
        assert store.apply(delete_command(keys[0])) == COMMITTED
        assert store.apply(add_command("x", 1)) == COMMITTED


def test_snapshot_and_digest_are_independent_of_insertion_order():
    pairs = [("name%d" % (i * 7 % 50), i) for i in range(50)] + [(i, str(i)) for i in range(9)]
    one, two = KeyValueStore(), holding({"gone": 1})
    for key, value in pairs:
        one.apply(set_command(key, value))
    for key, value in reversed(pairs):
        two.apply(set_command(key, value))
    assert one.digest() != two.digest()
    two.apply(delete_command("gone"))
    assert one.snapshot() == two.snapshot()
    assert one.digest() == two.digest() and 0 <= one.digest() < 1 << 30
    assert holding({}).digest() == 0 and holding({}).snapshot() == b""
    # Fixed values, so that both interpreters must agree.
    store = holding({"é": "on", 258: -2})
    assert store.snapshot() == b"\xfe\x02\x01\x00\x00\xfe\xfe\xff\xff\xff\x02\xc3\xa9\x02on"
    assert store.digest() == 126321011


def test_a_bad_snapshot_changes_nothing():
    store = holding({"k": 1})
    good = holding({"a": 1, "b": "on", "c": ""}).snapshot()
    bad = [good[:size] for size in range(len(good)) if size not in (0, 3, 8)]
    bad += [
        b"\x01a\xff",  # a key without a value
        b"\xff\x01a",  # a value without a key
        b"\x01a\x00\x01a\x00",  # duplicate key
        good + b"\x00",
    ]
    for wrong in NOT_UTF8:
        bad.append(bytes([len(wrong)]) + wrong + b"\x00")
    for snapshot_data in bad:
        raises(ValueError, store.restore, snapshot_data)
    small = KeyValueStore(len(good) - 1)
    assert "space" in str(raises(ValueError, small.restore, good))
    assert store.values == {"k": 1} and small.get("a") is None
    small = KeyValueStore(len(good))
    small.restore(good)
    assert small.apply(set_command("x", "")) == FULL, "the limit counts from what was restored"
