"""Fault injection: a client makes a node lose frames, pause or restart, to test the cluster.

Only nodes with `faults` in their config have this. `FaultyRadio` replaces the radio for the driver,
and drops frames. Each fault ends when its time is over, even if the client is gone, and a restart
ends all. Frames about faults always get through, in both directions: a client can always heal the
node.

Data of a FAULT (raft.wire): amount u16, duration u16 in seconds, then ids of nodes.
"""

from struct import pack, unpack_from

from raftnow.firmware import admin
from raftnow.raft import message as codes
from raftnow.raft.message import const
from raftnow.raft.wire import HEADER_SIZE

HEAL = const(0)  # end all faults
MUTE = const(1)  # the node loses `amount` percent of what it sends
DEAFEN = const(2)  # it loses `amount` percent of what it hears from these nodes; no ids: from all
PAUSE = const(3)  # it stops for `amount` ms, while its clock continues
REBOOT = const(4)
STEP_DOWN = const(5)  # a leader becomes a follower, and lets others be elected
TIME_OUT = const(6)  # its election timer expires in `amount` ms

LASTS_MAX_S = const(600)
_HEAD = const(4)
_ANSWER_MS = const(30)  # for the radio to send the answer


def body(amount, lasts_s, members=()):
    """The data of a FAULT. Raises ValueError if a number is out of range."""
    if not 0 <= amount <= 0xFFFF or not 0 < lasts_s <= LASTS_MAX_S:
        raise ValueError("a fault lasts 1 to %d seconds, its amount is 0..65535" % LASTS_MAX_S)
    return pack("<HH", amount, lasts_s) + bytes(members)


def step_down(raft):
    """Make the leader `raft` a follower that lets the others campaign first."""
    raft.become_follower(raft.term, codes.NOBODY)
    raft.postpone_election(raft.now_ms + 2 * raft.settings.election_max_ms)


class FaultyRadio:
    """Wraps `radio`, a firmware.radio.espnow.EspNowRadio or a simulated one.

    `clock_ms()`: milliseconds that never wrap; `random_below(n)`; `sleep_ms(n)`: stop the node for
    so long; `restart(why)`: reset the chip; `pause_max_ms`: in a longer pause, the watchdog would
    restart the board.
    """

    def __init__(self, radio, clock_ms, random_below, sleep_ms, restart, pause_max_ms):
        self._radio = radio
        self._clock_ms = clock_ms
        self._random_below = random_below
        self._sleep_ms = sleep_ms
        self._restart = restart
        self._pause_max_ms = pause_max_ms
        self.frame = radio.frame
        self._mute = (0, 0)  # (percent, until ms)
        self._deaf = {}  # {id (NOBODY: all): (percent, until ms)}
        self._next = None  # a function: pause or restart, once the client has its answer
        self._answered = False  # the client has its answer

    def __getattr__(self, name):
        return getattr(self._radio, name)

    def inject(self, raft, message):
        """Begin the fault that the FAULT `message` asks for. Returns the result for the client (of
        raft.message)."""
        if len(message.data) < _HEAD:
            return admin.BAD_ADMIN_REQUEST
        amount, lasts_s = unpack_from("<HH", message.data)
        until_ms = self._clock_ms() + 1000 * min(lasts_s, LASTS_MAX_S)
        what = message.operation
        if what == HEAL:
            self._mute = (0, 0)
            self._deaf.clear()
        elif what == MUTE:
            self._mute = (amount, until_ms)
        elif what == DEAFEN:
            for member in message.data[_HEAD:] or (codes.NOBODY,):
                self._deaf[member] = (amount, until_ms)
        elif what == PAUSE:
            self._next = lambda: self._sleep_ms(min(amount, self._pause_max_ms))
        elif what == REBOOT:
            self._next = self._reboot
        elif what == STEP_DOWN:
            if raft.role != codes.LEADER:
                return codes.NO_LEADER
            step_down(raft)
        elif what == TIME_OUT:
            raft.set_election_timer(amount)
        else:
            return admin.BAD_ADMIN_REQUEST
        return codes.ACCEPTED

    def _reboot(self):
        self._sleep_ms(_ANSWER_MS)
        self._restart("a client has asked for it")

    # The radio, for the driver.

    def receive(self):
        """As `Radio.receive`, without the frames that the node loses."""
        if self._answered:
            self._answered = False
            act, self._next = self._next, None
            if act is not None:
                act()
        while True:
            length = self._radio.receive()
            if length < HEADER_SIZE or not self._deaf or self._is_received():
                return length

    def _is_received(self):
        kind, src = self.frame[1], self.frame[4]
        if src >= codes.FIRST_CLIENT_ID and kind in (codes.FAULT, codes.HELLO):
            return True
        for member in (src, codes.NOBODY):
            if self._is_lost(self._deaf.get(member)):
                return False
        return True

    def send(self, frame):
        """As `Radio.send`. Frames that the node loses count as sent."""
        kind, dst = frame[1], frame[5]
        if codes.FIRST_CLIENT_ID <= dst < codes.EVERYONE and kind in (codes.HELLO, codes.RESULT):
            self._answered = self._next is not None and kind == codes.RESULT
        elif self._is_lost(self._mute):
            return True
        return self._radio.send(frame)

    def _is_lost(self, fault):
        """True if this frame is lost by `fault`: (percent, until ms) or None."""
        if fault is None or not fault[0] or self._clock_ms() >= fault[1]:
            return False
        return self._random_below(100) < fault[0]
