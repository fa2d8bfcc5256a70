"""The firmware slots of a deployment's boards, and the releases that go into them by radio."""

import hashlib
from collections import defaultdict
from random import Random
from typing import TYPE_CHECKING, cast

from raftnow.firmware import versions
from raftnow.firmware.apps.settings_files import undo_give_up
from raftnow.firmware.flash import otadata
from raftnow.firmware.node import update_requests as requests
from raftnow.firmware.node.update_requests import ON_TRIAL, ROLLED_BACK, SECTOR, SETTLED
from raftnow.raft.interfaces import Buffer
from raftnow.tools import build
from tests.rigs.portable.nor import NorFlash
from tests.rigs.portable.ota import PENDING, Ota

if TYPE_CHECKING:
    from tests.rigs.fuzz.deployment.deployment import DeploymentNode

MACHINE = "simulated"
GOOD = "good"
# No trial may confirm these faults.
CRASHES = "crashes at boot"
DEAF = "is deaf"
MISWRITES = "writes wrong bytes"
IN_REQUEST = {
    operation: f"crashes in request {operation}"
    for operation in range(requests.READ_APP, requests.START)
}
OBVIOUS = CRASHES, DEAF, MISWRITES, *IN_REQUEST.values()
# These may pass their trial. The last ones strike only after it.
LATE = {"crashes within 12 s": 12, "crashes within 80 s": 80}
AS_LEADER = "crashes as the leader"
AT_WRITE = "crashes at a write"  # that gives the key FUSE the release's number
IN_LATER_REQUEST = {
    operation: f"crashes in a later request {operation}"
    for operation in range(requests.READ_APP, requests.START + 1)
    if operation != requests.CONFIRM
}
FUSE = "fuse"

_FAULT_AT = 32
_ERASED = b"\xff" * SECTOR


def draw_fault(random: Random) -> str:
    """Return the fault of a release, which is often GOOD."""
    obvious = random.choice((CRASHES, DEAF, MISWRITES, random.choice([*IN_REQUEST.values()])))
    in_request = random.choice([*IN_LATER_REQUEST.values()])
    hidden = random.choice((random.choice([*LATE]), AS_LEADER, AT_WRITE, in_request))
    return random.choice((GOOD, GOOD, obvious, hidden, hidden))


def release(number: int, fault: str = GOOD) -> bytes:
    """Return an image for an ESP32. One sector is the same in all, and one moves."""
    shared = Random(0).randbytes(SECTOR)
    own = Random(number).randbytes(SECTOR)
    first = (number.to_bytes(_FAULT_AT) + fault.encode()).ljust(SECTOR, b"\0")
    data = first + (shared + own if number % 2 else own + shared) + own[:1000]
    return data + hashlib.sha256(data).digest()


_IMAGE_BYTES = len(release(0))


