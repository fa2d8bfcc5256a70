"""Answers the requests of PCs: polls for the board's state, orders, and faults to inject."""

from raftnow.firmware import admin
from raftnow.firmware.health import counts
from raftnow.firmware.radio.neighbours import Neighbours
from raftnow.raft import membership
from raftnow.raft import message as codes
from raftnow.raft.core import Busy, NotLeader
from raftnow.raft.wire import FREE_IN_STATUS

_CHANGES = {
    admin.ORDER_REMOVE: codes.REMOVED,
    admin.ORDER_PROMOTE: codes.VOTER,
    admin.ORDER_DEMOTE: codes.LEARNER,
}
_ORDERS = range(admin.ORDER_REMOVE, admin.ORDER_SERVES + 1)  # to the leader


class Requests:
    """The requests to the board of `driver`, a firmware.driver.Driver."""

    def __init__(self, driver):
        self._driver = driver
        self.neighbours = None  # None until somebody asks
        self._accepted = None  # the PC whose order was accepted last, and that order's number

    def listen(self):
        """Start to count how well other boards are heard; returns the Neighbours."""
        if self.neighbours is None:
            self.neighbours = Neighbours()
        return self.neighbours

    def announce(self, part):
        """Send a STATUS with `part` to everybody, without a POLL."""
        self._send_status(codes.EVERYONE, 0, part, 0, self._driver.now_ms())
        self._driver.touched = True

    def on_order(self, message):
        """Handle an ORDER or a FAULT. ACCEPTED means that the change has begun. If that answer gets
        lost, the PC asks again: the change does not begin twice."""
        asker = (message.src, message.incarnation, message.epoch, message.request)
        code = codes.ACCEPTED if asker == self._accepted else self._obey(message)
        if message.src < codes.FIRST_PC:
            return  # boards expect no answer, and repeat the order if necessary
        if code == codes.ACCEPTED:
            self._accepted = asker
        self._driver.proposals.send_outcome(asker, code, 0, 0)

    def _obey(self, message):
        """Only the leader can change the cluster."""
        driver = self._driver
        if message.type == codes.FAULT:
            return admin.NO_FAULTS if driver.faults is None else driver.faults.obey(driver, message)
        if message.order == admin.ORDER_TRANSFER:
            try:
                driver.raft.transfer(message.member)
            except NotLeader:
                return codes.NO_LEADER
            except ValueError:
                return admin.NOT_A_VOTER
        elif message.order == admin.ORDER_RESTART:
            driver.programs.restart(message.member)
        elif message.order not in _ORDERS:
            return admin.BAD_ORDER
        elif driver.raft.role != codes.LEADER:
            return codes.NO_LEADER
        else:
            try:
                if message.order in _CHANGES:
                    membership.order(driver.raft, message.member, _CHANGES[message.order])
                elif message.order in (admin.ORDER_RUN, admin.ORDER_PATCH):
                    driver.programs.order(message.order, message.member)
                elif message.order == admin.ORDER_FAILS:
                    driver.programs.note_failure(message.sender, message.member)
                elif message.order == admin.ORDER_SERVES:
                    if driver.gateway is not None:
                        driver.gateway.hear(message.src, message.member)
                elif message.src < codes.FIRST_PC:
                    driver.channels.move(message.member)
                else:
                    driver.channels.order(message.member)
            except (membership.NotNow, Busy):
                return admin.NOT_NOW
            except ValueError:
                return admin.BAD_CHANGE
        return codes.ACCEPTED

    def on_poll(self, message, now_ms):
        """Answer a POLL at once, or as soon as the state machine is new enough for its level."""
        driver = self._driver
        dst, request, offset, part = message.src, message.request, message.offset, message.part
        if part == admin.PIECES:
            driver.programs.deployment().on_poll(message)
            return
        if message.level == codes.STALE:
            self._send_status(dst, request, part, offset, now_ms)
            return
        asker = (dst, message.incarnation, message.epoch, request)

        def done(code):
            if code == codes.COMMITTED:
                self._send_status(dst, request, part, offset, driver.raft.now_ms)
            else:
                driver.proposals.send_outcome(asker, code, 0, 0)

        driver.reads.begin(done, message.level, asker)

    def _send_status(self, dst, request, part, offset, now_ms):
        driver = self._driver
        raft = driver.raft
        if part == admin.MEMBERS:
            image = raft.configuration.encode()
        elif part == admin.WEAR:
            image = counts.encode_wear(driver.journal.store, (now_ms - driver.started_ms) // 1000)
        elif part == admin.COUNTS:
            image = counts.encode(driver.codec.drops, driver.refused, driver.radio.counts())
        elif part == admin.NEIGHBOURS:
            image = self.listen().encode()
        elif part == admin.PROGRAM:
            image = driver.programs.status(now_ms)
        elif part == admin.HOME:
            image = b"" if driver.gateway is None else driver.gateway.told()
        elif part == admin.FIRMWARE:
            from raftnow.firmware.programs import patches

            image = patches.status()
        else:
            image = driver.machine.snapshot()
        status = raft.outbox.add(codes.STATUS, dst, raft.term)
        status.request = request
        status.role = raft.role
        status.leader = raft.leader
        status.vote = raft.vote & 0xFF
        status.last_index = raft.log.last_index
        status.last_term = raft.log.last_term
        status.durable_index = raft.log.durable_index
        status.commit_index = raft.commit_index
        status.applied_index = raft.applied_index
        status.digest = driver.digest()
        status.uptime_s = (now_ms - driver.started_ms) // 1000
        status.heap = driver.heap_units()
        status.part = part
        status.total = len(image)
        status.offset = min(offset, len(image))
        status.data = image[status.offset : status.offset + FREE_IN_STATUS]
