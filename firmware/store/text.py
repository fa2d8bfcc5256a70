"""Values as text: one rule for the command line, the viewer and MQTT.

Text takes the type that its key already has, if it can. For a new key, it takes the type that it
looks like:

    21           an integer
    21.5, 1e-3   a float
    true, OFF    a boolean: true, on, press, false or off, in any case
    hex:01ff     bytes
    hello        a string
"""

from binascii import hexlify, unhexlify

from raftnow.firmware.store.encoding import is_decimal

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.firmware.interfaces import Value

HEX = "hex:"
_TRUE = ("true", "on", "press")  # Home Assistant's buttons send PRESS.
_FALSE = ("false", "off")


def parse_text(text: str, current: Value | None = None) -> Value:
    """Convert `text` to a value of the same type as `current`, the key's current value.

    For a new key, `current` is None, and the type is inferred from the text. An existing key keeps
    its type, so that a typo cannot give an app a string where it expects a number. The one
    exception is an integer, which becomes a float if the text has a fraction.

    Raises:
        ValueError: The key has a type that `text` cannot take.
    """
    if isinstance(current, str):
        return text
    word = text.strip().lower()
    value = _literal(word)
    if current is None:
        return text if value is None else value

    if isinstance(current, bytes):
        if isinstance(value, bytes):
            return value
        wanted = "bytes (such as hex:01ff)"
    elif isinstance(current, bool):
        if value in (0, 1):
            return bool(value)
        wanted = "true or false"
    elif value is None or isinstance(value, bytes):
        wanted = "a number"  # From this branch on, the key holds an integer or a float.
    elif isinstance(current, float):
        # For a huge integer, `float(value)` would raise OverflowError, so use `float(word)`.
        return float(word if type(value) is int else value)
    elif isinstance(value, float):
        # The key holds an integer. Keep that type if the text is a whole number, such as 21.0.
        digits, _, fraction = word.partition(".")
        if not fraction.strip("0") and _is_integer(digits):
            # Convert the digits, not the float: a board's float has only 24 bits of precision.
            return int(digits)
        # The string "1e3" is an integer too, but a board's float is exact only below 2**24.
        is_exact_integer = abs(value) < 1 << 24 and value % 1 == 0
        return int(value) if is_exact_integer else value
    else:
        return int(value)  # The key holds an integer, and the text is an integer or a boolean.
    template = "must be %s, like the current value (%s): for another type, delete the key first"
    raise ValueError(template % (wanted, format_text(current)))


def format_text(value: Value) -> str:
    """Convert `value` to text. The inverse of `parse_text`, for a key of the same type."""
    if isinstance(value, bytes):
        return HEX + hexlify(value).decode()
    return str(value).lower() if isinstance(value, bool) else str(value)


def _literal(word: str) -> int | float | bytes | None:
    """Return the number, boolean or bytes that the lower-case `word` looks like, if any."""
    if word in _TRUE or word in _FALSE:
        return word in _TRUE
    if _is_integer(word):
        return int(word)
    if word.startswith(HEX):
        digits = word[len(HEX) :]
        # `strip` leaves something only if a character is not a hex digit.
        if len(digits) % 2 or digits.strip("0123456789abcdef"):
            return None
        return unhexlify(digits)

    # Check the syntax here: float() also accepts "nan" and "1_0", and differs between interpreters.
    mantissa, has_exponent, exponent = word.partition("e")
    # Without its point, the mantissa must be an integer. Also reject a misplaced sign: ".-5".
    if not _is_integer(mantissa.replace(".", "", 1)) or mantissa[:2] in (".-", ".+"):
        return None
    if has_exponent and not _is_integer(exponent):
        return None
    return float(word)


def _is_integer(word: str) -> bool:
    return is_decimal(word[1:] if word[:1] in ("-", "+") else word)
