"""The MQTT topics by which Home Assistant finds, shows and changes the cluster. CLUSTER is the
cluster's name:

    raftnow/CLUSTER/online             "online", or "offline": then the others may be old
    raftnow/CLUSTER/store/lamp         the value of the key "lamp"
    raftnow/CLUSTER/store/lamp/set     send a new value here
    raftnow/CLUSTER/node/3             the state of node 3, as JSON
    raftnow/CLUSTER/leader             the node that leads, or "none"
    raftnow/CLUSTER/result             the result of the last change

The broker keeps a change until it is committed: if this node dies before, the next one gets it.
Changes are made one at a time, in the order of their arrival.
"""

import json
from binascii import unhexlify

from raftnow.firmware.config_values import is_decimal
from raftnow.firmware.gateway.mqtt import (
    COMMAND_OPTIONS,
    RECEIVE_MAXIMUM,
    STATE_OPTIONS,
    MqttClient,
)
from raftnow.raft import message as codes
from raftnow.raft.kvstore import KEY_MAX_BYTES, STRING_MAX_BYTES, check_key, set_command
from raftnow.raft.message import const
from raftnow.raft.results import RESULT_TEXTS

_GONE_S = const(10)  # if no node serves by then, the broker says "offline", and forgets changes
_LATE_MS = const(10_000)  # a change that is not made by then is dropped: later, it would surprise
_AGAIN_MS = const(100)
_POLL_MS = const(1000)
_SILENT = const(3)  # a node that was not heard in this many looks is shown as away
_ECHOED_MAX = const(40)  # letters of a wanted value in "result"
# One more than a broker may leave unacknowledged, so that the answer to a ping can be read.
_QUEUE_MAX = RECEIVE_MAXIMUM + 1
_MESSAGES_PER_POLL = const(4)  # then the cluster's frames get their turn
_LEVEL_MAX = 3 * KEY_MAX_BYTES  # characters of a key in a topic, if each byte is escaped
_STALE_MAX = const(64)  # retained topics that wait to be corrected; a resync finds the others
_RESYNC_MS = const(30_000)  # at least from one resync to the next
_AGAIN = (codes.NO_LEADER, codes.BUSY, codes.INDETERMINATE)
_BIRTH = "homeassistant/status"
_OPTIONS: dict[str, dict] = {
    "switch": {"payload_on": "1", "payload_off": "0"},
    "number": {"min": -(2**31), "max": 2**31 - 1, "mode": "box"},
    "text": {"min": 1, "max": 128},
}


