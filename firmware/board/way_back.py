"""The return to the firmware from before an update by radio. Only a failing boot loads this."""

import machine
from esp32 import Partition

from raftnow.firmware.flash.otadata import take_way_back, way_back

TYPE_CHECKING = False
if TYPE_CHECKING:
    from collections.abc import Callable

    from raftnow.firmware.board.crashes import Crashes


def go_back(why: str, crashes: Crashes, log: Callable[[str], object]) -> None:
    """Restart with the firmware that ran before the last update. Return if there is no way back.

    Call this only at boot, when nothing else is left but to stop, for the reason `why`.
    """
    for otadata in Partition.find(Partition.TYPE_DATA, label="otadata"):
        sector = way_back(otadata)
        if sector is None:
            return
        try:
            why += ": back to the firmware from before the update"
            print("raftnow:", why)
            log(why)
            crashes.forget()
            crashes.record_clean_stop()
            from raftnow.firmware.apps.settings_files import undo_give_up

            undo_give_up(crashes)
        finally:  # This firmware is faulty, so any of that may fail.
            take_way_back(otadata, sector)
            machine.reset()
