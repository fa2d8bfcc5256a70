"""The 40 KB that a plain ESP32 reserves for Bluetooth. A node takes them unless its app needs them.

Only a restart gives them back. So each boot decides by the app that it will run, and a node
restarts if it switches to an app that needs the other choice. Boards unload this module after use.
"""

import os
import sys
import time
from struct import unpack_from

import machine

from raftnow.firmware.apps import app_files
from raftnow.firmware.apps.trial_and_rollback import BLUETOOTH_KEPT, BLUETOOTH_RELEASED
from raftnow.firmware.board import supervisor
from raftnow.firmware.flash import nvs
from raftnow.firmware.services.time_of_day import BOARD_EPOCH_S, FIRST_S, SETTING, TimeOfDay
from raftnow.raft.wire.message import const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    from raftnow.firmware.board.loop import MainLoop
    from raftnow.firmware.interfaces import Files, Integers

try:
    # tools.image.bluetooth freezes this module into the images that can release the memory.
    import _bluetooth_memory as _chip  # type: ignore[made with the image]

    del sys.modules["_bluetooth_memory"]
except ImportError:
    _chip = None

# The file with what the restart would lose. RTC memory is not used, because it belongs to the app.
#
#     reset cause u8 | wake reason u8 | size of the setting u8 | the time's setting | rollback error
_HANDOVER = "raftnow-handover"
_SETTING_AT = const(3)


def state() -> int:
    """Return BLUETOOTH_KEPT or BLUETOOTH_RELEASED, or 0 if this image has no such choice."""
    if _chip is None:
        return 0
    return BLUETOOTH_RELEASED if _chip.is_released() else BLUETOOTH_KEPT


def release_unless_needed(files: Files, numbers: Integers) -> None:
    """Add the memory to ESP-IDF's heap, unless the app needs it."""
    if state() == BLUETOOTH_KEPT and not _is_needed(files, numbers):
        assert _chip is not None
        _chip.release()
    supervisor.has_bluetooth_memory = state() == BLUETOOTH_RELEASED


def _is_needed(files: Files, numbers: Integers) -> bool:
    """Return True unless the app that a boot would run has the host's mark, or there is none."""
    number = numbers.get(nvs.APP)
    try:
        if not (number and files.size(app_files.PREFIX + str(number))):
            number = 0
            names = os.listdir("/")
            if "app.py" in names or app_files.FLASHED not in names:
                return "app.py" in names
        app = app_files.load(files, number)
        try:
            return not app.read(0).startswith(app_files.NO_BLUETOOTH)
        finally:
            app.close()
    except app_files.READ_ERRORS:
        return True


def restart_if_needed(node: MainLoop, is_boot: bool, restart: Callable[[str], object]) -> None:
    """Call `restart` if a boot would choose differently now. No app may be running.

    At a boot, only memory that a soft reset has left released is a reason. So a release that fails
    cannot cause a loop.
    """
    apps = node.apps
    is_released = supervisor.has_bluetooth_memory
    while is_released == _is_needed(apps.files, apps.numbers) and (is_released or not is_boot):
        if node.driver.replica.jobs:
            node.step()  # A job may be logging the last app's error.
            continue
        why = "the app %s Bluetooth's memory" % ("needs" if is_released else "gets")
        print("raftnow: restarts, because", why)
        try:
            supervisor.get_crashes().forget()  # Those of the last app do not count for this one.
            _hand_over(node)
        finally:
            restart(why)


def _hand_over(node: MainLoop) -> None:
    """Save what `take_over` restores. The real-time clock runs on, and so carries the time."""
    time_of_day = node.driver.replica.find(TimeOfDay)
    assert time_of_day is not None
    if (unix_ms := time_of_day.unix_ms()) is not None:
        supervisor.clock.set_rtc(unix_ms - 1000 * BOARD_EPOCH_S)  # The app may have changed it.
    head = bytes((machine.reset_cause(), machine.wake_reason(), len(time_of_day.setting)))
    with node.apps.files.open(_HANDOVER, "wb") as file:
        file.write(head + time_of_day.setting + node.apps.rollback_error)


def take_over(node: MainLoop) -> bytes:
    """If this boot is such a restart, restore what the node knew before it.

    Returns:
        The reset cause and the wake reason from before the restart, or else b"".
    """
    files = node.apps.files
    if not files.size(_HANDOVER):
        return b""
    try:
        with files.open(_HANDOVER, "rb") as file:
            data = file.read()
        files.remove(_HANDOVER)
    except OSError:
        return b""
    if machine.reset_cause() != machine.DEEPSLEEP_RESET:
        return b""  # The power has failed meanwhile, and has stopped the real-time clock.

    error_at = _SETTING_AT + data[_SETTING_AT - 1]
    node.apps.rollback_error = data[error_at:]
    if setting := data[_SETTING_AT:error_at]:
        replica = node.driver.replica
        time_of_day = replica.find(TimeOfDay)
        assert time_of_day is not None
        set_at_s = FIRST_S - BOARD_EPOCH_S + unpack_from(SETTING, setting)[2]
        age_ms = time.time_ns() // 1_000_000 - 1000 * set_at_s
        time_of_day.adopt(setting, replica.now_ms() - age_ms)
    return data[:2]
