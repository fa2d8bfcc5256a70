"""The MQTT topics by which Home Assistant finds, shows and changes the cluster. ROOM is the
cluster's name:

    raftnow/ROOM/online             "online", or "offline": then the others may be old
    raftnow/ROOM/database/lamp      the value of the place "lamp"
    raftnow/ROOM/database/lamp/set  send a new value here
    raftnow/ROOM/board/3            the state of board 3, as JSON
    raftnow/ROOM/leader             the board that leads, or "none"
    raftnow/ROOM/result             the outcome of the last change

The broker keeps a change until it is committed: if this board dies before, the next one gets it.
"""

import json

from raftnow.firmware.home.mqtt import OBEY, SEE, WANTED_MAX, Client
from raftnow.raft import message as codes
from raftnow.raft.database import set_command
from raftnow.raft.message import const
from raftnow.raft.outcomes import OUTCOME_TEXTS

_GONE_S = const(10)  # if no board serves by then, the broker says "offline", and forgets changes
_LATE_MS = const(10_000)  # a change that is not made by then is dropped: later, it would surprise
_AGAIN_MS = const(100)
_LOOK_MS = const(1000)
_SILENT = const(3)  # a board that was not heard in this many looks is shown as away
_SAID_MAX = const(40)  # letters of a wanted value in "result"
_AGAIN = (codes.NO_LEADER, codes.BUSY, codes.UNKNOWN)
_BIRTH = "homeassistant/status"
_OPTIONS: dict[str, dict] = {
    "switch": {"payload_on": "1", "payload_off": "0"},
    "number": {"min": -(2**31), "max": 2**31 - 1, "mode": "box"},
    "text": {"min": 1, "max": 128},
}


