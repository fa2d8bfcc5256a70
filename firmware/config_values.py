"""Validation of single settings, for each module that reads a part of the config file."""

import json


class ConfigError(ValueError):
    """The config cannot be used; the text says which setting, and what it may be."""


def pop_int(values, name, least, most, default=None):
    """Pop the integer setting `name`, and check its range. Raises ConfigError."""
    value = values.pop(name, default)
    if value is None:
        raise ConfigError("%s is missing" % name)
    if not isinstance(value, int) or isinstance(value, bool) or not least <= value <= most:
        raise ConfigError("%s is an integer of %d to %d, not %r" % (name, least, most, value))
    return value


def pop_choice(values, name, choices):
    """Remove `name`, one of `choices`, from `values`; returns it. The first one is the default."""
    value = values.pop(name, choices[0])
    if value not in choices:
        said = " or ".join([json.dumps(one) for one in choices])
        raise ConfigError("%s is %s, not %r" % (name, said, value))
    return value


def pop_string(values, name, least, most, usual=None):
    """Remove string `name`, of `least` to `most` bytes, from `values`; returns it."""
    value = values.pop(name, usual)
    if value is None:
        raise ConfigError("%s is missing" % name)
    if value == usual:
        return value
    if not isinstance(value, str) or not least <= len(value.encode()) <= most:
        raise ConfigError("%s is a string of %d to %d bytes" % (name, least, most))
    if not all([letter >= " " and letter != "\x7f" for letter in value]):
        raise ConfigError("%s has control characters" % name)
    return value


def is_decimal(string: str) -> bool:
    """True if `string` is made of the digits 0 to 9. CPython's isdigit() accepts others, too."""
    return string != "" and not string.strip("0123456789")
