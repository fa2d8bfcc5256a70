"""Retransmission of a client's writes and admin requests until their result is known.

A write is sent as FORWARD, and repeated until a RESULT arrives. The first write opens a session, in
which each write has a sequence number. It is therefore applied at most once, however often and
through whichever node it arrives (raft.state.sessions). A node that does not know this client yet
requires a HELLO handshake, after which the FORWARD must be repeated (firmware.node.peers).

A write that names no node goes to the current leader, and follows leader changes. If the node does
not respond, the write fails over to another one.
"""

from collections.abc import Callable
from dataclasses import replace

from raftnow.client.protocol.requests import (
    DONE,
    IN_LOG,
    SENT,
    STATE_INDETERMINATE,
    STATE_REJECTED,
    Command,
)
from raftnow.client.text.admin_names import rejection_reason, result_reason
from raftnow.client.text.node_names import check_node
from raftnow.firmware.frame_types import ADMIN_REQUEST, FAULT
from raftnow.firmware.node.admin import ADMIN_SET_TIME
from raftnow.raft.state.sessions import WINDOW, client_name, commands_entry
from raftnow.raft.wire.framing import Codec
from raftnow.raft.wire.message import (
    ACCEPTED,
    COMMITTED,
    FORWARD,
    INDETERMINATE,
    NO_SESSION,
    OPEN_SESSION,
    SESSION_COMMAND,
    Message,
)

RESEND_MS = 250  # retransmission interval
# If no commit index was reported for this long, a write waits up to RESEND_MS for a new report.
_RECENT_MS = 1000


def _was_never_applied(command: Command) -> bool:
    """Return True if a `command` that was rejected with NO_SESSION is certainly not applied.

    The node has rejected only one copy of the command. An earlier copy may have been applied while
    the session still existed.
    """
    was_sent_once = command.nodes_asked == 1 and command.copies == 1

    # The rejection carries a log index. No command of this session was applied after that index
    # (raft.state.sessions).
    last_use_index = command.output
    # The log was already committed up to `after_index` when the command was first sent.
    was_sent_after_last_use = 0 < last_use_index <= command.after_index
    return was_sent_once or was_sent_after_last_use


