"""What a node uses up by booting, as one on a battery does each time that it wakes."""

from raftnow.firmware.flash.journal import Journal
from raftnow.firmware.flash.ring_storage import SECTOR, RingStorage
from raftnow.firmware.frame_types import JOINED, LOST, NEW
from raftnow.firmware.store.kvstore import set_command
from raftnow.tools.sim.hardware.memory_flash import FlashPowerCut, MemoryFlash
from tests.rigs.portable.rng import Rng
from tests.support.portable.network import raises
from tests.support.portable.testbed import Testbed

SECTORS = 8


def node_on_flash(voters=1, keys=1):
    """Return a running node whose journal is on `node.flash`. Its peers stay off."""
    testbed = Testbed(voters, step_ms=50, snapshot_entries=max(4, keys))
    node = testbed[1]
    node.flash = MemoryFlash(SECTORS, Rng(1))
    node.open_storage = lambda: RingStorage(node.flash)
    node.boot()
    testbed.run(500)
    for key in range(keys):
        node.propose(set_command(key, "x" * 120))
        testbed.run(50)
    testbed.run(3500)  # The applied index becomes durable.
    return node


def fill_sector(node):
    """Use up the journal's current sector, as about 200 boots would, and go on in the next."""
    journal = node.driver.persistence.journal
    journal.storage._write_at = SECTOR
    journal.epoch(node.raft.epoch)
    journal.sync()


def fill_journal(node, free_sectors):
    """Fill the journal up to the end of a sector, without compacting it."""
    journal = node.driver.persistence.journal
    ring = journal.storage
    while ring.ready + ring.dirty > free_sectors:
        fill_sector(node)
    while ring._write_at + 21 <= SECTOR:  # The record of an epoch has 21 bytes.
        journal.epoch(node.raft.epoch)
    journal.sync()


def state_of(node):
    raft = node.raft
    return node.state, raft.identity, raft.term, raft.vote, raft.log.last_index, node.values


def test_boots_do_not_fill_the_journal():
    # A founder that has never met its peers has no identity yet, but it counts its epochs too.
    for voters, join_state in ((1, JOINED), (3, NEW)):
        node = node_on_flash(voters)
        before = state_of(node)
        epoch = node.raft.epoch

        for _ in range(2 * SECTORS):
            fill_sector(node)
            node.boot()

        assert node.state == join_state
        assert state_of(node) == before
        assert node.raft.epoch == epoch + 2 * SECTORS


def test_power_cut_in_the_compaction_at_boot_loses_nothing():
    node = node_on_flash(keys=34)  # The compacted journal needs two sectors.
    before = state_of(node)
    epoch = node.raft.epoch
    fill_journal(node, free_sectors=2)
    image = bytes(node.flash.image)
    operations = []
    node.flash.log = operations
    node.boot()
    assert len(operations) > 10, "the boot has compacted the journal"

    for cut_at in range(1, len(operations) + 1):
        node.flash.image[:] = image
        node.flash = MemoryFlash(rng=Rng(cut_at), image=node.flash.image)
        node.flash.cut_at = cut_at
        raises(FlashPowerCut, node.boot)
        node.flash.power_on()
        node.boot()

        assert state_of(node) == before
        assert node.raft.epoch > epoch


def test_lost_node_does_not_compact_the_journal_that_it_finds():
    node = node_on_flash()
    fill_journal(node, free_sectors=0)
    image = bytes(node.flash.image)

    node.configure(cluster_id=7)
    node.boot()
    node.testbed.run(1000)

    assert node.state == LOST
    assert node.flash.image == image


def test_node_whose_flash_is_worn_out_says_so_and_keeps_its_journal():
    node = node_on_flash()
    last_index = node.raft.log.last_index
    fill_journal(node, free_sectors=1)
    ring = node.driver.persistence.journal.storage
    ring.invalidate_sector(ring.take_sector())  # The last free sector needs an erase.
    node.flash.bad = set(range(SECTORS))

    error = raises(OSError, node.boot)

    assert "replace this board" in repr(error)
    assert len(Journal(RingStorage(node.flash)).recover().entries) == last_index