class BrokerConnection:
    """One connection to the broker. `replica`: a firmware.replica.Replica; `neighbours`: a
    firmware.radio.neighbours.Neighbours; `settings`: a firmware.gateway.gateway.GatewaySettings;
    `stream`: a firmware.gateway.mqtt.Stream; `writer`: a firmware.gateway.gateway.GatewayWriter."""

    def __init__(self, replica, neighbours, settings, stream, writer):
        self._replica = replica
        self._neighbours = neighbours
        self._writer = writer
        self._entities = settings.entities
        self._cluster_name = settings.cluster_name
        self._base = "raftnow/%s/" % level(self._cluster_name)
        self._id = "raftnow_" + identifier(self._cluster_name)
        self.is_online = False  # the broker has accepted the connection
        self._published = {}  # {key: value}: what we have published, so no more than the store
        self._index = None  # the broker has the whole store as of this entry
        self._position = 0  # where the search for changed keys continues
        self._stale = []  # [(key, component), or (node id, None)]: retained, and not true
        self._needs_resync = False
        self._resync_ms = 0  # no resync before this time
        self._health = {}  # {node, 0: the leader: [frames heard, silent looks, text sent]}
        self._poll_ms = 0
        self._commands = []  # changes that came: [(key, text or None if too long, number, time)]
        self._is_proposed = False  # the first of them
        self._ask_ms = 0  # when to propose it again
        will = self._base + "online", "offline"
        user = settings.user, settings.password
        self._client = MqttClient(stream, self._id, user, will, _GONE_S, replica.now_ms())

    def poll(self, now_ms):
        """Take a few messages of the broker, and send it one that it lacks. Raises
        firmware.gateway.mqtt.BrokerRejected, OSError."""
        client = self._client
        for _ in range(_MESSAGES_PER_POLL):
            # After a break, Mosquitto 2.0 sends more messages than we have asked for.
            message = client.poll(now_ms, len(self._commands) < _QUEUE_MAX)
            if message is None:
                break
            self._on_message(now_ms, *message)
        if self._commands:
            self._change(now_ms)
        if not client.has_space():
            return
        if not self.is_online:
            self.is_online = True
            filters = {self._base + "+/+": STATE_OPTIONS, _BIRTH: STATE_OPTIONS}
            filters[self._base + "store/+/set"] = COMMAND_OPTIONS
            client.subscribe(filters)
            client.publish(self._base + "online", "online")
            options = {"icon": "mdi:crown"}
            self._describe("sensor", "leader", "leader", "leader", options)
            options = {"icon": "mdi:message-reply-text", "entity_category": "diagnostic"}
            self._describe("sensor", "result", "result", "last change", options)
        elif now_ms >= self._poll_ms:
            self._poll_ms = now_ms + _POLL_MS
            self._publish_health()
        elif not self._publish_next_key():
            self._reconcile(now_ms)

    # What the broker gets.

    def _value(self, key):
        """The value of `key`. A switch that nobody has used is off."""
        value = self._replica.state_machine.values.get(key)
        if value is None and self._entities.get(key, {}).get("component") == "switch":
            return 0
        return value

    def _publish_next_key(self):
        """Send the next key that has changed; False at the end of a pass over all of them. The
        search continues where it stopped, so that a busy key does not starve the others."""
        applied_index = self._replica.raft.applied_index
        if self._index == applied_index:
            return False
        told = self._published
        position = 0
        for keys in (self._replica.state_machine.values, self._entities, told):
            for key in keys:
                position += 1
                if position <= self._position:
                    continue
                value = self._value(key)
                before = told.get(key)
                if value != before:
                    if value is None:
                        del told[key]
                    else:
                        told[key] = value
                    self._publish_change(key, before, value)
                    self._position = position
                    return True
        if not self._position:  # positions shift, so only a pass without a change is complete
            self._index = applied_index
        self._position = 0
        return False

    def _reconcile(self, now_ms: int) -> None:
        """Correct one stale topic. If there is none, begin a resync if one is due: publish
        everything again, and have the broker send all that it retains."""
        if self._stale:
            key, component = self._stale.pop()
            if component is None:
                if key not in self._members():
                    self._forget_node(key)
                return
            value = self._published.get(key)
            self._publish_value(key, value)
            if component != self._component(key, value):
                self._forget(component, "store_" + identifier(key))
        elif self._needs_resync and now_ms >= self._resync_ms:
            self._needs_resync = False
            self._resync_ms = now_ms + _RESYNC_MS
            self._published, self._health, self._index = {}, {}, None
            self._client.subscribe({self._base + "+/+": STATE_OPTIONS})

    def _publish_value(self, key: int | str, value: int | str | None) -> None:
        topic = "%sstore/%s" % (self._base, level(key))
        self._client.publish(topic, "" if value is None else str(value))

    def _publish_change(self, key, before, value):
        """Send `value` of `key`, where the broker has `before`. None: the key is missing."""
        state = "store/" + level(key)
        self._publish_value(key, value)
        component, was = self._component(key, value), self._component(key, before)
        name = "store_" + identifier(key)
        if was != component and was:
            self._forget(was, name)
        if was == component or not component:
            return
        options: dict = dict(_OPTIONS.get(component, {}))
        if component == "switch" and isinstance(value, str):
            options = {"payload_on": "on", "payload_off": "off"}
        if not component.endswith("sensor"):
            options.update({"command_topic": self._base + state + "/set", "qos": 1})
        options.update(self._entities.get(key, {}))
        options.pop("component", None)
        title = "key %d" % key if isinstance(key, int) else key
        self._describe(component, name, state, title, options)

    def _component(self, key, value):
        """The kind of entity in Home Assistant; None if the key is missing."""
        if value is None:
            return None
        component = self._entities.get(key, {}).get("component")
        if component:
            return component
        if value == "on" or value == "off":
            return "switch"
        return "text" if isinstance(value, str) else "number"

    def _publish_health(self):
        """Send who leads, and which nodes were heard recently."""
        raft = self._replica.raft
        self._neighbours.listen()
        nodes = self._members()
        self._publish_state(0, "leader", str(raft.leader or "none"))
        for node in nodes:
            if not self._client.has_space():
                return  # the others have their turn at the next look
            one = self._health.setdefault(node, [0, 0, None])
            frames = self._neighbours.count(node)
            one[1] = 0 if frames != one[0] or node == raft.id else one[1] + 1
            one[0] = frames
            is_new = one[2] is None
            health = {"reachable": one[1] < _SILENT}
            if health["reachable"]:
                health["role"] = "leader" if node == raft.leader else "follower"
            state = "node/%d" % node
            self._publish_state(node, state, json.dumps(health))
            if is_new:
                options = {
                    "value_template": "{{ 'ON' if value_json.reachable else 'OFF' }}",
                    "json_attributes_topic": self._base + state,
                    "device_class": "connectivity",
                    "entity_category": "diagnostic",
                }
                title = "node %d" % node
                self._describe("binary_sensor", "node_%d" % node, state, title, options)
        for node in list(self._health):
            if node and node not in nodes and self._client.has_space():
                del self._health[node]
                self._forget_node(node)

    def _members(self) -> set:
        """The ids of all voters and learners."""
        configuration = self._replica.raft.configuration
        return {peer & 0xFF for peer in configuration.voters + configuration.learners}

    def _forget_node(self, node: int) -> None:
        self._client.publish("%snode/%d" % (self._base, node), "")
        self._forget("binary_sensor", "node_%d" % node)

    def _publish_state(self, key, topic, text):
        one = self._health.setdefault(key, [0, 0, None])
        if one[2] != text:
            one[2] = text
            self._client.publish(self._base + topic, text)

    def _describe(self, component, name, state, title, options):
        """Send the message by which Home Assistant finds an entity."""
        config = {
            "name": title,
            "unique_id": "%s_%s" % (self._id, name),
            "state_topic": self._base + state,
            "availability_topic": self._base + "online",
            "device": {
                "identifiers": [self._id],
                "name": self._cluster_name,
                "manufacturer": "raftnow",
            },
        }
        config.update(options)
        self._forget(component, name, json.dumps(config))

    def _forget(self, component, name, config=""):
        topic = "homeassistant/%s/%s/%s/config" % (component, self._id, name)
        self._client.publish(topic, config)

    # What comes from the broker.

    def _on_message(self, now_ms, topic, data, number):
        """Any client of the broker can send anything here, and can add subscriptions to our
        session."""
        try:
            text = str(data, "utf-8") if len(data) <= STRING_MAX_BYTES else None
        except ValueError:
            text = ""
        levels = topic[len(self._base) :].split("/") if topic.startswith(self._base) else []
        if len(levels) == 3 and levels[0] == "store" and levels[2] == "set":
            name = levels[1]
            if len(name) > _LEVEL_MAX:
                name, text = name[:_ECHOED_MAX], None
            self._commands.append((name, text, number, now_ms))
            return
        if number:
            self._client.acknowledge(number)
        if topic == _BIRTH and text == "online":  # Home Assistant has started
            self._needs_resync = True
        elif text and len(levels) == 2:
            stale = self._stale_topic(levels[0], levels[1], text)
            if stale is None or stale in self._stale:
                return
            if len(self._stale) < _STALE_MAX:
                self._stale.append(stale)
            elif not self._needs_resync:
                self._needs_resync = True
                self._resync_ms = now_ms + _RESYNC_MS

    def _stale_topic(self, part: str, name: str, text: str) -> tuple | None:
        """The broker has `text` at the topic `part`/`name`, perhaps from an earlier gateway.
        Returns an item for `_stale`; None if that is true, or if no gateway can have sent it."""
        try:
            key, before = key_of(name), typed(None, text)
            check_key(key)
        except ValueError:
            return None
        if level(key) != name:
            return None
        if part == "node" and isinstance(key, int) and 0 < key < codes.FIRST_CLIENT_ID:
            return None if key in self._members() else (key, None)
        value = self._value(key)
        if part != "store" or value is not None and text == str(value):
            return None
        component = self._component(key, before)
        is_replaced_anyway = key not in self._published and component == self._component(key, value)
        return None if is_replaced_anyway else (key, component)

    def _change(self, now_ms):
        """Go on with the first change that waits."""
        result = self._writer.result
        if result is None:  # the write under way may be that of an earlier connection
            return
        if not self._is_proposed:
            # The next gateway repeats every change whose acknowledgement the broker lacks. So that
            # this is only the last one, wait for the broker, unless its answer cannot be read.
            is_acknowledged = self._client.is_flushed() or len(self._commands) == _QUEUE_MAX
            if is_acknowledged and now_ms >= self._ask_ms:
                self._propose(*self._commands[0][:2])
        elif result in _AGAIN and now_ms - self._commands[0][3] < _LATE_MS:
            self._is_proposed = False
            self._ask_ms = now_ms + _AGAIN_MS
        else:
            self._finish(RESULT_TEXTS[result])

    def _propose(self, name: str, text: str | None) -> None:
        try:
            if text is None:
                what = "too long: a key has at most %d bytes, and a value %d"
                raise ValueError(what % (KEY_MAX_BYTES, STRING_MAX_BYTES))
            if not text:
                raise ValueError("there is no text")
            key = key_of(name)
            command = set_command(key, typed(self._replica.state_machine.values.get(key), text))
        except ValueError as error:
            self._finish(str(error))
            return
        self._is_proposed = True
        self._writer.write(command)

    def _finish(self, result):
        name, text, number, _ = self._commands.pop(0)
        self._is_proposed = False
        result = "%s to %s: %s" % (name, "..." if text is None else text[:_ECHOED_MAX], result)
        self._client.publish(self._base + "result", result, False)
        if number:  # the broker waits for an acknowledgement
            self._client.acknowledge(number)