class Commands:
    """The pending commands of a client, and their session.

    Args:
        codec: The client's codec. Its id, incarnation and epoch identify the session's owner.
        send: `send(message, now_ms)` sends a frame.
        new_request: Returns an unused request number.
        choose_node: `choose_node(command, now_ms)` returns the target of a command that may go to
            any node, or None to wait.
        on_finished: Gets each command that has its result. It must not call this object.
    """

    def __init__(
        self,
        codec: Codec,
        send: Callable[[Message, int], int],
        new_request: Callable[[], int],
        choose_node: Callable[[Command, int], int | None],
        on_finished: Callable[[Command], object],
    ) -> None:
        self._codec = codec
        self._send = send
        self._new_request = new_request
        self._choose_node = choose_node
        self._session = 0  # 0 while no session is open
        self._sequence = 0  # last sequence number assigned in the session
        # Grows with each new session. A session is opened under a name that consists of the
        # client's id, its incarnation and this counter.
        self._openings = codec.epoch - 1
        self._open_request = 0  # the request number of the pending OPEN_SESSION; 0 if there is none
        # The earliest time at which OPEN_SESSION may be sent again.
        self._open_due_ms = 0
        # The highest commit index that a node has reported.
        self._commit_index = 0
        # When a node last reported a commit index.
        self._reported_ms: int | None = None
        # Maps each node id to the epoch in which the node completed the handshake.
        self._handshake_epochs: dict[int, int] = {}
        self._pending: dict[int, Command] = {}
        # The most recent indeterminate commands, which can still be retried.
        self._indeterminate: list[Command] = []
        # The highest sequence number of a write that was abandoned in this session, or 0.
        self._abandoned = 0
        self._on_finished = on_finished

    def start(self, command: Command) -> Command:
        """Begin to track `command`, and return it. It is sent now, unless it has to wait."""
        self._pending[command.request] = command
        self._advance(command, command.started_ms)
        return command

    def retry(self, command: Command, node: int | None, now_ms: int) -> None:
        """Resubmit an indeterminate `command`. See `Client.retry`."""
        if command not in self._indeterminate or command.session != self._session:
            raise ValueError("too late to try again: read the value, then decide")
        if node is not None:
            check_node(node)
            command.node = node

        self._indeterminate.remove(command)
        command.any_node = node is None
        command.is_answered = False
        command.state = SENT
        command.nodes_asked += 1
        command.started_ms = now_ms
        self.start(command)

    def abandon(self, write: Command, now_ms: int) -> None:
        """See `Client.abandon`."""
        if not write.finished:
            self.give_up(write, now_ms)
        if write.state == STATE_INDETERMINATE and write.session == self._session:
            self._abandoned = max(self._abandoned, write.sequence)

    def duplicate(self, command: Command, node: int, now_ms: int) -> Command:
        """See `Client.duplicate`."""
        assert command.session, "the write has not been sent"
        copy = replace(command, request=self._new_request(), node=node, any_node=False, state=SENT)
        copy.started_ms = now_ms
        copy.is_duplicate = True
        # The original may have been applied, so the copy must never move to a new session.
        copy.nodes_asked += 1
        copy.after_index = 0
        return self.start(copy)

    def tick(self, now_ms: int) -> None:
        """Retransmit the commands that are due, and time out the expired ones."""
        for command in list(self._pending.values()):
            if now_ms - command.started_ms >= command.result_timeout_ms:
                self.give_up(command, now_ms)
            elif now_ms >= command.due_ms:
                self._advance(command, now_ms)

    def note_commit(self, index: int, now_ms: int) -> None:
        """Record that a fresh frame reports the entry at `index` as committed."""
        self._commit_index = max(self._commit_index, index)
        self._reported_ms = now_ms

    def on_new_leader(self, node: int, now_ms: int) -> None:
        """Repeat the pending commands, at the new leader `node` unless their target is fixed.

        Even `node` itself may lack a command that it was sent: a follower only passes it on.
        """
        self._open_due_ms = now_ms  # If there is no session, one may be requested at once.
        for command in self._pending.values():
            if command.any_node:
                self._redirect_to(command, node)
            if command.any_node or not command.is_admin_request:
                self._transmit(command, now_ms)

    def _advance(self, command: Command, now_ms: int) -> None:
        """Send `command` unless it must wait. If it may go to any node, first choose the node."""
        if self._awaits_commit_index(command, now_ms) or self._awaits_window(command):
            return  # The next tick tries again.
        # A command stays with its node for as long as that node answers.
        if command.any_node and not command.is_answered:
            node = self._choose_node(command, now_ms)
            if node is None:
                return  # The next tick tries again.
            self._redirect_to(command, node)
        self._transmit(command, now_ms)

    def _awaits_commit_index(self, command: Command, now_ms: int) -> bool:
        """Return True while a new write should wait for a node to report a fresh commit index.

        The write records that index as its `after_index`. If the session later expires,
        `_was_never_applied` uses `after_index` to prove that the write can safely be sent again.
        With an outdated index, that proof may fail.
        """
        # A write gets its session when it is first sent.
        is_new_write = not command.is_admin_request and not command.session
        if not is_new_write:
            return False
        if self._reported_ms is None:
            return False  # No node has reported a commit index yet.
        is_outdated = now_ms - self._reported_ms > _RECENT_MS
        has_waited_enough = now_ms - command.started_ms >= RESEND_MS
        return is_outdated and not has_waited_enough

    def _awaits_window(self, command: Command) -> bool:
        """Return True for a new write that must wait for the result of an earlier one."""
        if command.is_admin_request or command.session or not self._session:
            return False
        oldest = self._oldest_needed_sequence(command)
        # Once the nodes have applied this write, they apply none from before `oldest`. That must
        # include every abandoned write, of which a copy may still be on its way.
        if oldest < self._abandoned:
            return True
        # The nodes cache the results of at most WINDOW consecutive writes of a session.
        return self._sequence + 1 - oldest >= WINDOW

    def _redirect_to(self, command: Command, node: int) -> None:
        """Make `node` the command's target. The command keeps its sequence number."""
        was_sent_to_other_node = node != command.node and command.copies > 0
        if was_sent_to_other_node:
            command.nodes_asked += 1
        command.node = node

    def change_id(self, now_ms: int) -> None:
        """Handle a change of this client's id.

        Writes continue in their session. The result of an admin request would be addressed to the
        old id, so pending admin requests become indeterminate.
        """
        self._open_request = 0  # Abandon a pending request to open a session.
        self._handshake_epochs.clear()
        for command in list(self._pending.values()):
            if command.is_admin_request:
                command.reason = "another client had our id, the answer may be meant for it"
                self._finish(command, STATE_INDETERMINATE, now_ms)

    def on_handshake(self, node: int, epoch: int, now_ms: int) -> None:
        """Retransmit the commands for `node`, which has completed the handshake in `epoch`."""
        previous_epoch = self._handshake_epochs.get(node)
        has_restarted = previous_epoch is not None and previous_epoch != epoch
        self._handshake_epochs[node] = epoch
        self._open_due_ms = now_ms  # If there is no session, one may be requested at once.
        for command in self._pending.values():
            if command.node == node:
                command.is_answered = True
                # A restarted node has no record of earlier copies of the command, so
                # it counts as another node.
                if has_restarted:
                    command.nodes_asked += 1
                self._transmit(command, now_ms)

    def on_result(self, message: Message, now_ms: int) -> None:
        """Handle a RESULT addressed to this client."""
        answers_session_request = message.request == self._open_request
        if answers_session_request:
            if message.code == COMMITTED:
                self._on_session_opened(message.index, now_ms)
            return

        command = self._pending.get(message.request)
        if command is None:
            return  # The command has already finished.
        if command.node != message.src and not command.any_node:
            return  # Only the node that the caller chose may answer.

        command.is_answered = True
        command.code = message.code
        command.output = int.from_bytes(message.data, "little", signed=True)
        has_log_entry = message.index != 0
        if has_log_entry:
            command.log_index = message.index
            command.log_term = message.entry_term

        # A rejection that has no log entry shows only that this node rejected the command. If
        # several nodes were asked, another may have applied it.
        may_be_applied_elsewhere = command.nodes_asked > 1 and not has_log_entry
        # An admin request is done once it is accepted, whereas a write must be committed.
        if message.code == COMMITTED or (message.code == ACCEPTED and command.is_admin_request):
            self._finish(command, DONE, now_ms)
        elif message.code == ACCEPTED:
            command.state = IN_LOG
        elif message.code == NO_SESSION and _was_never_applied(command):
            self._resend_in_new_session(command, now_ms)
        elif message.code in (INDETERMINATE, NO_SESSION) or may_be_applied_elsewhere:
            command.reason = result_reason(INDETERMINATE)
            self._finish(command, STATE_INDETERMINATE, now_ms)
        else:
            command.reason = rejection_reason(message.code)
            self._finish(command, STATE_REJECTED, now_ms)

    def _resend_in_new_session(self, command: Command, now_ms: int) -> None:
        """Start over with a `command` whose session has expired."""
        if command.session == self._session:
            self._session = 0  # Makes `_transmit` request a new session.
        # The write gets a new session and sequence number when it is next sent.
        command.session = 0
        command.sequence = 0
        command.copies = 0
        command.code = 0

        # Take a new request number, so that late rejections of the earlier copies are ignored.
        del self._pending[command.request]
        command.request = self._new_request()
        self._pending[command.request] = command
        self._transmit(command, now_ms)

    def _transmit(self, command: Command, now_ms: int) -> None:
        """Send `command` to its node, and schedule the next retransmission.

        A write that cannot get a sequence number yet is not sent. If the reason is that there is no
        session, a request to open one is sent instead.
        """
        assert command.node is not None
        message = Message()
        message.dst = command.node
        message.request = command.request

        if command.fault is not None:
            message.type = FAULT
            message.operation = command.operation
            message.data = command.fault
        elif command.operation:
            message.type = ADMIN_REQUEST
            message.operation = command.operation
            message.argument = command.target
            if command.operation == ADMIN_SET_TIME:
                # Each retransmission carries the current time, rounded to seconds.
                time_ms = command.target + now_ms - command.started_ms
                message.argument = (time_ms + 500) // 1000
        elif self._assign_sequence(command):
            # A write that has its sequence number.
            message.type = FORWARD
            message.kind = SESSION_COMMAND
            command.copies += 1
            # `waiting` tells the nodes how many results of earlier writes they must keep.
            waiting = command.sequence - self._oldest_needed_sequence(command)
            if command.is_duplicate:
                # The leader would drop an identical copy. Keeping more results does no harm.
                waiting = min(command.sequence, WINDOW) - 1
            message.data = commands_entry(command.session, command.sequence, waiting, command.data)
        else:
            # A write that must wait: there is no session, or the session's window is full.
            self.open_session(command.node, now_ms)
            command.due_ms = now_ms + RESEND_MS
            return

        self._send(message, now_ms)
        command.is_answered = False
        command.due_ms = now_ms + RESEND_MS

    def open_session(self, node: int, now_ms: int) -> None:
        """Ask `node` for a session, unless one is open or the last request is too recent."""
        if self._session or now_ms < self._open_due_ms:
            return
        self._open_due_ms = now_ms + RESEND_MS
        is_repeat = self._open_request != 0
        if not is_repeat:
            # Each session is opened under a new client name. If the name were reused, a lagging
            # node would answer with the previous session, which is closed.
            self._openings += 1
            self._open_request = self._new_request()

        message = Message()
        message.type = FORWARD
        message.dst = node
        message.request = self._open_request
        message.kind = OPEN_SESSION
        message.data = client_name(self._codec.src, self._codec.incarnation, self._openings)
        self._send(message, now_ms)

    def _on_session_opened(self, session: int, now_ms: int) -> None:
        """Begin to use the new `session`, and send the writes that have waited for it."""
        self._session = session
        self._sequence = 0
        self._abandoned = 0
        self._open_request = 0  # The request is no longer pending.
        self._open_due_ms = now_ms
        self._indeterminate.clear()  # Writes of an earlier session cannot be retried.
        for command in list(self._pending.values()):
            is_waiting_write = not command.is_admin_request and command.session != session
            if is_waiting_write and command.node:
                self._transmit(command, now_ms)

    def _assign_sequence(self, command: Command) -> bool:
        """Assign `command` a sequence number if it has none. Return False if none is available."""
        if command.session:
            return True  # The command got its number together with its session.
        if not self._session or self._awaits_window(command):
            return False

        self._sequence += 1
        command.session = self._session
        command.sequence = self._sequence
        command.after_index = self._commit_index
        return True

    def _oldest_needed_sequence(self, command: Command) -> int:
        """Return the sequence number of the oldest write whose result is still needed.

        That write may be `command` itself. The nodes cache the results from this number on.
        """
        if command.session not in (0, self._session):
            return command.sequence  # Its session has expired, and a new one restarts the count.

        # A command that has no sequence number yet would get the next one.
        own_sequence = command.sequence if command.sequence else self._sequence + 1
        needed = [own_sequence]
        needed += [
            other.sequence
            for other in self._pending.values()
            if other.session and other.session == self._session
        ]
        # An indeterminate write may be retried, so its result is needed too. But leave it out once
        # almost WINDOW newer writes exist, or it would block further writes.
        forgotten = max(self._abandoned, self._sequence - (WINDOW - 2))
        needed += [other.sequence for other in self._indeterminate if other.sequence > forgotten]
        return min(needed)

    def give_up(self, command: Command, now_ms: int) -> None:
        """Finish a pending `command` without its result."""
        seconds = (now_ms - command.started_ms) // 1000
        if command.fault is not None:
            self._give_up_fault(command, seconds, now_ms)
            return

        if not command.any_node:
            cause = f"no answer from {command.label}"
        elif command.node is None:  # No node was ever chosen.
            cause = "there was no leader"
        else:
            cause = "no node answered"

        # The result is indeterminate if a node may have accepted the command. That is possible for
        # an admin request once the handshake is complete, and for a write once it has a session.
        if command.is_admin_request:
            may_be_accepted = command.node in self._handshake_epochs
        else:
            may_be_accepted = command.session != 0
        if not may_be_accepted:
            command.reason = f"{cause} within {seconds} s"
            self._finish(command, STATE_REJECTED, now_ms)
            return

        command.reason = f"{cause} within {seconds} s; the change may still be committed"
        if command.log_index:
            command.reason = (
                f"in the leader's log as entry {command.log_index},"
                f" but not committed within {seconds} s; it may still be committed"
            )
        self._finish(command, STATE_INDETERMINATE, now_ms)

    def _give_up_fault(self, command: Command, seconds: int, now_ms: int) -> None:
        """Give up a fault request, because the node has not answered within `seconds`."""
        # A node accepts a fault only after the handshake.
        may_have_begun = command.node in self._handshake_epochs
        verb = "may or may not be" if may_have_begun else "is not"
        # The message is about this node only, because others may have applied the same fault.
        command.reason = f"no answer within {seconds} s, so the fault {verb} in effect on this node"
        self._finish(command, STATE_INDETERMINATE if may_have_begun else STATE_REJECTED, now_ms)

    def _finish(self, command: Command, state: str, now_ms: int) -> None:
        command.state = state
        command.elapsed_ms = now_ms - command.started_ms
        del self._pending[command.request]
        self._on_finished(command)
        if state == STATE_INDETERMINATE and not command.is_admin_request:
            self._indeterminate.append(command)
            # Only the newest WINDOW / 2 indeterminate writes can be retried.
            del self._indeterminate[: -WINDOW // 2]
