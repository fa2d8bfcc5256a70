"""Five virtual boards: snapshots, damaged journals and removed nodes. Also the demo process."""

import os
import signal
import socket
import subprocess
import sys

import pytest

from raftnow.client.connection.link import LinkError
from raftnow.client.connection.tasks import complete
from raftnow.client.operations import admin
from raftnow.client.paths import ROOT
from raftnow.client.protocol import queries
from raftnow.firmware.flash.ring_storage import RingStorage
from raftnow.firmware.node.admin import ADMIN_PROMOTE, ADMIN_REMOVE
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.wire.message import LEARNER, REMOVED, SNAPSHOT, VOTER
from raftnow.tools.image import partitions
from raftnow.tools.sim.hardware.memory_flash import MemoryFlash
from tests.rigs.portable import nor
from tests.rigs.virtual.cluster import VirtualCluster
from tests.support.harness.waiting import REAL_WAIT_S, WAIT_S
from tests.support.stores import stores_read_by

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]

RAFTNOW = [sys.executable, "-m", "raftnow"]


@pytest.fixture(scope="module")
def demo():
    """A cluster whose tick counters wrap 20 s after each boot. The wrap must have no effect."""
    settings = {"snapshot_entries": 64}
    with VirtualCluster("test", settings=settings, ticks_offset_ms=2**30 - 20_000) as running:
        yield running


def commit(link, node, key, value):
    command = complete(link.propose(node, set_command(key, value), WAIT_S))
    assert command.state == "committed", command.text


def wait_until_all_stores_hold(link, demo, values):
    def all_hold_values():
        stores = {node: contents for node, (_, contents) in stores_read_by(link.client).items()}
        return all(stores.get(node) == values for node in demo.cluster.initial_nodes)

    assert complete(link.until(all_hold_values, WAIT_S)), stores_read_by(link.client)


def test_node_that_was_down_for_long_receives_a_snapshot(demo, link):
    """While the node is down, the log is compacted past the node's last entry."""
    leader = complete(link.wait_leader(WAIT_S))
    absent = next(n for n in demo.cluster.initial_nodes if n != leader)
    demo.boards.kill(demo.board(absent))
    values = {}
    writes_to_force_compaction = 110
    for n in range(writes_to_force_compaction):
        key = n % 5
        value = 1000 + n
        values[str(key)] = value
        commit(link, complete(link.wait_leader(WAIT_S)), key, value)

    snapshot_receivers = []

    def record_snapshot(received):
        if received.message is not None and received.message.type == SNAPSHOT:
            snapshot_receivers.append(received.message.dst)

    # The node returns, and must catch up through a snapshot.
    link._on_frame = record_snapshot
    demo.boards.start(demo.board(absent))
    wait_until_all_stores_hold(link, demo, values)
    assert absent in snapshot_receivers

    # The node can also boot again after it has installed the snapshot.
    demo.boards.restart(demo.board(absent))
    assert demo.boards.state(demo.board(absent)) == "on"
    wait_until_all_stores_hold(link, demo, values)


def members(link, node):
    """Return {id: (incarnation, role)} according to `node`."""
    reading = complete(link.read(node, WAIT_S, query=queries.MEMBERS))
    assert reading.values is not None, reading.reason
    return {member: (incarnation, role) for member, incarnation, role, _ in reading.values}


def flip_a_bit_of_the_journal(path):
    _, _, address, size, _ = partitions.JOURNAL
    storage = RingStorage(MemoryFlash(image=bytearray(path.read_bytes()[address:][:size])))
    # Fills `_chain`, which lists the journal's sectors in order.
    storage.find()
    first_sector_at = address + storage._chain[0] * nor.SECTOR

    with open(path, "r+b") as flash:
        # This byte belongs to one of the first records.
        flash.seek(first_sector_at + 45)
        byte = flash.read(1)[0]
        flash.seek(-1, os.SEEK_CUR)
        flash.write(bytes([byte ^ 0x10]))


