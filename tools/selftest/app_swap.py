"""Replacing the owner's app with the test's, and putting it back.

A node stays with the test's app, even through a power cut, for as long as the host renews its
request (harness.py). `end` needs no knowledge of the test, so it works after any interruption.
"""

import contextlib
from collections.abc import Collection
from pathlib import Path
from typing import NamedTuple

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.connection.link import Link, LinkError
from raftnow.client.connection.tasks import complete
from raftnow.client.errors import UserError
from raftnow.client.operations import admin
from raftnow.client.operations.members import current_members
from raftnow.client.protocol.requests import DONE
from raftnow.client.status.app_status import TEST_APP, AppStatus
from raftnow.client.text.advice import command_line
from raftnow.firmware.interfaces import Value
from raftnow.firmware.node.admin import ADMIN_TEST_APP
from raftnow.firmware.store.encoding import TEST_PREFIX, VALUE_MAX_BYTES
from raftnow.firmware.store.kvstore import delete_command, set_command
from raftnow.raft.wire.message import COMMITTED
from raftnow.tools.admin import backup, settings
from raftnow.tools.admin.saved_time import SavedTime
from raftnow.tools.admin.upload import read_app_statuses, send
from raftnow.tools.app import packing
from raftnow.tools.selftest import clients
from raftnow.tools.selftest.on_board import raftnow_selftest
from raftnow.tools.selftest.results import ids

PATIENCE_S = 60  # for anything that a working cluster does within seconds
_ANSWER_S = 5
_PAUSE_S = 0.3
_SHORT_BYTES = 32  # enough for a task, and for each answer but the latencies
_CALLS = 3  # A node that has answered none of this many requests is left out.


class Participants(NamedTuple):
    """The nodes of the cluster under test."""

    members: dict[int, int]  # {id: role}
    awake: list[int]  # those that answer


def participants(link: Link, cluster: ClusterConfig) -> Participants:
    """Find out which nodes can take part in a test.

    Raises:
        UserError: The cluster has no leader, or must not be tested now.
    """
    members = complete(current_members(link))
    if link.transport.is_simulated:
        raise UserError("the self-test is for real boards: name their file with --cluster")

    unreachable = set(members) - set(cluster.non_voters)
    statuses: dict[int, AppStatus] = {}
    for _ in range(_CALLS):
        answers = complete(read_app_statuses(link, sorted(unreachable)))
        statuses |= {node: status for node, status in answers.items() if status}
        unreachable -= statuses.keys()

    # The test's resets would count against a trial, and could roll it back.
    if any(status.is_on_trial for status in statuses.values()):
        raise UserError("the app that was pushed last is still on trial: try again in two minutes")
    for report in complete(settings.read_reports(link, statuses, _ANSWER_S)).values():
        if report.turn or report.trial > 0:
            raise UserError("the settings that were pushed last are on trial: try again later")
    return Participants(members, sorted(statuses))


def begin(link: Link, members: dict[int, int], saved_time: SavedTime | None = None) -> list[int]:
    """Let `members`, {id: role}, run the test's app. Return those that do. Raises UserError.

    Each node restarts, to release its pins. `saved_time` is as for `end`.
    """
    saved_time = saved_time or SavedTime(link)
    app = packing.load(Path(raftnow_selftest.__file__))
    nodes = sorted(complete(send(link, app, members, "the test's app")).holds)
    late = _switch(link, nodes, app.number)
    if late:
        raise UserError(
            f"the test's app has not started on {ids(late)}: see {command_line('status')}"
        )
    saved_time.restore(link)
    _delete_keys(link)  # An earlier test may have left some.
    return nodes


def has_room(link: Link, cluster: ClusterConfig, nodes: Collection[int]) -> bool:
    """Return True if the store can take all keys that the test has at one time."""
    # All nodes have the same limits on the store, so the config of node 1 will do.
    store = cluster.firmware_config(1).new_state_machine()
    current = complete(backup.read_store(link))
    store.restore([current.snapshot()])

    values: dict[str, Value] = dict.fromkeys((*clients.REGISTERS, clients.COUNTER), 1 << 20)
    values[raftnow_selftest.SCRATCH] = 1 << 20
    values |= {raftnow_selftest.key_of(node): "x" * _SHORT_BYTES for node in nodes}
    # Only one node at a time has a long answer.
    values[raftnow_selftest.key_of(min(nodes))] = "x" * VALUE_MAX_BYTES
    return all(store.apply(set_command(*pair)) == COMMITTED for pair in values.items())


def end(
    link: Link, nodes: Collection[int], must_restart: bool, saved_time: SavedTime | None = None
) -> None:
    """Delete the test's keys, and give `nodes` their app back, and the time of day.

    With `must_restart`, each node that is in a test restarts first. That returns the heap that the
    faults and the lock have taken. `saved_time` is the time from before the test, if it is known.

    Raises:
        UserError: The cluster has no leader, or one of the nodes does not answer.
    """
    # Whatever fails here, the nodes must still be told to end the test.
    with contextlib.suppress(UserError):
        saved_time = saved_time or SavedTime(link)
    with contextlib.suppress(UserError):
        complete(link.wait_leader(PATIENCE_S))
        _delete_keys(link)  # The owner's app is not to see them.
    for node, status in complete(
        read_app_statuses(link, sorted(nodes) if must_restart else [])
    ).items():
        if status and status.name == TEST_APP:
            with contextlib.suppress(LinkError):
                complete(admin.restart(link, node, PATIENCE_S))

    try:
        if saved_time:
            saved_time.restore(link)  # The owner's app is to find it when it starts.
    finally:
        late = _switch(link, nodes, 0)
    _delete_keys(link)  # A write may have been under way.
    if late:
        raise UserError(f"{ids(late)} may still run the test's app")


def commit(link: Link, command: bytes) -> None:
    """Repeat an idempotent `command` until it is committed. Raises LinkError."""
    end_s = link.monotonic_s() + PATIENCE_S
    while True:
        complete(link.wait_leader(PATIENCE_S))
        result = complete(
            link.wait_result(link.client.propose(None, command, link.now_ms()), PATIENCE_S)
        )
        if result.state == DONE:
            return
        if link.monotonic_s() > end_s:
            raise LinkError(f"no write was committed for {PATIENCE_S} s: {result.text}")
        complete(link.sleep(_PAUSE_S))


def _delete_keys(link: Link) -> None:
    for key in complete(backup.read(link)):
        if key.startswith(TEST_PREFIX):
            commit(link, delete_command(key))


def _switch(link: Link, nodes: Collection[int], number: int) -> list[int]:
    """Let `nodes` run the test app `number`, or with 0 their own. Return those that do not."""
    client = link.client
    untold = set(nodes)
    late = set(nodes)
    end_s = link.monotonic_s() + PATIENCE_S
    while late and link.monotonic_s() < end_s:
        requests = {
            n: client.admin_request(n, ADMIN_TEST_APP, number, link.now_ms()) for n in untold
        }
        for node, request in requests.items():
            if complete(link.wait_result(request, PATIENCE_S)).state == DONE:
                untold.remove(node)

        complete(link.sleep(_PAUSE_S))
        for node, status in complete(read_app_statuses(link, sorted(late - untold))).items():
            # The name changes only when the previous app has ended.
            if status and (status.name == TEST_APP) == bool(number):
                late.remove(node)
    return sorted(late)
