"""Clients that read and write the store, and record a history of their operations.

There are several links, each with several clients, so that requests overlap. Nothing here blocks:
the main loop polls `step`.
"""

import time
from collections.abc import Sequence
from pathlib import Path
from random import Random

from raftnow.host_ui.client.connection.link import Link, clock_ms
from raftnow.host_ui.client.protocol.reads import REACHABLE_MS
from raftnow.host_ui.client.protocol.requests import (
    DONE,
    STATE_INDETERMINATE,
    STATE_REJECTED,
    Command,
    Reading,
)
from raftnow.raft.message import COMMITTED, INDETERMINATE, LEASE, LINEARIZABLE, REJECTED, STALE
from raftnow.tools.sim.checks.linearizability import Applied, OperationHistory, Read, Write

KEYS = "012345abcdef"
THINK_S = 0.15  # mean think time between a response and the next request
# A write whose result is indeterminate is attempted at most this many times.
TRIES = 5
RETRY_PROBABILITY = 0.8  # the probability of each retry
# This share of the requests may go to an unreachable node.
_ANY_NODE_PROBABILITY = 0.03
# The values that clients write are this far apart, so that `add` does not turn one into another.
_VALUE_STEP = 1 << 10
_DELTA_MAX = 100


def now_us() -> int:
    """Return the current timestamp for the history."""
    return time.monotonic_ns() // 1000


class Notes:
    """The operation history, and the state that all clients share."""

    def __init__(self) -> None:
        self.history = OperationHistory()
        # This maps each key to the last value that any client has read.
        self.seen = {}
        self._value = 0

    def new_value(self) -> int:
        """Return a value that has never been written."""
        self._value += _VALUE_STEP
        return self._value

    def record_write(self, client: str, called_us: int, command: Command) -> None:
        """Record a write, with the result that `command` has now."""
        if command.state == DONE:
            code = COMMITTED
        elif command.state == STATE_REJECTED:
            # REJECTED is the lowest rejection code. Use it if the command has no rejection code.
            code = max(command.code, REJECTED)
        else:
            code = INDETERMINATE
        write = Write(
            client=client,
            command=command.data,
            called_us=called_us,
            returned_us=None if code == INDETERMINATE else now_us(),
            code=code,
            index=command.log_index,
            value=command.output if code == COMMITTED else None,
        )
        self.history.writes.append(write)

    def record_read(self, client: str, called_us: int, reading: Reading) -> None:
        """Record a read of the store by `client`."""
        values = reading.values_as(dict)
        if values is None:
            # No node has answered, so there is nothing to check.
            return
        assert reading.boot is not None

        if reading.level != STALE:
            # Later compare-and-set requests use these as their expected values.
            self.seen.update(values)
        read = Read(
            client=client,
            called_us=called_us,
            returned_us=now_us(),
            values=values,
            level=reading.level,
            boot=(reading.node, *reading.boot),
        )
        self.history.reads.append(read)

    def load_applied(self, log: Path) -> None:
        """Record when each command in the boards' `applied_log` was first applied."""
        lines = [line.split(" ") for line in log.read_text().splitlines()]
        first_applications = {}
        # Sort the lines by their time, so that `setdefault` keeps each command's earliest line.
        for at_us, index, position, command in sorted(lines, key=lambda line: int(line[0])):
            applied = Applied(int(at_us), int(index), bytes.fromhex(command))
            first_applications.setdefault((index, position, command), applied)
        self.history.applied = list(first_applications.values())


class SoakClient:
    """A client that sends random requests to `nodes` over `link`. `name` must be one word."""

    def __init__(
        self, name: str, link: Link, nodes: Sequence[int], random: Random, notes: Notes
    ) -> None:
        self.name = name
        self.is_active = True
        self._link = link
        self._nodes = nodes
        self._random = random
        self._notes = notes
        self._pending = None  # the pending Command or Reading
        self._called_us = 0
        self.commits = 0
        self._tries = 0
        self._next_request_at_s = time.monotonic() + random.uniform(0, THINK_S)

    @property
    def is_idle(self) -> bool:
        return self._pending is None

    def step(self) -> None:
        """Send a request if one is due, or record a response. Call this repeatedly."""
        if self._pending is None:
            if self.is_active and time.monotonic() >= self._next_request_at_s:
                self._send_request()
        elif self._pending.finished:
            was_sent_again = self._retry()
            if not was_sent_again:
                self.end()
                self._next_request_at_s = time.monotonic() + self._random.expovariate(1 / THINK_S)

    def end(self) -> None:
        """Record the pending request with its current result, even if it has not finished."""
        if isinstance(self._pending, Reading):
            self._notes.record_read(self.name, self._called_us, self._pending)
        elif self._pending is not None:
            self._notes.record_write(self.name, self._called_us, self._pending)
            if self._pending.state == DONE:
                self.commits += 1
        self._pending = None

    def _choose_node(self) -> int:
        """Pick a node that was recently reachable or, occasionally, any node."""
        nodes = self._link.client.nodes
        reachable = [
            node
            for node in self._nodes
            if node in nodes and clock_ms() - nodes[node].last_seen_ms < REACHABLE_MS
        ]
        if not reachable or self._random.random() < _ANY_NODE_PROBABILITY:
            return self._random.choice(self._nodes)
        return self._random.choice(reachable)

    def _send_request(self) -> None:
        """Send a random read or write, and keep it in `_pending`."""
        random = self._random
        client = self._link.client
        kind = random.choices(("set", "add", "cas", "read"), weights=(30, 15, 20, 35))[0]
        self._called_us = now_us()
        self._tries = 1
        if kind == "read":
            level = random.choices((LINEARIZABLE, LEASE, STALE), weights=(40, 30, 30))[0]
            self._pending = client.read(self._choose_node(), clock_ms(), level)
            return

        key = random.choice(KEYS)
        if kind == "set":
            arguments = (self._notes.new_value(),)
        elif kind == "add":
            arguments = (random.randint(1, _DELTA_MAX),)
        else:
            # The arguments of `cas` are the expected value and the new value.
            arguments = (self._notes.seen.get(key), self._notes.new_value())
        self._pending = client.ask(kind, self._choose_node(), key, arguments, clock_ms())

    def _retry(self) -> bool:
        """If the pending write is indeterminate, decide at random whether to send it again.

        The retry keeps its sequence number. Returns True if the write was sent again.
        """
        if not isinstance(self._pending, Command) or self._pending.state != STATE_INDETERMINATE:
            return False
        if self._tries == TRIES or self._random.random() > RETRY_PROBABILITY:
            return False
        self._tries += 1
        try:
            self._link.client.retry(self._pending, self._choose_node(), clock_ms())
        except ValueError:
            # The write cannot be retried, because its session already has newer writes.
            return False
        return True
