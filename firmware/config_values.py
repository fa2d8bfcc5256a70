"""Validators for single settings, shared by the modules that parse the config file."""

import json


class ConfigError(ValueError):
    """The config is invalid. The message names the setting and its allowed values."""


def pop_int(values, name, least, most, default=None):
    """Pop an integer setting and check that least <= value <= most. Raises ConfigError."""
    value = values.pop(name, default)
    if value is None:
        raise ConfigError("%s is missing" % name)
    if not isinstance(value, int) or isinstance(value, bool) or not least <= value <= most:
        raise ConfigError(
            "%s must be an integer from %d to %d, not %r" % (name, least, most, value)
        )
    return value


def pop_choice(values, name, choices):
    """Pop a setting that must be one of `choices` (default: the first). Raises ConfigError."""
    value = values.pop(name, choices[0])
    if value not in choices:
        allowed = " or ".join([json.dumps(choice) for choice in choices])
        raise ConfigError("%s must be %s, not %r" % (name, allowed, value))
    return value


def pop_string(values, name, least, most, default=None):
    """Pop a string setting of `least` to `most` bytes. Raises ConfigError."""
    value = values.pop(name, default)
    if value is None:
        raise ConfigError("%s is missing" % name)
    if value == default:
        return value
    if not isinstance(value, str) or not least <= len(value.encode()) <= most:
        raise ConfigError("%s must be a string of %d to %d bytes" % (name, least, most))
    if not all([letter >= " " and letter != "\x7f" for letter in value]):
        raise ConfigError("%s has control characters" % name)
    return value


def is_decimal(string: str) -> bool:
    """Return True if `string` has only the digits 0 to 9. CPython's isdigit() accepts more."""
    return string != "" and not string.strip("0123456789")
