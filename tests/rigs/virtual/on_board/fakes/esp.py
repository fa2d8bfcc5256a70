"""Fake `esp` module, without raw access to the flash."""

import _chip

LOG_NONE, LOG_ERROR, LOG_WARNING, LOG_INFO, LOG_DEBUG, LOG_VERBOSE = range(6)


def osdebug(uart: int | None, level: int = LOG_ERROR) -> None:
    """Do nothing: a virtual board has no ESP-IDF that could log."""


def flash_size() -> int:
    return max(address + size for _, _, address, size, _ in _chip.partitions)


def _lacking(*arguments: object) -> None:
    raise NotImplementedError("this is a limit of virtual boards: a real one has that function")


flash_read = flash_write = flash_erase = flash_user_start = gpio_matrix_in = _lacking
gpio_matrix_out = _lacking
