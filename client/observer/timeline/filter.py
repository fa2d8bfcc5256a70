"""The filter language for events and frames, such as `type:vote node:4 term>3`.

All words must match. `name:value` matches a field that contains the string or equals the number;
`a,b` means a or b. `name>number` and `name<number` compare. A leading `-` negates a word. A word
without a field name is searched for in the text of the line.
"""

import re
from collections.abc import Callable, Iterable

_WORD = re.compile(r"([a-z_]+)([:<>])(.*)", re.IGNORECASE)
type _Field = Callable[[str], object]
type _Test = Callable[[str, _Field], bool]


class FilterError(ValueError):
    """The filter has a syntax error; the message says which."""


class Filter:
    """A parsed filter.

    Args:
        text: The filter expression.
        names: The field names that it may use.

    Raises:
        FilterError: If `text` is invalid.
    """

    def __init__(self, text: str, names: Iterable[str]) -> None:
        self._tests = [_compile_word(word, names) for word in text.split()]

    def __bool__(self) -> bool:
        return bool(self._tests)

    def matches(self, line: str, field: _Field) -> bool:
        """Return True if an event or frame matches.

        Args:
            line: Its text.
            field: Returns a field by name: a number, a string, a list of those, or None if there is
                no such field.
        """
        return all(test(line, field) for test in self._tests)


def _compile_word(word: str, names: Iterable[str]) -> _Test:
    """Compile one word of a filter into a function of (line, field). Raises FilterError."""
    if word.startswith("-") and len(word) > 1:
        is_excluded = _compile_word(word[1:], names)
        return lambda line, field: not is_excluded(line, field)
    match = _WORD.fullmatch(word)
    if match is None:  # The word has no field name, so it is searched for in the whole line.
        return lambda line, field: word.lower() in line.lower()

    name = match[1].lower()
    operator = match[2]
    value = match[3].lower()
    if name not in names:
        raise FilterError(f"there is no field “{name}”, only {', '.join(names)}")
    if not value:
        raise FilterError(f"write a number or a word after {name}{operator}")
    if operator != ":" and not re.fullmatch("-?[0-9]{1,18}", value):
        raise FilterError(f"{name}{operator}{value}: write a number after {operator}")

    def matches_field(_line: str, field: _Field) -> bool:
        """Return True if any item of the field matches any of the comma-separated alternatives."""
        content = field(name)
        items = content if isinstance(content, list | tuple) else [content]
        alternatives = value.split(",")
        return any(_compare(operator, item, wanted) for item in items for wanted in alternatives)

    return matches_field


def _compare(operator: str, actual: object, wanted: str) -> bool:
    """Compare a field's `actual` value with `wanted`. `operator` is ":", "<" or ">"."""
    if operator == ":":
        if isinstance(actual, str):
            return wanted in actual.lower()
        return str(actual) == wanted
    if not isinstance(actual, int):
        return False
    return actual > int(wanted) if operator == ">" else actual < int(wanted)
