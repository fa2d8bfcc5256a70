"""Stands in for the module of tools.image.bluetooth. board.py provides the memory itself."""


def is_released() -> bool:
    return True
