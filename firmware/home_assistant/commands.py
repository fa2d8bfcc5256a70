"""The commands that arrive by MQTT. They are executed one at a time, in order of arrival.

A command is committed together with its packet id (firmware.home_assistant.writer), and only then
acknowledged to the broker. If this node fails in between, the broker redelivers it to the next
gateway, which finds the id recorded, and skips it.

A low id does not prove that a command is a repeat, so it is not recorded. A value with such an id
is also acknowledged after its write, so a failure may repeat it. But a button's press must not be
repeated, because an app resets its key. So the gateway then checks that it has a quorum,
acknowledges the press, waits until the broker has that, and only then writes it.

A slider sends faster than a cluster commits, so of its waiting values only the last is written.
"""

from raftnow.firmware import load, unload
from raftnow.firmware.home_assistant.entries import entry_of
from raftnow.firmware.home_assistant.mqtt import LATE_MS, RECEIVE_MAXIMUM, RETRY_MS, key_of
from raftnow.firmware.store.encoding import KEY_MAX_BYTES
from raftnow.firmware.store.results import RESULT_TEXTS
from raftnow.raft.wire import message as codes
from raftnow.raft.wire.message import const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

    from raftnow.firmware.config.gateway import EntityEntry
    from raftnow.firmware.home_assistant.mqtt import MqttClient
    from raftnow.firmware.home_assistant.payloads import EntityOf
    from raftnow.firmware.home_assistant.writer import GatewayWriter

STATE_MAX = const(255)  # Home Assistant's limit for the characters of a state
# Mosquitto and EMQX count their packet ids upwards, but HiveMQ takes the lowest one that is free.
# So an id up to this one may be that of a new command, and is never recorded.
REUSED_ID_MAX = const(32)
# At most this many commands can be done while their acknowledgements are under way.
_REPEATS_MAX = const(256)
# The topic "result" echoes at most this many characters of the requested value.
_ECHOED_MAX = const(40)
# The maximum length of a key in a topic. An escaped byte takes three characters.
_LEVEL_MAX = 3 * KEY_MAX_BYTES
# While the queue is full, nothing is read from the broker, not even ping responses. The broker
# should send at most RECEIVE_MAXIMUM unacknowledged commands, so one extra slot keeps the queue
# from filling up. Mosquitto 2.0 exceeds that limit after a reconnect.
_QUEUE_MAX = RECEIVE_MAXIMUM + 1
# Some commands must wait for a ping response, which may lie behind any number of others. So the
# gateway then receives in spite of a full queue. If a broker exceeds RECEIVE_MAXIMUM, the gateway
# skips the unacknowledged commands beyond this many, and reconnects for them.
_UNACKNOWLEDGED_MAX = const(16)
# No broker redelivers a command with QoS 0. If those fill the queue up to this length, the gateway
# stops receiving, and writes while an acknowledgement is still on the way.
_OVERFLOW_MAX = const(20)
_RETRYABLE = (codes.NO_LEADER, codes.BUSY, codes.INDETERMINATE)

# Positions in an item of `queue`.
_TEXT = const(1)
_PACKET_ID = const(2)
_ARRIVAL_MS = const(3)
_DUE_MS = const(4)

# The ways to write a command.
_RECORDED = const(0)
_REPEATABLE = const(1)
_PRESS = const(2)