class Home:
    """One connection to the broker. `driver`: a firmware.driver.Driver; `settings`: a
    firmware.home.gateway.Settings; `stream`: a firmware.home.mqtt.Stream."""

    def __init__(self, driver, settings, stream):
        self._driver = driver
        self._things = settings.things
        self._room = settings.room
        self._base = "raftnow/%s/" % level(self._room)
        self._id = "raftnow_" + identifier(self._room)
        self.is_served = False  # the broker has accepted the connection
        self._told = {}  # {place: value}: what the broker has
        self._index = None  # the broker has the whole database as of this entry
        self._health = {}  # {board, 0: the leader: [frames heard, silent looks, text sent]}
        self._look_ms = 0
        self._wanted = []  # changes that came: [(place, text, number, time)]
        self._outcome = None  # of the first of them; 0: not known yet; None: not proposed yet
        self._ask_ms = 0  # when to propose it again
        will = self._base + "online", "offline"
        user = settings.user, settings.password
        self._client = Client(stream, self._id, user, will, _GONE_S, driver.now_ms())

    def turn(self, now_ms):
        """Take one message of the broker, and send it one that it lacks. Raises
        firmware.home.mqtt.Refused, OSError."""
        client = self._client
        # After a break, Mosquitto 2.0 sends more messages than we have asked for.
        heard = client.turn(now_ms, len(self._wanted) < WANTED_MAX)
        if heard is not None:
            self._hear(now_ms, *heard)
        if self._wanted:
            self._change(now_ms)
        if not client.has_room():
            return
        if not self.is_served:
            self.is_served = True
            filters = {self._base + "+/+": SEE, _BIRTH: SEE}
            filters[self._base + "database/+/set"] = OBEY
            client.subscribe(filters)
            client.publish(self._base + "online", "online")
            options = {"icon": "mdi:crown"}
            self._describe("sensor", "leader", "leader", "leader", options)
            options = {"icon": "mdi:message-reply-text", "entity_category": "diagnostic"}
            self._describe("sensor", "result", "result", "last change", options)
        elif now_ms >= self._look_ms:
            self._look_ms = now_ms + _LOOK_MS
            self._tell_health()
        else:
            self._tell_place()

    # What the broker gets.

    def _value(self, place):
        """The value of `place`. A switch that nobody has used is off."""
        value = self._driver.machine.values.get(place)
        if value is None and self._things.get(place, {}).get("component") == "switch":
            return 0
        return value

    def _tell_place(self):
        """Send the next place that has changed."""
        applied_index = self._driver.raft.applied_index
        if self._index == applied_index:
            return
        told = self._told
        for places in (self._driver.machine.values, self._things, told):
            for place in places:
                value = self._value(place)
                before = told.get(place)
                if value != before:
                    if value is None:
                        del told[place]
                    else:
                        told[place] = value
                    self._tell_change(place, before, value)
                    return
        self._index = applied_index

    def _tell_change(self, place, before, value):
        """Send `value` of `place`, where the broker has `before`. None: the place is empty."""
        state = "database/" + level(place)
        self._client.publish(self._base + state, "" if value is None else str(value))
        component, was = self._component(place, value), self._component(place, before)
        name = "database_" + identifier(place)
        if was != component and was:
            self._forget(was, name)
        if was == component or not component:
            return
        options: dict = dict(_OPTIONS.get(component, {}))
        if component == "switch" and isinstance(value, str):
            options = {"payload_on": "on", "payload_off": "off"}
        if not component.endswith("sensor"):
            options.update({"command_topic": self._base + state + "/set", "qos": 1})
        options.update(self._things.get(place, {}))
        options.pop("component", None)
        title = "place %d" % place if isinstance(place, int) else place
        self._describe(component, name, state, title, options)

    def _component(self, place, value):
        """The kind of entity in Home Assistant; None if the place is empty."""
        if value is None:
            return None
        component = self._things.get(place, {}).get("component")
        if component:
            return component
        if value == "on" or value == "off":
            return "switch"
        return "text" if isinstance(value, str) else "number"

    def _tell_health(self):
        """Send who leads, and which boards were heard recently."""
        raft = self._driver.raft
        neighbours = self._driver.requests.listen()
        boards = {who & 0xFF for who in raft.configuration.identities}
        self._tell_state(0, "leader", str(raft.leader or "none"))
        for board in boards:
            if not self._client.has_room():
                return  # the others have their turn at the next look
            one = self._health.setdefault(board, [0, 0, None])
            frames = neighbours.count(board)
            one[1] = 0 if frames != one[0] or board == raft.me else one[1] + 1
            one[0] = frames
            is_new = one[2] is None
            health = {"heard": one[1] < _SILENT}
            if health["heard"]:
                health["role"] = "leader" if board == raft.leader else "follower"
            state = "board/%d" % board
            self._tell_state(board, state, json.dumps(health))
            if is_new:
                options = {
                    "value_template": "{{ 'ON' if value_json.heard else 'OFF' }}",
                    "json_attributes_topic": self._base + state,
                    "device_class": "connectivity",
                    "entity_category": "diagnostic",
                }
                title = "board %d" % board
                self._describe("binary_sensor", "board_%d" % board, state, title, options)
        for board in list(self._health):
            if board and board not in boards and self._client.has_room():
                del self._health[board]
                self._client.publish("%sboard/%d" % (self._base, board), "")
                self._forget("binary_sensor", "board_%d" % board)

    def _tell_state(self, key, topic, text):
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
            "device": {"identifiers": [self._id], "name": self._room, "manufacturer": "raftnow"},
        }
        config.update(options)
        self._forget(component, name, json.dumps(config))

    def _forget(self, component, name, config=""):
        topic = "homeassistant/%s/%s/%s/config" % (component, self._id, name)
        self._client.publish(topic, config)

    # What comes from the broker.

    def _hear(self, now_ms, topic, data, number):
        try:
            text = str(data, "utf-8")
        except ValueError:
            text = ""
        if topic == _BIRTH:
            if text == "online":  # Home Assistant has started: send everything again
                self._told = {}
                self._health = {}
                self._index = None
            return
        part, name, *others = topic[len(self._base) :].split("/")
        if others:
            self._wanted.append((name, text, number, now_ms))
        elif text and part == "database":
            self._correct(name, text)
        elif text and part == "board" and name.isdigit():
            self._health.setdefault(int(name), [0, 0, None])  # it may be no member any more

    def _correct(self, name, text):
        """The broker has kept `text` of a place, from a board that served before."""
        try:
            place, before = place_of(name), typed(None, text)
        except ValueError:
            return  # another program has sent it
        value = self._value(place)
        is_other = self._component(place, before) != self._component(place, value)
        if is_other or place in self._told and text != str(value):
            self._told[place] = before
            self._index = None

    def _change(self, now_ms):
        """Go on with the first change that waits."""
        name, text, _, since_ms = self._wanted[0]
        if self._outcome is None:
            if now_ms < self._ask_ms:
                return
            try:
                if not text:
                    raise ValueError("there is no text")
                place = place_of(name)
                command = set_command(place, typed(self._driver.machine.values.get(place), text))
            except ValueError as error:
                self._finish(str(error))
                return
            self._outcome = 0
            self._driver.propose(command, self._on_outcome)
        elif self._outcome in _AGAIN and now_ms - since_ms < _LATE_MS:
            self._outcome = None
            self._ask_ms = now_ms + _AGAIN_MS
        elif self._outcome:
            self._finish(OUTCOME_TEXTS[self._outcome])

    def _on_outcome(self, code, index, term):
        self._outcome = code

    def _finish(self, result):
        name, text, number, _ = self._wanted.pop(0)
        self._outcome = None
        result = "%s to %s: %s" % (name, text[:_SAID_MAX], result)
        self._client.publish(self._base + "result", result, False)
        if number:  # the broker waits for an acknowledgement
            self._client.acknowledge(number)


def typed(present, text):
    """The value that `text` means for a place that holds `present`: one of the same type. In an
    empty place, digits become a number. Raises ValueError."""
    if isinstance(present, str):
        return text
    whole, _, rest = text.strip().partition(".")
    digits = whole[1:] if whole[:1] in ("-", "+") else whole
    if digits.isdigit() and not rest.strip("0"):
        return int(whole)
    if present is None:
        return text
    text = "it must be a whole number, as there is one (%d): for a text, delete it first"
    raise ValueError(text % present)


def level(text):
    """`text` as one level of an MQTT topic."""
    return "".join(["%%%02X" % ord(c) if c in "%/+#" or c < " " else c for c in str(text)])


def place_of(part):
    """The place whose `level` is `part`."""
    first, *others = part.split("%")
    name = first + "".join([chr(int(one[:2], 16)) + one[2:] for one in others])
    return int(name) if name.isdigit() else name


def identifier(text):
    """`text` in letters that Home Assistant allows in ids. Different texts get different ids."""
    return "".join([c if _is_plain(c) else "_%x_" % ord(c) for c in str(text)])


def _is_plain(letter):
    return "0" <= letter <= "9" or "a" <= letter.lower() <= "z" or letter == "-"
