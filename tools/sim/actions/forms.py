"""The parser for scenario lines. Each command has one or more forms, such as `stall A TIME`.

Upper-case words are arguments. `A..` is one node, several nodes, or `all`; the command runs once
for each.
"""

import json
import re
from collections.abc import Callable, Iterable
from functools import cache
from itertools import product
from typing import Any, NamedTuple, TypeVar

from raftnow.raft.message import LEARNER, LEASE, LINEARIZABLE, REMOVED, STALE, VOTER

_CAPITALS = re.compile(r"[A-Z]+(?:\.\.)?")
# These slices select among several matching frames.
ALL = slice(None)
FIRST = slice(1)
LAST = slice(-1, None)
Command = TypeVar("Command", bound=Callable)


class CommandError(Exception):
    """A scenario line cannot be run. The message gives the reason."""


class _Kind(NamedTuple):
    """An argument type: its regular expression, an example, its parser and its formatter."""

    pattern: str
    example: str
    read: Callable[[str], Any] | None
    write: Callable[[Any], str]


def _one_of(meanings: dict[str, int]) -> _Kind:
    """Return an enumerated argument type for {text: value}."""
    texts = {meaning: text for text, meaning in meanings.items()}
    return _Kind("|".join(meanings), next(iter(meanings)), meanings.get, texts.__getitem__)


def _read_ms(word: str) -> float:
    if word.endswith("ms"):
        return float(word.removesuffix("ms"))
    return 1000 * float(word.removesuffix("s"))


def _read_count(text: str) -> int:
    """Parse `next 2`, or `next`, which means 1."""
    number = text.removeprefix("next")
    return int(number) if number else 1


def milliseconds(ms: float) -> str:
    """Format `ms` as a scenario time, exact to the microsecond: 12.5ms."""
    return f"{ms:.3f}".rstrip("0").rstrip(".") + "ms"


def read_settings(words: Iterable[str]) -> dict[str, Any]:
    """Parse `name=value` words. Raises CommandError."""
    settings = {}
    for word in words:
        name, equals, value = word.partition("=")
        if not equals:
            raise CommandError(f"'{word}' is not a setting: write name=value")
        is_text = value.isalpha() and value not in ("true", "false")
        settings[name] = value if is_text else json.loads(value)
    return settings


def _read_groups(text: str) -> list[list[int]]:
    return [[int(word) for word in group.split()] for group in text.split("|")]


def _write_groups(groups: list[list[int]]) -> str:
    return " | ".join(" ".join(map(str, group)) for group in groups)


# A node id has no parser here, because only _parse_argument() knows which nodes exist.
_NODE = _Kind(r"\d+", "1", None, str)
_OTHER = _NODE._replace(example="3")
_ANY = _OTHER._replace(pattern=r"\*|\d+")
_NUMBER = _Kind(r"-?\d+", "2", int, str)
_METRES = _Kind(r"-?\d+(?:\.\d+)?", "2.5", float, lambda metres: f"{metres:.1f}")
_KINDS = {
    "A": _NODE,
    "B": _OTHER,
    "A..": _NODE._replace(pattern=r"all|\d+(?: \d+)*"),
    "FROM": _ANY,
    "TO": _ANY,
    "N": _NUMBER,
    "T": _NUMBER,
    "X": _METRES,
    "Y": _METRES,
    "TIME": _Kind(r"\d+(?:\.\d{1,3})?m?s", "300ms", _read_ms, milliseconds),
    "SHARE": _Kind(
        r"(?:\d{1,2}(?:\.\d)?|100)%",
        "30%",
        lambda word: round(float(word[:-1]) / 100, 3),
        lambda share: f"{100 * share:.1f}".removesuffix(".0") + "%",
    ),
    "HEX": _Kind(r"(?:[0-9a-f]{2})+", "00ff", bytes.fromhex, bytes.hex),
    "GROUPS": _Kind(r"[\d |]+", "1 2 | 3", _read_groups, _write_groups),
    "KIND": _Kind(r"\*|[A-Z]\w+", "Ack", str, str),
    "COUNT": _Kind(r"next(?: \d+)?", "next 2", _read_count, str),
    "WHICH": _Kind("all|first|last", "all", {"all": ALL, "first": FIRST, "last": LAST}.get, str),
    "ROLE": _one_of({"remove": REMOVED, "promote": VOTER, "demote": LEARNER}),
    "LEVEL": _one_of({"by lease": LEASE, "as it is": STALE, "up to date": LINEARIZABLE}),
    "WORDS": _Kind(".+", "...", str.split, " ".join),
}


def form(*forms: str) -> Callable[[Command], Command]:
    """Mark a function as a scenario command with the syntax `forms`."""

    def mark(function: Command) -> Command:
        vars(function)["forms"] = forms
        return function

    return mark


@cache
def _pattern(form: str) -> re.Pattern[str]:
    return re.compile(_CAPITALS.sub(lambda name: f"({_KINDS[name[0]].pattern})", form))


def find(table: dict[str, Any], line: str, nodes: list[int] | None) -> tuple[Any, list]:
    """Match `line` against the forms in `table`, in order.

    Args:
        table: {form: value}.
        line: The text to parse.
        nodes: The existing node ids, or None before the cluster is created.

    Returns:
        The value of the first matching form, and a list of argument tuples, one for each node that
        `A..` names.

    Raises:
        CommandError: No form matches, or the line names an unknown node.
    """
    for form, value in table.items():
        found = _pattern(form).fullmatch(line)
        if found is not None:
            names = _CAPITALS.findall(form)
            arguments = zip(names, found.groups(), strict=True)
            choices = [_parse_argument(name, text, nodes) for name, text in arguments]
            return value, list(product(*choices))
    examples = [_CAPITALS.sub(lambda name: _KINDS[name[0]].example, form) for form in table]
    advice = "' or '".join(examples)
    raise CommandError(f"cannot parse '{line}': write '{advice}'")


def spelled(forms: tuple[str, ...], arguments: tuple) -> str:
    """Format `arguments` as a scenario line, using the form with that many arguments."""
    form = next(form for form in forms if len(_CAPITALS.findall(form)) == len(arguments))
    given = iter(arguments)
    return _CAPITALS.sub(lambda name: _KINDS[name[0]].write(next(given)), form)


def _parse_argument(name: str, text: str, nodes: list[int] | None) -> list:
    """Parse `text` as argument `name`; return one value, or one per node if it names several."""
    if read := _KINDS[name].read:
        return [read(text)]
    if not nodes:
        raise CommandError("there are no nodes yet: begin with 'nodes 5'")
    if text == "*":
        return [None]
    named = nodes if text == "all" else [int(word) for word in text.split()]
    for node_id in named:
        if node_id not in nodes:
            raise CommandError(f"there is no node '{node_id}', there are 1..{len(nodes)}")
    return named
