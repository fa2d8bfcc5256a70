"""Client sessions: a command is applied exactly once, however often it comes (thesis 6.3).

    open       client: src u8, incarnation u16, epoch u32
    commands   session u32, sequence u32, waiting u8, [fence], then for each: length u8, command of
               the state machine
    fence      field u8, value u32; present if `waiting` has 0x80 set
    metadata   the cluster metadata: five fields, u32 each, 0 at first
    data       metadata, then for each session, the longest open first: id u32, client, oldest u32,
               used u32, count u8, then for each result that is kept: slot u8, result u8, index
               u32

A session is opened by an entry of the log, and its id is that entry's index. So ids are never used
again, and a command of a closed session is never taken for one of a newer session. A client numbers
its commands from 1 on, and has at most WINDOW of them under way. Several commands can share an
entry; their numbers are in a row. The client still waits for results from number `sequence` -
`waiting` on. The table keeps these results: a repeat is answered from it, and not applied again.

A fence makes the commands of its entry conditional: they are applied only if that field of the
cluster metadata has that value at this point of the log. Otherwise their result is FENCED.

The table is a part of the replicated state, and of snapshots. When it is full, a new session takes
the place of the one that was used least recently. All that follows from the log alone, and so do
the cluster `metadata`. The core gives its fields no meaning.
"""

from struct import pack, pack_into, unpack, unpack_from

from raftnow.raft.message import (
    BAD_COMMAND,
    COMMAND,
    COMMITTED,
    COUNTER_LIMIT,
    FENCED,
    INDETERMINATE,
    METADATA,
    NO_SESSION,
    OPEN_SESSION,
    SESSION_COMMAND,
    const,
)

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.raft.interfaces import StateMachine

SESSIONS_MAX = const(24)
WINDOW = const(16)
HEAD_SIZE = const(9)
CLIENT_SIZE = const(7)
_HAS_FENCE = const(0x80)
_FENCE_SIZE = const(5)
_RESULT = const(5)
_METADATA_SIZE = const(20)
_RECORD = const(20)  # without the results


def client_name(src: int, incarnation: int, epoch: int) -> bytes:
    """7 bytes that name a client: a node or a host, since its last start."""
    name = bytearray(CLIENT_SIZE)
    pack_into("<BHI", name, 0, src, incarnation, epoch)
    return bytes(name)


def metadata_entry(metadata: tuple[int, ...]) -> bytes:
    """The data of an entry that replaces the cluster metadata."""
    return pack("<5I", *metadata)


def metadata_fence(field: int, value: int) -> bytes:
    """Encode the condition that a field of the cluster metadata has a certain value.

    Args:
        field: Position of the field in the metadata.
        value: The value (u32) that it must have when the command is applied.

    Returns:
        The `fence` argument of `Proposals.propose`.
    """
    return pack("<BI", field, value)


def commands_offset(data: bytes) -> int:
    """Offset of the first command in the data of a SESSION_COMMAND entry."""
    has_fence = len(data) >= HEAD_SIZE and data[HEAD_SIZE - 1] & _HAS_FENCE
    return HEAD_SIZE + _FENCE_SIZE if has_fence else HEAD_SIZE


def commands_entry(
    session: int, sequence: int, waiting: int, *commands: bytes, fence: bytes = b""
) -> bytes:
    """The data of an entry with `commands`, numbered from `sequence` on; `waiting`: 0..WINDOW -
    1; `fence`: from `metadata_fence`, or empty."""
    data = bytearray(HEAD_SIZE)
    pack_into("<IIB", data, 0, session, sequence, waiting | _HAS_FENCE if fence else waiting)
    data.extend(fence)
    for command in commands:
        data.append(len(command))
        data.extend(command)
    return bytes(data)


class _Session:
    """Invariants: `id <= used`; `oldest` never falls; `results` is a ring with the results of the
    commands `oldest` to `oldest + WINDOW - 1`, in which code 0 means not applied yet."""

    def __init__(self, number: int, client: bytes) -> None:
        self.id = number
        self.client = client
        self.oldest = 1  # results of lower numbers are forgotten
        self.used = number  # index of its last entry
        self.results = bytearray(_RESULT * WINDOW)

    def result(self, sequence: int) -> tuple[int, int]:
        """(result, index) of a command; (0, 0): not applied yet; (INDETERMINATE, 0): forgotten."""
        if sequence < self.oldest:
            return INDETERMINATE, 0
        at = sequence % WINDOW * _RESULT
        if sequence >= self.oldest + WINDOW or not self.results[at]:
            return 0, 0
        return unpack_from("<BI", self.results, at)

    def forget_below(self, oldest: int) -> None:
        while self.oldest < oldest:
            self.results[self.oldest % WINDOW * _RESULT] = 0
            self.oldest += 1
            if oldest - self.oldest > WINDOW:
                self.oldest = oldest - WINDOW