def test_node_with_a_damaged_journal_rejoins_as_learner(demo, link):
    """The node may have forgotten a vote, so it is a learner until an admin request promotes it."""
    values = dict.fromkeys("01234", 3)
    for key, value in values.items():
        commit(link, complete(link.wait_leader(WAIT_S)), key, value)
    wait_until_all_stores_hold(link, demo, values)

    leader = complete(link.wait_leader(WAIT_S))
    victim = next(n for n in demo.cluster.initial_nodes if n != leader)
    board = demo.board(victim)
    # Each member is described by (incarnation, role).
    assert members(link, victim)[victim] == (1, VOTER)

    # The node finds the damage at its next boot, and rejoins with a new incarnation.
    demo.boards.kill(board)
    flip_a_bit_of_the_journal(demo.boards.image(board))
    log_offset = demo.boards.log(board).stat().st_size
    demo.boards.start(board)
    demo.boards.wait_for(board, "damaged", WAIT_S, log_offset)
    assert complete(link.until(lambda: members(link, leader)[victim] == (2, LEARNER), WAIT_S))

    # As a learner, the node still receives writes.
    commit(link, leader, 0, 30)
    wait_until_all_stores_hold(link, demo, values | {"0": 30})

    complete(admin.request(link, ADMIN_PROMOTE, victim, WAIT_S))
    assert complete(link.until(lambda: members(link, victim)[victim] == (2, VOTER), WAIT_S))

    demo.boards.restart(board)
    wait_until_all_stores_hold(link, demo, values | {"0": 30})
    assert members(link, victim)[victim] == (2, VOTER), "the new incarnation is persisted"


def test_removed_node_becomes_a_learner_when_it_returns(demo, link):
    leader = complete(link.wait_leader(WAIT_S))
    victim = next(n for n in demo.cluster.initial_nodes if n != leader)
    incarnation, _role = members(link, leader)[victim]
    demo.boards.kill(demo.board(victim))
    complete(admin.request(link, ADMIN_REMOVE, victim, WAIT_S))
    assert complete(
        link.until(lambda: members(link, leader)[victim] == (incarnation, REMOVED), WAIT_S)
    )

    demo.boards.start(demo.board(victim))
    assert complete(
        link.until(lambda: members(link, leader)[victim] == (incarnation, LEARNER), WAIT_S)
    )
    wait_until_all_stores_hold(link, demo, complete(link.read(leader, WAIT_S)).values)

    complete(admin.request(link, ADMIN_PROMOTE, victim, WAIT_S))
    assert complete(
        link.until(lambda: members(link, leader)[victim] == (incarnation, VOTER), WAIT_S)
    )

    # A voter cannot be promoted again. The error lists the possible reasons for a refusal.
    with pytest.raises(LinkError, match="too few voters"):
        complete(admin.request(link, ADMIN_PROMOTE, victim, 10))


def test_a_port_that_is_in_use_is_reported_in_one_line():
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as taken:
        taken.bind(("127.0.0.1", 0))
        port = str(taken.getsockname()[1])
        done = subprocess.run(
            [*RAFTNOW, "demo", "--port", port],
            cwd=ROOT,
            capture_output=True,
            text=True,
            timeout=REAL_WAIT_S,
        )

    assert done.returncode == 1
    assert done.stderr == (
        f"raftnow: UDP port {port} is in use, perhaps by another demo: choose another port "
        "with --port\n"
    )


def test_the_demo_without_a_screen_prints_lines_until_ctrl_c():
    demo = subprocess.Popen(
        [*RAFTNOW, "demo", "--port", "0", "--seconds", "0"],
        cwd=ROOT,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
        text=True,
    )
    assert any("leads term" in line for line in demo.stdout)

    demo.send_signal(signal.SIGINT)
    _, errors = demo.communicate(timeout=REAL_WAIT_S)
    assert demo.returncode == 0, errors
    assert "Traceback" not in errors, errors