def typed(present, text):
    """The value that `text` means for a key that holds `present`: one of the same type. In an
    empty key, digits become a number. Raises ValueError."""
    if isinstance(present, str):
        return text
    pop_int, _, rest = text.strip().partition(".")
    digits = pop_int[1:] if pop_int[:1] in ("-", "+") else pop_int
    if is_decimal(digits) and not rest.strip("0"):
        return int(pop_int)
    if present is None:
        return text
    text = "it must be an integer, as there is one (%d): for a string, delete it first"
    raise ValueError(text % present)


def level(text):
    """`text` as one level of an MQTT topic: characters that cannot be there are percent-encoded."""
    return "".join([c if _is_legal_in_level(c) else _percent_encoded(c) for c in str(text)])


def _is_legal_in_level(character: str) -> bool:
    """A broker may disconnect a client that sends control characters or Unicode noncharacters
    (MQTT 5, 1.5.4)."""
    code = ord(character)
    is_control = code < 0x20 or 0x7F <= code <= 0x9F
    is_noncharacter = 0xFDD0 <= code <= 0xFDEF or code & 0xFFFE == 0xFFFE
    return not (is_control or is_noncharacter or character in "%/+#")


def _percent_encoded(character: str) -> str:
    return "".join(["%%%02X" % byte for byte in character.encode()])


def key_of(part):
    """The key whose `level` is `part`. Raises ValueError."""
    first, *others = part.encode().split(b"%")
    data = first + b"".join([unhexlify(one[:2]) + one[2:] for one in others])
    name = str(data, "utf-8")
    return int(name) if data.isdigit() else name  # of bytes: only ASCII digits count


def identifier(text):
    """`text` in letters that Home Assistant allows in ids. Different texts get different ids."""
    return "".join([c if _is_plain(c) else "_%x_" % ord(c) for c in str(text)])


def _is_plain(letter):
    return "0" <= letter <= "9" or "a" <= letter <= "z" or "A" <= letter <= "Z" or letter == "-"
