"""The requests of a client to the cluster, and how far each one is."""

from dataclasses import dataclass, field
from typing import TypeVar

from raftnow.firmware.admin import NOT_NOW, STORE
from raftnow.firmware.admin_names import ADMIN_TEXTS
from raftnow.raft.message import FIRST_CLIENT_ID, LINEARIZABLE, NO_LEADER

SENT = "sent"
IN_LOG = "accepted"
DONE = "committed"
STATE_REJECTED = "rejected"
STATE_INDETERMINATE = "indeterminate"
T = TypeVar("T")
_FINAL = (DONE, STATE_REJECTED, STATE_INDETERMINATE)


def check_node(node: int) -> None:
    """Raises ValueError, with a sentence for the user, if `node` cannot be the id of a node."""
    if not 1 <= node < FIRST_CLIENT_ID:
        raise ValueError("node %d is outside 1..%d" % (node, FIRST_CLIENT_ID - 1))


@dataclass(slots=True, eq=False)
class Command:
    """One change, admin request or fault. `state` and the fields after it change until it has
    `finished`.

    `words` say what it does. A change has `data`, a command of the state machine. An admin request
    is one of ADMIN_TEXTS, about `target`, a node, channel or app, and is done when the leader
    accepts it. A fault is done when its node accepts it. `node` is the node that was asked last;
    None: there was no leader yet.
    """

    request: int
    node: int | None
    started_ms: int
    words: str
    data: bytes = b""
    target: int = 0
    state: str = SENT
    log_index: int = 0
    log_term: int = 0
    elapsed_ms: int = 0
    reason: str = ""
    due_ms: int = 0
    operation: int = 0
    # the data of a FAULT; `operation` is then its kind (firmware.faults)
    fault: bytes | None = None
    code: int = 0  # of the last result
    session: int = 0  # the session that it belongs to; 0: none yet
    sequence: int = 0  # its number in that session
    copies: int = 0  # how often it was sent
    nodes_asked: int = 1  # how many were asked so far; a node that restarted counts again
    patience_ms: float = 5000  # how long to wait for the result
    any_node: bool = False  # True: no node was named, so any may be asked
    is_answered: bool = False  # `node` has answered since it was last asked

    @property
    def finished(self) -> bool:
        return self.state in _FINAL

    @property
    def is_admin_request(self) -> bool:
        """True if a node carries it out, and it does not go into the log."""
        return self.operation > 0 or self.fault is not None

    @property
    def may_pass(self) -> bool:
        """True if it may succeed later: no node answered, or there was no leader, or it was
        busy."""
        return self.state == STATE_REJECTED and self.code in (0, NO_LEADER, NOT_NOW)

    @property
    def text(self) -> str:
        """One sentence for the user."""
        if self.node is None and self.state == SENT:
            return "waiting for a leader"
        if self.state == SENT and not self.is_admin_request and not self.session:
            return "waiting for node %d to open a session" % self.node
        if self.state == SENT:
            return "sent to node %d, waiting for its answer" % self.node
        if self.state == IN_LOG:
            return "in the leader's log as entry %d of term %d" % (self.log_index, self.log_term)
        if self.fault is not None:
            return "node %d: %s" % (self.node, "done" if self.state == DONE else self.reason)
        if self.state == DONE and self.operation:
            return "node %d begins to %s" % (self.node, ADMIN_TEXTS[self.operation])
        if self.state == DONE:
            return "committed as entry %d in %d ms" % (self.log_index, self.elapsed_ms)
        return self.reason


@dataclass(slots=True)
class Chunks:
    """Collects a snapshot that comes in several frames, all of the same moment."""

    data: bytearray = field(default_factory=bytearray)
    moment: tuple | None = None  # (applied index, digest, total); None: no snapshot is under way

    def take(self, message) -> bytes | None:
        """Add the chunk in `message`, a STATUS. Returns the whole snapshot if it is complete."""
        moment = (message.applied_index, message.digest, message.total)
        if message.offset == 0 or moment != self.moment:
            self.data.clear()
            self.moment = moment
        if message.offset == len(self.data):
            self.data += message.data
        if len(self.data) < message.total:
            return None
        whole = bytes(self.data)
        self.data.clear()
        self.moment = None
        return whole


@dataclass(slots=True, eq=False)
class Reading:
    """One read. Its `values` are those of some moment after `started_ms`."""

    request: int
    node: int
    started_ms: int
    level: int = LINEARIZABLE
    part: int = STORE
    is_poll: bool = False  # nobody waits for it: it may only use a share of the airtime
    state: str = SENT
    values: object = None  # depends on `part`; MEMBERS: [(id, incarnation, role, chip)]
    applied_index: int = 0
    boot: tuple | None = None  # (incarnation, epoch) of the node that answered
    elapsed_ms: int = 0
    reason: str = ""
    due_ms: int = 0
    chunks: Chunks = field(default_factory=Chunks)

    @property
    def finished(self) -> bool:
        return self.state in _FINAL

    def values_as(self, kind: type[T]) -> T | None:
        """Return `values`, whose type for this `part` is `kind`; None if there is no answer."""
        if self.values is None:
            return None
        assert isinstance(self.values, kind)
        return self.values
