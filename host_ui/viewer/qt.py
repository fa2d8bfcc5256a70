"""Narrows the types that PyQt declares too widely."""

from typing import TypeVar

from PyQt6.QtWidgets import QApplication

T = TypeVar("T")


def not_null(pointer: T | None) -> T:
    """Return `pointer`, the result of a Qt function that cannot be null here.

    PyQt declares every C++ pointer as optional, even a table's header or a widget's style.
    """
    assert pointer is not None
    return pointer


def application() -> QApplication:
    """Return the application, which exists before any widget does."""
    app = QApplication.instance()
    assert isinstance(app, QApplication)
    return app
