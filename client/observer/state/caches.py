"""Bounds the dicts in which the model stores past observations."""

from itertools import islice
from typing import TypeVar

_Key = TypeVar("_Key")
_Value = TypeVar("_Value")


def trim(cache: dict[_Key, _Value], size: int) -> None:
    """Forget the oldest items of `cache`, so that at most `size` remain."""
    for key in list(islice(cache, max(0, len(cache) - size))):
        del cache[key]
