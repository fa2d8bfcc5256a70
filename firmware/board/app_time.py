"""The module `time` as an app and its libraries see it. The node runs while they sleep.

firmware.board.board_runner replaces `sleep_ms`. The built-in module itself is read-only.
"""

from time import *  # type: ignore[some names are replaced below]  # noqa: F403
from time import gmtime as _gmtime

from raftnow.firmware.services.time_of_day import check_board_time

TYPE_CHECKING = False
if TYPE_CHECKING:

    def sleep_ms(ms: int, call: str = "time.sleep") -> None:
        """The signature of the replacement."""


def sleep(seconds: float) -> None:
    """Sleep for `seconds`, with the resolution of MicroPython's own function on an ESP32."""
    sleep_ms(int(1000 * seconds))


def gmtime(*seconds: int) -> tuple[int, ...]:
    """Like MicroPython's gmtime, but reject Unix times. They would give a date 30 years off."""
    check_board_time(*seconds)
    return _gmtime(*seconds)


localtime = gmtime
