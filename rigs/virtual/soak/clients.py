"""Clients that read and change the store, and record all answers.

There are several links, each with several clients, so that requests overlap. Nothing here waits:
the main loop calls `step` again and again."""

import time

from raftnow.host_ui.client.link import clock_ms
from raftnow.host_ui.client.reads import REACHABLE_MS
from raftnow.host_ui.client.requests import DONE, STATE_INDETERMINATE, STATE_REJECTED
from raftnow.host_ui.model.linearizable import Operation, OperationHistory
from raftnow.raft.kvstore import KeyValueStore
from raftnow.raft.message import COMMITTED, INDETERMINATE, LEASE, LINEARIZABLE, REJECTED, STALE

KEYS = [*range(6), *"abcdef"]
THINK_S = 0.15  # average pause between an answer and the next request
TRIES = 5  # a change with an indeterminate result is tried at most so often
PATIENCE = 0.8  # the probability that a client tries it again
# New values are this far apart, so that additions do not lead from one to another.
_APART = 1 << 10
_DELTA_MAX = 100


def now_us() -> int:
    """The time in the history."""
    return time.monotonic_ns() // 1000


class Notes:
    """The history of all requests, and values that all clients share."""

    def __init__(self):
        self.history = OperationHistory()
        self.seen = KeyValueStore().values  # key -> the last value that any client has seen
        self._value = 0
        self._boots = {}  # (node, incarnation, epoch) -> its number in the history

    def new_value(self):
        """A value that nobody has written yet."""
        self._value += _APART
        return self._value

    def changed(self, client, called_us, change, command):
        """Record the result of `command`: `client` has asked for `change`, (kind, key,
        arguments), at `called_us`."""
        kind, key, arguments = change
        code = COMMITTED if command.state == DONE else INDETERMINATE
        if command.state == STATE_REJECTED:
            code = max(command.code, REJECTED)
        if code == COMMITTED and kind != "add":
            self.seen[key] = arguments[-1]
        told = {"key": key, "arguments": arguments, "code": code}
        self._note(client, kind, called_us, None if code == INDETERMINATE else now_us(), **told)

    def read(self, client, called_us, reading):
        """Record a read of the store by `client`."""
        if reading.values is None:
            return  # no node answered, so there is nothing to check
        told = {}
        if reading.level == STALE:
            boot = self._boots.setdefault((reading.node, *reading.boot), len(self._boots) + 1)
            told = {"node": reading.node, "boot": boot}
        else:
            self.seen.update(reading.values)
        told |= {"level": reading.level, "value": reading.values}
        self._note(client, "read", called_us, now_us(), **told)

    def _note(self, client, kind, called_us, returned_us, **told):
        asked = {"client": client, "kind": kind, "called_us": called_us}
        operation = Operation(**asked, returned_us=returned_us, **told)
        self.history.operations.append(operation)


class SoakClient:
    """The client `name` (one word) on `link`. It asks the nodes `nodes`; `random` chooses the
    requests."""

    def __init__(self, name, link, nodes, random, notes):
        self.name = name
        self.goes_on = True
        self._link = link
        self._nodes = nodes
        self._random = random
        self._notes = notes
        self._asked = None  # the Command or Reading that waits for an answer
        self._called_us = 0
        self._change = None  # (kind, key, arguments)
        self._tries = 0
        self._next_s = time.monotonic() + random.uniform(0, THINK_S)

    @property
    def idle(self):
        return self._asked is None

    def step(self):
        """Send a request if it is time, and record its answer. Call this again and again."""
        if self._asked is None:
            if self.goes_on and time.monotonic() >= self._next_s:
                self._ask()
        elif self._asked.finished and not self._insists():
            self.end()
            self._next_s = time.monotonic() + self._random.expovariate(1 / THINK_S)

    def end(self):
        """Record what is known now about the last request."""
        if self._asked is not None and self._change is None:
            self._notes.read(self.name, self._called_us, self._asked)
        elif self._asked is not None:
            self._notes.changed(self.name, self._called_us, self._change, self._asked)
        self._asked = None

    def _node(self):
        """A node that was heard recently; now and then any node."""
        nodes = self._link.client.nodes
        lately = [
            node
            for node in self._nodes
            if node in nodes and clock_ms() - nodes[node].last_seen_ms < REACHABLE_MS
        ]
        if not lately or self._random.random() < 0.03:
            lately = self._nodes
        return self._random.choice(lately)

    def _ask(self):
        random, client = self._random, self._link.client
        kind = random.choices(("set", "add", "cas", "read"), (30, 15, 20, 35))[0]
        self._called_us = now_us()
        self._tries = 1
        if kind == "read":
            level = random.choices((LINEARIZABLE, LEASE, STALE), (40, 30, 30))[0]
            self._change = None
            self._asked = client.read(self._node(), clock_ms(), level)
            return
        # Additions make it hard to check a key, so half of the keys have none.
        key = random.choice(KEYS[:6] if kind == "add" else KEYS)
        if kind == "set":
            arguments = (self._notes.new_value(),)
        elif kind == "add":
            arguments = (random.randint(1, _DELTA_MAX),)
        else:
            arguments = (self._notes.seen.get(key), self._notes.new_value())
        self._change = kind, key, arguments
        self._asked = client.ask(kind, self._node(), key, arguments, clock_ms())

    def _insists(self):
        """Send the same change to another node, with the same number. False if it is finished."""
        if self._change is None or self._asked is None or self._asked.state != STATE_INDETERMINATE:
            return False
        if self._tries == TRIES or self._random.random() > PATIENCE:
            return False
        self._tries += 1
        try:
            self._link.client.retry(self._asked, self._node(), clock_ms())
        except ValueError:
            return False  # the session has newer changes already
        return True
