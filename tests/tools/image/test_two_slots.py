"""The real bootloaders of the RISC-V chips boot the table with two slots, and roll back.

Each boot is compared with that of tests.rigs.portable.ota, on which virtual boards rely.
"""

import pytest

from raftnow.firmware.flash import otadata
from raftnow.tools.image import images, partitions
from raftnow.tools.image.firmware import firmware_image
from tests.rigs.chip import bootloader
from tests.rigs.portable import ota

pytestmark = [pytest.mark.slow, pytest.mark.needs("images")]

EIGHT_MB = 0x30  # in the high half of a header's byte 3
SECOND = partitions.SECOND_SLOT.address


class Flash:
    """The flash of a board that `raftnow flash` has written, with a copy in its second slot."""

    def __init__(self, chip):
        self.kind = images.KINDS[chip]
        image = firmware_image(images.get(self.kind))
        self.data = bytearray(b"\xff" * partitions.TWO_SLOTS_FLASH_BYTES)
        self.program(self.kind.offset, image.data)
        self.program(partitions.TABLE_ADDRESS, partitions.pack(partitions.TWO_SLOTS))
        self.program(SECOND, image.application[1])
        self.data[self.kind.offset + 3] = self.data[self.kind.offset + 3] & 0x0F | EIGHT_MB
        self.ota = ota.Ota(self, partitions.TWO_SLOTS)

    def read(self, address, buffer):
        buffer[:] = self.data[address : address + len(buffer)]

    def program(self, address, data):
        self.data[address : address + len(data)] = data

    def erase(self, address):
        self.program(address, b"\xff" * 4096)

    # The methods of the partition `otadata`

    def readblocks(self, block, buffer, offset):
        self.read(partitions.OTADATA.address + 4096 * block + offset, buffer)

    def writeblocks(self, block, data, offset):
        self.program(partitions.OTADATA.address + 4096 * block + offset, data)

    def ioctl(self, operation, block):
        self.erase(partitions.OTADATA.address + 4096 * block)

    def boot(self):
        """Return the slot that the real bootloader starts. The model must do the same."""
        before = self.data[:]
        expected = self.ota.boot(), self.ota.record(0), self.ota.record(1)
        self.data = before
        slot = bootloader.boot(self.kind, self.data)
        assert (slot, self.ota.record(0), self.ota.record(1)) == expected
        return slot

    def boots_after_cuts(self):
        """Return the slots that start after a cut in the erase, and in the write, of a record."""
        slots = set()
        for cut_at in 1, 2:
            copy = self.data[:]
            with pytest.raises(bootloader.PowerCut):
                bootloader.boot(self.kind, copy, cut_at)
            slots.add(bootloader.boot(self.kind, copy))
        return slots


@pytest.mark.parametrize("chip", bootloader.CHIPS)
def test_new_firmware_stays_only_once_it_is_confirmed(chip):
    flash = Flash(chip)
    assert flash.boot() == 0

    for old, new in (0, 1), (1, 0):
        flash.ota.set_boot(new)
        assert flash.boots_after_cuts() == {old}
        assert flash.boot() == new
        assert flash.boots_after_cuts() == {old}
        assert flash.boot() == old

        flash.ota.set_boot(new)
        assert flash.boot() == new
        flash.ota.mark_valid()
        assert flash.boot() == new


@pytest.mark.parametrize("chip", bootloader.CHIPS)
def test_old_slot_starts_if_the_new_one_is_damaged_but_the_record_stays_pending(chip):
    flash = Flash(chip)
    assert flash.boot() == 0
    flash.ota.set_boot(1)
    flash.erase(SECOND + 200 * 4096)

    assert flash.boot() == 0
    assert flash.ota.record(1) == (2, ota.PENDING)


@pytest.mark.parametrize("chip", bootloader.CHIPS)
def test_way_back_leads_to_the_old_slot_once_and_without_a_trial(chip):
    flash = Flash(chip)
    assert flash.boot() == 0
    assert otadata.way_back(flash) is None

    def update():
        flash.ota.set_boot(1)
        assert flash.boot() == 1
        assert otadata.way_back(flash) is None
        flash.ota.mark_valid()

    update()
    otadata.take_way_back(flash, otadata.way_back(flash))
    assert (flash.boot(), flash.boot()) == (0, 0)
    assert otadata.is_rolled_back(flash)
    assert otadata.way_back(flash) is None

    update()
    otadata.end_way_back(flash)
    assert flash.boot() == 1
    assert otadata.way_back(flash) is None
