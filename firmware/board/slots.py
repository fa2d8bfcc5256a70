"""The board's application partitions. firmware.flash.otadata explains the choice between them."""

import os
from errno import ENOENT

from esp32 import Partition

from raftnow.firmware import unload, versions
from raftnow.firmware.apps.app_files import FLASHED
from raftnow.firmware.board import supervisor
from raftnow.firmware.flash import nvs
from raftnow.firmware.node.admin import REQUESTED
from raftnow.firmware.node.update_requests import ON_TRIAL, ROLLED_BACK, SETTLED
from raftnow.raft.wire.message import const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

_OTA_1 = const(0x11)  # the subtype of the second slot


def _partition(which: int) -> Any:
    return Partition(which)  # type: ignore[unknown to the stubs]


class BoardSlots:
    """The firmware.interfaces.Slots of this board."""

    firmware = versions.DIGEST

    def __init__(self) -> None:
        self.running = _partition(Partition.RUNNING)
        self.running_number = int(self.running.info()[1] == _OTA_1)
        self.idle = None
        self.is_selected = True
        self.state = SETTLED
        self.start_files_version = supervisor.start_files_version
        self.machine = os.uname().machine
        # MicroPython's file system reaches to the end of the flash, but at most to 16 MB.
        places = [each.info() for each in Partition.find(Partition.TYPE_DATA)]
        self.flash_mb = max([place[2] + place[3] for place in places]) >> 20

        for otadata in Partition.find(Partition.TYPE_DATA, label="otadata"):
            # At the top, this import would keep that module on the heap for as long as this one.
            from raftnow.firmware.flash.otadata import is_rolled_back

            unload("flash.otadata")
            self._otadata = otadata
            self.idle = self.running.get_next_update()
            self.is_selected = _partition(Partition.BOOT).info() == self.running.info()
            if is_rolled_back(otadata):
                self.state = ROLLED_BACK
        if supervisor.is_on_trial:
            self.state = ON_TRIAL

    def read_app(self, offset: int, size: int) -> bytes:
        try:
            with open("/" + FLASHED, "rb") as file:
                file.seek(offset)
                return file.read(size)
        except OSError as error:
            if error.errno != ENOENT:
                raise
            return b""

    def end_way_back(self) -> None:
        if self._otadata is not None:
            from raftnow.firmware.flash.otadata import end_way_back

            unload("flash.otadata")
            end_way_back(self._otadata)
            self._otadata = None  # The next sectors need not look again.

    def start_idle(self) -> None:
        # The next boot calls `switch`. Now its check of the image would block a lock's holder. And
        # an app that is slow to stop makes this restart a deep sleep, which switches no slot.
        supervisor.get_crashes().set(nvs.SWITCH_SLOT, 1)
        supervisor.restart(REQUESTED)

    def confirm(self) -> None:
        if supervisor.is_on_trial:
            Partition.mark_app_valid_cancel_rollback()
            supervisor.is_on_trial = False
            self.state = SETTLED

    def give_up(self) -> None:
        supervisor.restart("nobody has confirmed the new firmware")


def switch() -> None:
    """Restart from the idle slot, on trial. Call this at boot, if nvs.SWITCH_SLOT is set."""
    crashes = supervisor.get_crashes()
    if not crashes.set(nvs.SWITCH_SLOT, 0):
        return  # Every boot would begin another trial.
    # Both slots share this count. Three failed trials must not put the old one into safe mode.
    crashes.forget()
    try:
        _partition(Partition.RUNNING).get_next_update().set_boot()
    except OSError as error:
        supervisor.log("the new firmware is damaged, or does not suit this chip: %r" % error)
        return
    supervisor.restart(REQUESTED)
