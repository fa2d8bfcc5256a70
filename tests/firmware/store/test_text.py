"""The conversion between text and values, which must be the same on both interpreters."""

from raftnow.firmware.store.encoding import encode_value
from raftnow.firmware.store.text import format_text, parse_text
from tests.rigs.portable.rng import Rng
from tests.support.portable.network import raises


def assert_parsed(current, *cases):
    """For each (text, expected) in `cases`, assert that the text is parsed as `expected`.

    `current` is the key's present value, which determines the type of the result.
    """
    for text, expected in cases:
        value = parse_text(text, current)
        assert value == expected, (text, current, value)
        assert type(value) is type(expected), (text, current, value)


def test_text_for_a_new_key_takes_the_type_that_it_looks_like():
    assert_parsed(
        None, ("21", 21), (" -4 ", -4), ("+7", 7), ("21.5", 21.5), ("21.0", 21.0), ("1e3", 1e3)
    )
    assert_parsed(
        None, ("-.5", -0.5), ("ON", True), ("PRESS", True), ("False", False), ("hex:1F", b"\x1f")
    )

    # A text that is not quite a number or a hex value stays a string.
    strings = ("", "-", ".", "e", "1e", ".-5", "1.2.3", "nan", "inf", "1_0", "0x10", "²", "٣")
    assert_parsed(None, *[(text, text) for text in strings + (" Warm", "hex:1", "hex:zz")])


def test_text_takes_the_type_of_the_current_value():
    # The first argument is the current value. Each pair is a string and what it is parsed as.
    assert_parsed(False, ("1", True), ("0", False), ("1.0", True), ("on", True), ("OFF", False))
    assert_parsed(0.5, ("21", 21.0), ("on", 1.0))
    assert_parsed(
        3, ("-5.0", -5), ("2147483647.00", 2147483647), ("1e3", 1000), ("ON", 1), ("off", 0)
    )
    assert_parsed("a", ("5", "5"), (" on", " on"), ("hex:01", "hex:01"))


def test_fraction_makes_an_integer_a_float():
    current_value = 21
    assert_parsed(current_value, ("21.5", 21.5), ("25e-2", 0.25))


def test_text_that_cannot_take_the_current_type_is_rejected():
    for current in (True, 3, 0.5, b"a"):
        for text in ("warm", "", "nan", "hex:1"):
            raises(ValueError, parse_text, text, current)
    for text, current in (("2", True), ("hex:01", True), ("hex:01", 3), ("1", b"a")):
        raises(ValueError, parse_text, text, current)


def test_formatted_value_is_parsed_as_the_same_value():
    for value in (True, False, 0, -(2**31), 21.1, 21.0, 1e-7, 3e38, b"", b"\0\xff", "warm"):
        for current in (None, value):
            parsed = parse_text(format_text(value), current)
            assert encode_value(parsed) == encode_value(value)


def test_random_text_gives_a_storable_value_or_a_value_error():
    rng = Rng(1)
    parts = ("1", "0", "9" * 40, ".", "-", "+", "e", "E", " ", "_", "hex:", "f", "on", "²")

    for _ in range(1000):
        text = "".join([rng.pick(parts) for _ in range(rng.below(5))])
        assert parse_text(text) is not None
        # The key's current value decides which type the text is parsed as.
        for current in (True, 3, 0.5, b"a"):
            try:
                encode_value(parse_text(text, current))
            except ValueError:
                # The text may be rejected. Any other exception fails the test.
                pass
