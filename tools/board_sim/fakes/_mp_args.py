"""Convert arguments as MicroPython's C functions do, and with their errors.

The names are those of py/obj.c: `get_int` is `mp_obj_get_int`.

A parameter like `id_` has its underscore because a board takes it by position only.
"""

TYPE_CHECKING = False  # MicroPython has no module `typing`
if TYPE_CHECKING:
    from collections.abc import Callable, Sequence
    from typing import Any, ParamSpec, TypeVar

    _Arguments = ParamSpec("_Arguments")
    _T = TypeVar("_T")

# MP_OBJ_NULL: the default of an argument for which None is a value like any other.
OMITTED: Any = object()

_INT_MAX = (1 << 31) - 1


def get_int(value: object) -> int:
    if not isinstance(value, int):
        raise TypeError("can't convert %s to int" % type(value).__name__)
    if abs(value) > _INT_MAX:
        raise OverflowError("overflow converting long int to machine word")
    return value


def check_ints(*values: object) -> None:
    """Check the arguments that a C function declares as MP_ARG_INT."""
    for value in values:
        get_int(value)


def get_float(value: object) -> float:
    if not isinstance(value, (int, float)):
        raise TypeError("can't convert %s to float" % type(value).__name__)
    return value


def get_str(value: object) -> str:
    if not isinstance(value, str):
        raise TypeError("can't convert '%s' object to str implicitly" % type(value).__name__)
    return value


def get_array(value: Sequence[_T]) -> Sequence[_T]:
    if not isinstance(value, (tuple, list)):
        raise TypeError("object '%s' isn't a tuple or list" % type(value).__name__)
    return value


def get_buffer(value: bytes | bytearray | str) -> bytes:
    """Return the bytes of a buffer. In MicroPython, a string is a buffer too."""
    return value.encode() if isinstance(value, str) else bytes(memoryview(value))


def get_writable_buffer(value: bytearray) -> memoryview:
    if isinstance(value, (bytes, str)):
        raise TypeError("object with buffer protocol required")
    return memoryview(value)


def no_keywords(function: Callable[_Arguments, _T]) -> Callable[_Arguments, _T]:
    """Make all arguments positional-only. MicroPython's compiler lacks the `/` for that."""

    def call(*args: _Arguments.args, **keywords: _Arguments.kwargs) -> _T:
        if keywords:
            raise TypeError("function doesn't take keyword arguments")
        return function(*args, **keywords)

    return call
