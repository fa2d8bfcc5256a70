"""The subset of Python that boards have, and what to write instead of the rest.

The names come from subset.txt, which is generated from the official MicroPython images. They are
used to check an app before it runs (tools.app.portability), and while it runs on a simulated
node (tools.board_sim.stdlib). A name counts if any chip has it.
"""

import array
import asyncio
import codecs
import collections
import hashlib
import io
import re
from collections.abc import Collection
from functools import cache
from pathlib import Path

TABLE = Path(__file__).with_name("subset.txt")
# Each line of the table begins with one of these kinds.
MODULE = "module"
TYPE = "type"
ALIAS = "alias"
VERSION = "version"
POSITIONAL = "/"  # Follows a function that takes no keyword arguments.
# A module or class with this mark may have more names than the table lists.
UNKNOWN = "*"

BUILTINS = "builtins"
RADIO_MODULES = ("espnow", "_espnow", "aioespnow")  # Only the firmware may use these modules.
# The firmware does not use these libraries of the image, so an app may bring its own versions.
REPLACEABLE = (
    "requests",
    "urequests",
    "umqtt",
    "ntptime",
    "mip",
    "dht",
    "ds18x20",
    "onewire",
    "neopixel",
    "apa106",
)

# Maps each class of CPython to its name in the table. The most common classes come first.
HOST_TYPES: dict[type, str] = {
    **{kind: kind.__name__ for kind in (str, int, float, bytes, bytearray, memoryview, range)},
    **{kind: kind.__name__ for kind in (list, tuple, dict, set, frozenset, BaseException, OSError)},
    array.array: "array.array",
    asyncio.BaseEventLoop: "asyncio.Loop",
    asyncio.Event: "asyncio.Event",
    asyncio.Lock: "asyncio.Lock",
    asyncio.Task: "asyncio.Task",
    collections.OrderedDict: "collections.OrderedDict",
    collections.deque: "collections.deque",
    type(hashlib.sha256()): "hashlib.sha256",
    io.BytesIO: "io.BytesIO",
    io.StringIO: "io.StringIO",
    re.Match: "re.Match",
    re.Pattern: "re.Pattern",
}
# In Viper code, MicroPython's compiler knows these functions without an import.
VIPER_CASTS = ("ptr", "ptr8", "ptr16", "ptr32", "uint")
DEQUE = "collections.deque"
STRUCT_FUNCTIONS = ("calcsize", "pack", "pack_into", "unpack", "unpack_from")
_STRUCT_FORMAT = re.compile(r"[@<>!]?[\dbBhHiIlLqQefdsxPOS]*")
# The keyword arguments that some functions accept. Written by hand, because an image shows whether
# a function takes keywords, but not their names. Their other options cannot go by position either.
_KEYWORDS = {
    "print": ("sep", "end", "file"),
    "json.dump": ("separators",),
    "json.dumps": ("separators",),
    "json.load": (),
    "json.loads": (),
    "map": (),
    "zip": (),
}
# These classes take their arguments only by position, which an image does not show for a class.
_POSITIONAL_CLASSES = ("bytearray", "bytes", "int", "str")
# The values of the argument `errors` with which CPython continues after a bad byte or character.
_LENIENT = ("ignore", "replace", "backslashreplace", "surrogateescape", "xmlcharrefreplace")
_FOR_HINTS = "import it under `if TYPE_CHECKING:`, after `TYPE_CHECKING = False`"
# Boards lack these modules and names. Each value says what to write instead.
REPLACEMENTS = {
    "asyncio.Queue": "use a `collections.deque((), size)` and an `asyncio.Event`, or from an"
    " interrupt an `asyncio.ThreadSafeFlag`",
    "asyncio.Future asyncio.Condition asyncio.Semaphore": "use `asyncio.Event` or `asyncio.Lock`",
    "asyncio.TaskGroup asyncio.wait": "use `asyncio.gather`",
    "asyncio.timeout": "use `asyncio.wait_for`",
    "asyncio.ensure_future": "use `asyncio.create_task`",
    "asyncio.get_running_loop": "use `asyncio.get_event_loop`",
    "asyncio.Task.result asyncio.Task.exception asyncio.Task.add_done_callback": "await the task",
    "asyncio.Loop.time time.monotonic time.perf_counter": "use `time.ticks_ms` and `ticks_diff`",
    "time.strftime datetime": "format the fields of `cluster.localtime()` with `%`",
    "collections.defaultdict collections.Counter": "use `get` or `setdefault` of a dict",
    "collections.deque.clear": "call `popleft` until it is empty",
    "random.shuffle random.sample random.choices": "use `random.choice` or `random.randrange`",
    "math.hypot": "use `math.sqrt(x * x + y * y)`",
    "struct.Struct": "use `struct.pack` and `struct.unpack`",
    "struct.error json.JSONDecodeError UnicodeDecodeError": "catch `ValueError`",
    "re.findall re.finditer": "call `re.search` in a loop",
    "re.fullmatch": "use `re.match`, with `$` at the end of the pattern",
    "re.split": "use `re.compile(pattern).split`",
    "str.zfill": 'use `"%02d" % number`',
    "str.ljust str.rjust": 'use `"%-8s" % text` or `"%8s" % text`',
    "str.capitalize str.title": "use `text[:1].upper() + text[1:]`",
    "str.removeprefix str.removesuffix": "use a slice",
    "str.isnumeric str.isdecimal": "use `isdigit`",
    "str.isalnum": "use `isalpha` and `isdigit`",
    "int.bit_length": "use `len(bin(number)) - 2`",
    "float.is_integer": "use `number == int(number)`",
    "hashlib.sha256.hexdigest": "use `digest().hex()`",
    "format": 'use `"{:.1f}".format(value)`',
    "TimeoutError": "catch `asyncio.TimeoutError`, or `OSError` for a socket",
    "IOError ConnectionError FileNotFoundError PermissionError": "use `OSError`",
    "ModuleNotFoundError": "use `ImportError`",
    "typing collections.abc": _FOR_HINTS,
    "__future__": "remove the import, as MicroPython never evaluates type hints",
    "dataclasses": "use a plain class or `collections.namedtuple`",
    "enum": "use constants",
    "logging": "use `print`",
    "threading": "use `asyncio.create_task`",
    "traceback": "use `sys.print_exception`",
    "base64": "use `binascii.b2a_base64` and `a2b_base64`",
}


