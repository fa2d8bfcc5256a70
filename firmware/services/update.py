"""A node's side of a firmware update by radio. client/operations/slots.py is the host's.

The node keeps no record of a transfer. The host compares the hashes of sectors, and asks for
whatever is still wrong. New firmware starts on trial: until the host confirms it, every restart
returns to the old one. Afterwards, repeated crashes do, until the next update changes its slot.
"""

from hashlib import sha256
from struct import pack, unpack_from

from raftnow.firmware import versions
from raftnow.firmware.node import admin
from raftnow.firmware.node import update_requests as requests
from raftnow.firmware.node.replica import IDLE_MS
from raftnow.firmware.node.update_requests import DONE, NO_HEAP, ON_TRIAL, SECTOR, TRIAL_MS
from raftnow.raft.wire.message import const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.firmware.interfaces import Slot, Slots
    from raftnow.firmware.node.replica import Replica

_PIECE_BYTES = const(512)  # A node with a large app may have no larger block of heap.
_ERASE_BLOCK = const(6)  # an operation of a partition's `ioctl`
_ANSWER_MS = const(100)  # time to send the answer before a restart
_HOST_GONE_MS = const(30_000)  # long enough for the host to build an image
_REASON_MAX = const(100)


class Updater:
    """A Service that answers the requests while they keep coming, and ends an unconfirmed trial.

    Then it removes itself, and leaves the next request to the function that has loaded it.
    """

    due_ms = 0
    wakes_on = 0

    def __init__(self, replica: Replica, slots: Slots) -> None:
        self._replica = replica
        self._slots = slots
        self._on_poll = replica.status_encoders[admin.FIRMWARE]
        self._start_ms = 0  # When to start the idle slot, or 0 if that was not requested.
        replica.add(self)
        replica.on_poll(admin.FIRMWARE, self.answer)
        if slots.state == ON_TRIAL:
            replica.updating_until_ms = replica.now_ms() + TRIAL_MS

    def tick(self, now_ms: int) -> int:
        replica = self._replica
        due_ms = self._start_ms or replica.updating_until_ms
        if now_ms < due_ms:
            return due_ms
        if self._start_ms:
            self._slots.start_idle()
        elif self._slots.state == ON_TRIAL:
            self._slots.give_up()
        else:
            replica.on_poll(admin.FIRMWARE, self._on_poll)
            replica.remove(self)
        return now_ms + IDLE_MS

    def answer(self, request: bytes) -> bytes:
        """Execute a request of firmware.node.update_requests, and return its answer."""
        try:
            if not request:
                return DONE + self._report()
            operation, number = unpack_from(requests.REQUEST, request)
            result = self._execute(operation, number, request[requests.REQUEST_BYTES :])
        except MemoryError:
            return requests.REFUSED + NO_HEAP
        except Exception as error:  # No request may crash the node, which would be asked again.
            return requests.REFUSED + str(error).encode()[:_REASON_MAX]
        if self._slots.state != ON_TRIAL:
            self._replica.updating_until_ms = self._replica.now_ms() + _HOST_GONE_MS
            self._replica.schedule(self, self._start_ms or self._replica.updating_until_ms)
        return DONE + (result or b"")

    def _report(self) -> bytes:
        slots = self._slots
        chip = bytearray(2)
        slots.running.readblocks(0, chip, 12)  # from the image's header
        head = pack(
            requests.REPORT,
            slots.start_files_version,
            versions.CONFIG,
            versions.STORED_FORMATS,
            1 if slots.idle is None else 2,
            slots.running_number,
            slots.state,
            slots.flash_mb,
            chip[0] | chip[1] << 8,
            slots.firmware,
        )
        return head + slots.machine.encode()

    def _execute(self, operation: int, number: int, data: bytes) -> bytes | None:
        slots = self._slots
        running = slots.running
        idle = slots.idle
        if idle is None:
            raise ValueError("it has one slot")
        if operation == requests.READ_APP:
            return slots.read_app(number, requests.APP_PIECE_BYTES)
        if operation in (requests.HASH_RUNNING, requests.HASH_IDLE):
            slot = idle if operation == requests.HASH_IDLE else running
            return b"".join([_hash(slot, number + offset) for offset in range(data[0])])

        # If the selected slot is damaged, the bootloader starts the other. A confirmation would
        # then mark the damaged one as valid, and a failed trial would return to it.
        if not slots.is_selected:
            raise ValueError("the slot that it should run is damaged")
        if operation == requests.CONFIRM:
            _check(running, number, data)
            slots.confirm()
        elif operation == requests.START:
            # After the restart, a repeated request has an old epoch.
            if unpack_from("<I", data)[0] == self._replica.raft.epoch and not self._start_ms:
                self._check_writable()
                _check(idle, number, data[4:])
                self._start_ms = self._replica.now_ms() + _ANSWER_MS
        elif requests.ERASE <= operation <= requests.WRITE:
            sector = number // SECTOR if operation == requests.WRITE else number
            if sector != requests.SPARE_SECTOR:
                self._check_writable()
                slots.end_way_back()
            _write(running, idle, operation, number, data)
        else:
            raise ValueError("it does not know this request")
        return None

    def _check_writable(self) -> None:
        # During a trial, the idle slot holds the firmware to return to.
        if self._start_ms or self._slots.state == ON_TRIAL:
            raise ValueError(requests.TRYING)


def _write(running: Slot, idle: Slot, operation: int, number: int, data: bytes) -> None:
    if operation == requests.WRITE:
        idle.writeblocks(number // SECTOR, data, number % SECTOR)
    elif operation == requests.ERASE:
        idle.ioctl(_ERASE_BLOCK, number)
    else:
        (source,) = unpack_from("<H", data)
        piece = bytearray(_PIECE_BYTES)
        for offset in range(0, SECTOR, _PIECE_BYTES):
            running.readblocks(source, piece, offset)
            idle.writeblocks(number, piece, offset)


def _check(slot: Slot, sector: int, expected: bytes) -> None:
    """Raise ValueError unless `slot` has the host's image, whose last sector has its SHA-256."""
    if _hash(slot, sector) != expected:
        raise ValueError(requests.OTHER_IMAGE)


def _hash(slot: Slot, sector: int) -> bytes:
    digest = sha256()
    piece = bytearray(_PIECE_BYTES)
    for offset in range(0, SECTOR, _PIECE_BYTES):
        slot.readblocks(sector, piece, offset)
        digest.update(piece)
    return digest.digest()[: requests.HASH_BYTES]
