"""The module `time` as an app and its libraries see it. The node runs while they sleep.

firmware.board.board_runner replaces `sleep_ms`. The built-in module itself is read-only.
"""

from time import *  # noqa: F403
from time import sleep_ms


def sleep(seconds: float) -> None:  # type: ignore[replaces the imported function]
    """Sleep for `seconds`, with the resolution of MicroPython's own function on an ESP32."""
    sleep_ms(int(1000 * seconds))