@cache
def _table() -> dict[str, dict[str, dict[str, bool]]]:
    """Parse the file TABLE, which lists what a board's MicroPython has.

    The result is {kind of line: {module or class: {name: True if it takes no keyword arguments}}}.
    """
    table = collections.defaultdict(dict)
    for line in TABLE.read_text("utf-8").splitlines():
        if not line.startswith("#"):
            kind, owner, *names = line.replace(":", "").split()
            table[kind][owner] = {name.rstrip(POSITIONAL): POSITIONAL in name for name in names}
    return table


def version() -> tuple[int, ...]:
    """Return the version of MicroPython, like (1, 27, 0)."""
    (text,) = _table()[VERSION]
    return tuple(map(int, text.split(".")))


def module_named(name: str) -> str | None:
    """Return the module that `import name` gives on a board, like "time" for "utime", or None."""
    aliases = _table()[ALIAS]
    if name in aliases:
        # The table lists exactly one name under an alias: that of the real module.
        (name,) = aliases[name]
    return name if name in _table()[MODULE] else None


def is_extensible(name: str) -> bool:
    """Return True if stock MicroPython prefers a file in /lib to its own module `name`.

    Such a built-in module has a second name, like `utime`, by which the file can import it.
    """
    return module_named("u" + name) == name and name not in ("asyncio", "requests", "sys")


def names_in(owner: str) -> dict[str, bool]:
    """Return the names in the module or class `owner`, or {} if they are unknown.

    Each name maps to True if it takes no keyword arguments.
    """
    names = _table()[MODULE].get(owner) or _table()[TYPE].get(owner, {})
    return {} if UNKNOWN in names else names


def lacks(owner: str, name: str) -> bool:
    """Return True if it is certain that the module or class `owner` has no such attribute."""
    is_known = owner in _table()[TYPE] or bool(names_in(owner))
    return is_known and name not in names_in(owner) and not name.startswith("__")


def raises_attribute_error(module: str, name: str) -> bool:
    """Return True if `from module import name` raises AttributeError on a board, not ImportError.

    The error comes from the module's `__getattr__`. Unlike CPython, MicroPython passes it on as is.
    """
    return lacks(module, name) and "__getattr__" in names_in(module)


