"""The button that asks for safe mode. This module is needed only at boot, and then unloaded."""

import json
import os

import machine

_CONFIG = "raftnow-config.json"
# The setting for the button's GPIO. -1 means that there is no button.
_BUTTON = "button"
# The BOOT button's GPIO (active low) by chip name. Other chips use GPIO 0.
_BUTTONS = (("C2", 9), ("C3", 9), ("C6", 9), ("C5", 28))


def button() -> int:
    """Return the BOOT button's GPIO from the config or the chip's default; -1 means none."""
    try:
        with open(_CONFIG) as file:
            pin = json.load(file)[_BUTTON]
        if isinstance(pin, int):
            return pin
    except Exception:
        pass  # The config is missing or damaged, or has no button setting.
    return default_button(os.uname().machine)


def default_button(name: str) -> int:
    """Return the BOOT button's GPIO on a board whose os.uname().machine is `name`."""
    # For example, "ESP32C3 module with ESP32-C3" gives "C3".
    model = name.upper().replace("-", "").split("ESP32")[-1]
    for prefix, pin in _BUTTONS:
        if model.startswith(prefix):
            return pin
    return 0


def is_held() -> bool:
    """Return True if the board has that button, and it is pressed."""
    pin = button()
    if pin < 0:
        return False
    try:
        return machine.Pin(pin, machine.Pin.IN, machine.Pin.PULL_UP).value() == 0
    except ValueError as error:
        print("raftnow: no button at GPIO %d: %s" % (pin, error))
        return False
