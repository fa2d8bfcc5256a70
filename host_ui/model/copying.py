"""Fast copying of dataclasses: a history needs many copies, and `copy.deepcopy` is too slow."""

from collections import deque
from copy import copy
from dataclasses import fields
from typing import TYPE_CHECKING, TypeVar

if TYPE_CHECKING:
    from _typeshed import DataclassInstance

Record = TypeVar("Record", bound="DataclassInstance")


def copied(record: Record) -> Record:
    """Copy a dataclass, including the containers and mutable dataclasses in it."""
    other = copy(record)
    for name in (one.name for one in fields(record)):
        value = getattr(record, name)
        if isinstance(value, dict | deque):
            value = value.copy()
            if isinstance(value, dict) and _can_change(next(iter(value.values()), None)):
                value = {key: copied(one) for key, one in value.items()}
        elif _can_change(value):
            value = copied(value)
        setattr(other, name, value)
    return other


def _can_change(value: object) -> bool:
    """Return True for an instance of a dataclass that is not frozen."""
    options = getattr(value, "__dataclass_params__", None)
    return options is not None and not options.frozen