class Sessions:
    """The table of sessions. It applies all entries to `state_machine`."""

    def __init__(self, state_machine: "StateMachine") -> None:
        self.state_machine = state_machine
        self._open: list[_Session] = []  # the longest open first
        self.metadata: tuple[int, ...] = (0, 0, 0, 0, 0)

    def apply(self, index: int, kind: int, data: bytes) -> int | None:
        """Apply the entry at `index`; return the result of its last command, None if it has none.

        A repeat returns the result of the first copy. NO_SESSION: the command was not applied.
        """
        if kind == COMMAND:
            return self.state_machine.apply(data)
        if kind == OPEN_SESSION:
            return self._begin(index, data)
        if kind == METADATA and len(data) == _METADATA_SIZE:
            self.metadata = unpack("<5I", data)
        if kind != SESSION_COMMAND:
            return None
        size = len(data)
        at = commands_offset(data)
        if size <= at:
            return BAD_COMMAND
        number, sequence, waiting = unpack_from("<IIB", data)
        is_fenced = False
        if waiting & _HAS_FENCE:
            waiting ^= _HAS_FENCE
            field, value = unpack_from("<BI", data, HEAD_SIZE)
            is_fenced = field >= len(self.metadata) or self.metadata[field] != value
        session = self._find(number)
        if session is None:
            return NO_SESSION
        if waiting >= WINDOW or not waiting < sequence < COUNTER_LIMIT - WINDOW:
            return BAD_COMMAND
        session.used = index
        session.forget_below(sequence - waiting)
        last = sequence - waiting + WINDOW
        while at < size and sequence < last:
            begin = at + 1
            at = begin + data[at]
            code, _ = session.result(sequence)
            if code == 0:
                code = FENCED if is_fenced else self.state_machine.apply(data[begin:at])
                pack_into("<BI", session.results, sequence % WINDOW * _RESULT, code, index)
            sequence += 1
        return code

    def result(self, number: int, sequence: int) -> tuple[int, int]:
        """(result, index) of command `sequence` in session `number`. (0, 0): not applied yet;
        (INDETERMINATE, 0): forgotten, as the client no longer waits for it; (NO_SESSION, 0):
        closed."""
        session = self._find(number)
        return (NO_SESSION, 0) if session is None else session.result(sequence)

    def of_client(self, client: bytes) -> int:
        """Id of the session that `client` (7 bytes) has open, 0 if none."""
        for session in self._open:
            if session.client == client:
                return session.id
        return 0

    def ids(self) -> list[int]:
        """The ids of the open sessions, the longest open first."""
        return [session.id for session in self._open]

    def _find(self, number: int) -> _Session | None:
        for session in self._open:
            if session.id == number:
                return session
        return None

    def _begin(self, index: int, client: bytes) -> int:
        if len(client) != CLIENT_SIZE:
            return BAD_COMMAND
        for session in self._open:
            if session.client == client:
                session.used = index  # it is open already
                return COMMITTED
        if len(self._open) == SESSIONS_MAX:
            self._open.remove(min(self._open, key=lambda session: session.used))
        self._open.append(_Session(index, client))
        return COMMITTED

    def snapshot(self) -> bytes:
        """The table and the cluster metadata as bytes."""
        parts = []
        for session in self._open:
            record = bytearray(_RECORD)
            pack_into("<I", record, 0, session.id)
            record[4:11] = session.client
            pack_into("<II", record, 11, session.oldest, session.used)
            results = session.results
            for slot in range(WINDOW):
                at = slot * _RESULT
                if results[at]:
                    record[19] += 1
                    record += bytes([slot]) + results[at : at + _RESULT]
            parts.append(record)
        return metadata_entry(self.metadata) + b"".join(parts)

    def restore(self, data: bytes, state: bytes) -> None:
        """Take over `data`, a table as `snapshot` makes it, and `state`, a snapshot of the state
        machine. Raises ValueError, and changes nothing, if one of them is damaged."""
        if len(data) < _METADATA_SIZE:
            raise ValueError("not a table of sessions: too short")
        found = []
        at = _METADATA_SIZE
        while at < len(data):
            end = at + _RECORD
            if end <= len(data):
                end += data[end - 1] * (1 + _RESULT)
            if end > len(data) or len(found) == SESSIONS_MAX:
                raise ValueError("not a table of sessions: wrong at byte %d" % at)
            session = _Session(unpack_from("<I", data, at)[0], bytes(data[at + 4 : at + 11]))
            session.oldest, session.used = unpack_from("<II", data, at + 11)
            for result in range(at + _RECORD, end, 1 + _RESULT):
                offset = data[result] % WINDOW * _RESULT
                session.results[offset : offset + _RESULT] = data[result + 1 : result + 1 + _RESULT]
            found.append(session)
            at = end
        self.state_machine.restore(state)
        self.metadata = unpack_from("<5I", data)
        self._open = found