class Commands:
    """The commands of one connection to the broker.

    Args:
        writer: The gateway's writer.
        client: The connection.
        base: The beginning of the cluster's topics.
        entities: The entries of the gateway's settings.
        entity_of: Tells how Home Assistant shows a key.

    Attributes:
        queue: [key, text, packet id, arrival time, time of the next try, DUP flag] of each
            unfinished command. The text is None if it is invalid. The id is 0 with QoS 0.
        is_awaited: The sender of a probe sets this. It is True until any command arrives.
        has_skipped: True once a command was left to the broker. Only a new connection brings it.
    """

    def __init__(
        self,
        writer: GatewayWriter,
        client: MqttClient,
        base: str,
        entities: dict[str, EntityEntry],
        entity_of: EntityOf,
    ) -> None:
        self.queue: list[list[Any]] = []
        self.is_awaited = False
        self.has_skipped = False
        self._writer = writer
        self._client = client
        self._base = base
        self._entities = entities
        self._entity_of = entity_of
        # How many commands at the head of the queue the write in flight stands for, or 0.
        self._proposed = 0
        self._way = _RECORDED  # of the last write
        self._awaits_broker = False  # True while the first command must not pass a pending ack
        # The last packet id that earlier connections have done, or None before the first command.
        self._earlier_id: int | None = None

    def can_receive(self) -> bool:
        """Return True if the queue has space, or its first command waits for the broker."""
        return len(self.queue) < (_OVERFLOW_MAX if self._awaits_broker else _QUEUE_MAX)

    def needs_new_connection(self) -> bool:
        """Return True once the broker has all acks, and only commands that were skipped remain."""
        return self.has_skipped and not self.queue and self._client.is_flushed()

    def add(self, name: str, text: str | None, packet_id: int, is_dup: bool, now_ms: int) -> None:
        """Queue a command for the escaped key `name`, even if it is invalid."""
        self.is_awaited = False
        if len(name) > _LEVEL_MAX:
            # No key is that long. Keep only enough of the name to report the error.
            name = name[:_ECHOED_MAX]
            text = None
        unacknowledged = len([each for each in self.queue if each[_PACKET_ID]])
        if packet_id and (self.has_skipped or unacknowledged >= _UNACKNOWLEDGED_MAX):
            self.has_skipped = True  # No later command may overtake it.
        else:
            self.queue.append([name, text, packet_id, now_ms, now_ms, is_dup])

    def advance(self, now_ms: int) -> None:
        """Finish the write in flight, and begin the next. The queue must not be empty."""
        writer = self._writer
        writer.poll()
        # Wait for the write in flight, even if an earlier connection has proposed it.
        if writer.result is None:
            return
        if self._proposed:
            self._on_result(writer.result, now_ms)
        if self.queue and now_ms >= self.queue[0][_DUE_MS]:
            self._begin()

    def _begin(self) -> None:
        """Skip the first command, or propose it once the broker has the acks that it must have."""
        name, _, packet_id, _, _, is_dup = self.queue[0]
        done_id = self._writer.done_id()
        if self._earlier_id is None:
            self._earlier_id = done_id or 0
        if done_id is not None and 0 < packet_id <= done_id:
            if not is_dup or packet_id <= max(REUSED_ID_MAX, done_id - _REPEATS_MAX):
                if self._is_acknowledged(is_strict=True):
                    self._earlier_id = 0
                    self._writer.forget_ids()
                return
            if packet_id <= self._earlier_id:
                self._finish("skipped, because the broker has repeated it")
                return
            done_id = None  # NanoMQ redelivers late, so later commands have passed this one.

        # The next gateway repeats each command whose id is not recorded, and whose ack has not
        # reached the broker. Waiting for the acks limits that to one value. A recorded command need
        # not wait if its id closely follows the last recorded one. Otherwise it could pass such a
        # value, or leave earlier ids behind by more than _REPEATS_MAX.
        if done_id is not None and packet_id > REUSED_ID_MAX:
            if packet_id - done_id <= RECEIVE_MAXIMUM or self._is_acknowledged(is_strict=True):
                self._propose(name, _RECORDED)
        elif self._is_acknowledged(is_strict=self._awaits_broker):
            self._propose(name, _REPEATABLE)

    def _is_acknowledged(self, is_strict: bool) -> bool:
        """Return True if the broker has all acks, or if the queue is too full to find that out."""
        self._awaits_broker = is_strict
        if self._client.is_flushed() or not self.can_receive():
            self._awaits_broker = False
            return True
        return False

    def _propose(self, name: str, way: int) -> None:
        """Propose the first command or one that supersedes it, or report an error."""
        if not name:
            self._finish("")  # It is a probe.
            return
        load("home_assistant.payloads")
        from raftnow.firmware.home_assistant.payloads import parse_payload

        unload("home_assistant.payloads")
        context = self._writer.replica, self._entities, self._entity_of
        queue = self.queue
        packet_id = queue[0][_PACKET_ID]
        count = 1
        while count < len(queue) and queue[count][0] == name:
            other_id = queue[count][_PACKET_ID]
            if way == _RECORDED and not 0 < other_id - packet_id <= RECEIVE_MAXIMUM:
                break
            if packet_id <= REUSED_ID_MAX < other_id:
                break  # That id can be recorded.
            count += 1

        # Find the last valid one of the consecutive commands for this key.
        while True:
            try:
                command, is_slider = parse_payload(*context, name, queue[count - 1][_TEXT])
                if is_slider or count == 1:
                    break
                count = 1  # Each value counts.
            except ValueError as error:
                count -= 1
                if not count:
                    self._finish(str(error))
                    return
        if way != _RECORDED and entry_of(key_of(name), self._entities).get("component") == "button":
            way = _PRESS
            if not self._is_acknowledged(is_strict=True):
                return  # The queue is full, and the broker may be out of reach.

        self._proposed = count
        self._way = way
        if way == _RECORDED:
            self._writer.write(command, queue[count - 1][_PACKET_ID])
        elif way == _PRESS and packet_id:
            # A gateway that is cut off from the cluster must leave the press to the next one.
            self._writer.check_quorum()
        else:
            self._writer.write(command)

    def _on_result(self, result: int, now_ms: int) -> None:
        """Finish the commands that were proposed, or leave them to be proposed again."""
        count = self._proposed
        self._proposed = 0
        last = self.queue[count - 1]
        may_double = self._way != _REPEATABLE and result == codes.INDETERMINATE
        if self._way == _PRESS and last[_PACKET_ID] and result == codes.COMMITTED:
            # The check has found a quorum, so take the press from the broker. Its write follows.
            self._client.acknowledge(last[_PACKET_ID])
            last[_PACKET_ID] = 0
            self._awaits_broker = True
        elif result in _RETRYABLE and not may_double and now_ms < last[_ARRIVAL_MS] + LATE_MS:
            self.queue[0][_DUE_MS] = now_ms + RETRY_MS
        elif result not in (codes.FENCED, codes.NO_SESSION):
            # With those two, an earlier gateway has taken the number, or the session was evicted.
            for _ in range(count - 1):
                self._finish("superseded")
            self._finish(RESULT_TEXTS[result])

    def _finish(self, result: str) -> None:
        """Dequeue the first command, publish its `result`, and acknowledge it to the broker."""
        name, text, packet_id, _, _, _ = self.queue.pop(0)
        if name:  # A probe has no result.
            echoed = "..." if text is None else text[:_ECHOED_MAX]
            result = "%s to %s: %s" % (name, echoed, result)
            self._client.publish(self._base + "result", result[:STATE_MAX], retain=False)
        if packet_id:  # The broker waits for an acknowledgement.
            self._client.acknowledge(packet_id)