class Partition:
    """A partition of NOR flash, with the methods of `esp32.Partition` and of a NorFlash.

    Attributes:
        is_touched: Is set by each change, except of the spare sector.
        spoils_writes: Whether it is given wrong bytes.
    """

    is_touched = False
    spoils_writes = False

    def __init__(self, image: bytes = b"") -> None:
        self._sectors: dict[int, bytearray] = defaultdict(lambda: bytearray(_ERASED))
        self.program(0, image)
        self.is_touched = False

    @property
    def image(self) -> bytes:
        """Its image, or b"" if that is damaged."""
        data = b"".join(self._sectors[n] for n in range(_IMAGE_BYTES // SECTOR + 1))[:_IMAGE_BYTES]
        return data if hashlib.sha256(data[:-32]).digest() == data[-32:] else b""

    @property
    def number(self) -> int:
        """The number of its release."""
        return int.from_bytes(self._sectors[0][:_FAULT_AT])

    @property
    def fault(self) -> str:
        return self._sectors[0][_FAULT_AT:].rstrip(b"\0").decode()

    def read(self, address: int, buffer: bytearray) -> None:
        buffer[:] = self._sectors[address // SECTOR][address % SECTOR :][: len(buffer)]

    def program(self, address: int, data: Buffer) -> None:
        self.is_touched |= address // SECTOR != requests.SPARE_SECTOR
        for at, byte in enumerate(bytes(data), address):
            self._sectors[at // SECTOR][at % SECTOR] &= byte >> 1 if self.spoils_writes else byte

    def erase(self, address: int) -> None:
        self.is_touched |= address // SECTOR != requests.SPARE_SECTOR
        self._sectors[address // SECTOR][:] = _ERASED

    def readblocks(self, block: int, buffer: bytearray, offset: int) -> None:
        self.read(block * SECTOR + offset, buffer)

    def writeblocks(self, block: int, buffer: Buffer, offset: int) -> None:
        self.program(block * SECTOR + offset, buffer)

    def ioctl(self, operation: int, block: int) -> None:
        self.erase(block * SECTOR)


class _Bootloader(Ota):
    """ESP-IDF's choice between `slots`, whose records are in the partition `records`."""

    def __init__(self, records: Partition, slots: tuple[Partition, Partition]) -> None:
        table = [(0, 0, 0, 0, label) for label in ("otadata", "ota_0", "ota_1")]
        super().__init__(cast(NorFlash, records), table)
        self._images = slots

    def image_size(self, slot: int) -> int:
        return len(self._images[slot].image)


class SimulatedSlots:
    """The firmware.interfaces.Slots of a board, which checks the invariant "way back".

    No obviously faulty firmware is confirmed, and no damaged image starts. Instead of entering safe
    mode, faulty firmware returns once to the confirmed firmware before it, if that is untouched.

    Attributes:
        confirmations: How many trials were confirmed.
        has_gone_back: Whether that has happened since the last confirmation.
    """

    start_files_version = versions.START_FILES
    flash_mb = 8
    machine = MACHINE
    is_selected = True
    confirmations = 0
    node: DeploymentNode

    def __init__(self) -> None:
        self.firmware = build.firmware_digest().encode()
        self.flash(release(0))

    def flash(self, image: bytes) -> None:
        """Write `image` by USB."""
        self.running_number = 0
        self.state = SETTLED
        self.has_gone_back = False
        self._slots = Partition(image), Partition()
        self._otadata = Partition()
        self._bootloader = _Bootloader(self._otadata, self._slots)
        self._may_go_back = False

    @property
    def running(self) -> Partition:
        return self._slots[self.running_number]

    @property
    def idle(self) -> Partition:
        return self._slots[1 - self.running_number]

    @property
    def has_way_back(self) -> bool:
        """The truth, which `otadata` must reflect."""
        return self._may_go_back and not self.idle.is_touched

    def boot(self) -> None:
        """Choose the slot, as the bootloader and boot.py do."""
        number = self._bootloader.boot()
        self._check(number == self._bootloader.selected(), "has selected a damaged image")
        self.running_number = number or 0
        self.state = ROLLED_BACK if otadata.is_rolled_back(self._otadata) else SETTLED
        if any(self._bootloader.record(record)[1] == PENDING for record in (0, 1)):
            self.state = ON_TRIAL
        is_open = otadata.way_back(self._otadata) is not None
        self._check(not is_open or self.has_way_back, "could go back to a touched or faulty slot")
        self.running.spoils_writes = False
        self.idle.spoils_writes = self.running.fault == MISWRITES

    def _check(self, condition: bool, what: str) -> None:
        if not condition:  # If it were raised here, the firmware would catch it.
            world = self.node.world
            world.after(0, world.checks.fail, "way back", f"node {self.node.id} {what}")

    def crashes_in(self, operation: int) -> bool:
        """Return whether the running firmware crashes in a request for `operation`."""
        if self.state != ON_TRIAL and self.running.fault == IN_LATER_REQUEST.get(operation):
            return True
        return self.running.fault == IN_REQUEST.get(operation)

    def go_back(self) -> bool:
        """Do as firmware.board.way_back.go_back does. Return False if there is no way back."""
        sector = otadata.way_back(self._otadata)
        if sector is None:
            self._check(not self.has_way_back, "enters safe mode, although it has a way back")
            return False
        self._check(self.has_way_back, "goes back to a touched or faulty slot")
        self._check(self.running.fault != GOOD, "gives up good firmware")
        undo_give_up(self.node.crashes)
        otadata.take_way_back(self._otadata, sector)
        self._may_go_back = False
        self.has_gone_back = True
        return True

    def read_app(self, offset: int, size: int) -> bytes:
        return b""

    def end_way_back(self) -> None:
        otadata.end_way_back(self._otadata)

    def start_idle(self) -> None:
        self._bootloader.set_boot(1 - self.running_number)
        self._may_go_back = False
        self.node.crashes.forget()
        self.node.world.after(0, self._reset, "for an update")

    def confirm(self) -> None:
        self._check(self.running.fault not in OBVIOUS, "has faulty firmware confirmed")
        if self.state == ON_TRIAL:
            self._bootloader.mark_valid()
            self.state = SETTLED
            self.confirmations += 1
            self.idle.is_touched = False
            self._may_go_back = True
            self.has_gone_back = False

    def give_up(self) -> None:
        self.node.world.after(0, self._reset, "nobody has confirmed the new firmware")

    def _reset(self, why: str) -> None:
        if self.node.alive:
            self.node.reset(why)
