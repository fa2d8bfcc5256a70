"""The nodes' crash logs, which tell a crash from the test's own restarts of a board."""

import re
from typing import NamedTuple

from raftnow.host_ui.client.connection.link import LinkError
from raftnow.host_ui.client.operations.logs import CRASH, LogFollower
from raftnow.tools.selftest.harness import Harness
from raftnow.tools.selftest.takeover import PATIENCE_S

# The first line of an entry (firmware.board.supervisor). The reason ends before the arguments of an
# exception, which may hold the owner's data.
_ENTRY = re.compile(CRASH + r"start (\d+), (\d+) ms, after [a-z ]+: ([^(]*)")
_APP_NAME = "raftnow_selftest"


class Entry(NamedTuple):
    """What `node` has logged, `at_ms` after its start with the number `start`."""

    node: int
    start: int
    at_ms: int
    reason: str


def read(harness: Harness) -> set[Entry]:
    """Return the entries in the crash logs of all nodes in the test. Raises LinkError."""
    link = harness.link
    follower = LogFollower(link.client, harness.nodes, with_old_crashes=True)
    entries: set[Entry] = set()

    def has_read_all() -> bool:
        for line in follower.tick(link.now_ms()):
            match = _ENTRY.match(line.text)
            # An error of the app restarts no board.
            if match and _APP_NAME not in match[3]:
                entries.add(Entry(line.node, int(match[1]), int(match[2]), match[3].strip()))
        return all(map(follower.is_complete, harness.nodes))

    if not harness.wait(PATIENCE_S, has_read_all):
        raise LinkError(f"after {PATIENCE_S} s, not all nodes have sent their crash logs")
    return entries