def is_lazy(name: str) -> bool:
    """Return True if the module `name` gets names from `__getattr__`, which `import *` ignores."""
    # `urequests` has nothing but a `__getattr__`, which forwards to `requests`.
    return name == "urequests" or "__getattr__" in names_in(module_named(name) or "")


@cache
def methods_of_boards() -> dict[str, set[str]]:
    """Return {name: the classes and modules that have it on a board}."""
    owners = collections.defaultdict(set)
    for owner, names in [*_table()[TYPE].items(), *_table()[MODULE].items()]:
        for name in names:
            owners[name].add(owner)
    return dict(owners)


@cache
def methods_of_hosts_only() -> dict[str, list[str]]:
    """Return {method name: the HOST_TYPES that have the method in CPython, but not on a board}."""
    owners = collections.defaultdict(list)
    for kind, owner in HOST_TYPES.items():
        for name in dir(kind):
            if not name.startswith("_") and lacks(owner, name):
                owners[name].append(owner)
    return dict(owners)


def path_of(owner: str, name: str) -> str:
    """Return a name as a program spells it, like "time.sleep" or "print"."""
    return name if owner == BUILTINS else f"{owner}.{name}"


def replacement(path: str) -> str | None:
    """Return what to write instead of the module or name `path`, if there is a usual way."""
    for paths, advice in REPLACEMENTS.items():
        if path in paths.split():
            return advice
    return None


def why_missing(owner: str, name: str) -> str:
    """Return an error message saying that `owner` lacks `name`, plus any known workaround."""
    path = path_of(owner, name)
    return _with_advice(f"MicroPython has no `{path}`", replacement(path))


def _with_advice(problem: str, advice: str | None) -> str:
    return f"{problem}: {advice}" if advice else problem


def why_rejected(owner: str, name: str, count: int | None, keywords: Collection[str]) -> str | None:
    """Return why a board rejects a call of a function or class, or None if nothing is known.

    Args:
        owner: Its module or class.
        name: Its name.
        count: The number of positional arguments, or None if that is unknown.
        keywords: The names of the other arguments.
    """
    path = path_of(owner, name)
    # A board's `deque` takes two or three positional arguments: items, size and optional flags.
    if path == DEQUE and (keywords or count not in (None, 2, 3)):
        return "MicroPython's `deque` needs its items and its size, by position: `deque((), 20)`"

    takes_no_keywords = names_in(owner).get(name) or path in _POSITIONAL_CLASSES
    if path in _KEYWORDS:
        allowed = _KEYWORDS[path]
        advice = "remove it"
    elif takes_no_keywords:
        allowed = ()
        advice = "pass its arguments by position"
    else:
        return None  # Nothing is known about this function's keywords.

    for keyword in keywords:
        if keyword == "signed" and owner == "int":
            return f"MicroPython's `{path}` has no `signed`: use `struct.pack` or `unpack`"
        if keyword not in allowed:
            return f"MicroPython's `{path}` does not take `{keyword}=`: {advice}"
    return None


def why_bad_struct_format(layout: str) -> str | None:
    """Return why a board rejects this format of `struct`, or None if it does not."""
    # After the valid beginning is removed, the rest starts with the first unsupported character.
    rest = _STRUCT_FORMAT.sub("", layout, count=1)
    if not rest:
        return None
    advice = {"?": "use `B`", "c": "use `s`", "=": "use `<`", " ": "remove it"}.get(rest[0])
    return _with_advice(f"MicroPython's `struct` has no format {rest[0]!r}", advice)


def why_codec_differs(encoding: object = None, errors: object = None) -> str | None:
    """Return why a board encodes or decodes differently with these arguments, or None."""
    if errors in _LENIENT:
        return (
            f"{errors!r} has no effect in MicroPython, whose `decode` raises `UnicodeError` at a"
            " bad byte: catch that, or filter the bytes first"
        )
    try:
        codec = codecs.lookup(encoding).name if isinstance(encoding, str) else None
    except LookupError, ValueError:
        return None  # The call is probably that of another `encode` or `decode`.
    if codec in (None, "utf-8", "ascii"):
        return None
    return f"MicroPython ignores {encoding!r}, and always uses UTF-8: convert with `chr` or `ord`"
