"""tools.sim.timing: a node's work takes the time given in the cost table."""

import itertools

from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.message import ACK, COMMITTED
from raftnow.tools.sim.timing import LOOPS, SECTORS, SLEEPS, SPINS, TABLE, TICK_US, Timing
from raftnow.tools.sim.world import World
from rigs.bench.cluster import BenchCluster


def world(timing=None, seed=3):
    built = World(seed, 3, boot_spread_ms=0, timing=timing)
    assert built.run_until_true(lambda: built.leader() and built.checks.all_equal(), 5000)
    assert built.run_until_true(built.is_quiescent, 20_000)
    write_ms(built)  # it opens a session first
    return built


def write_ms(built):
    """Return the latency of a write on the leader, in ms."""
    asked = built.propose(built.leader(), set_command(0, 7))
    assert built.run_until_true(lambda: asked.code is not None, 5000)
    assert asked.code == COMMITTED
    return asked.took_ms


def test_a_write_takes_as_long_as_its_parts():
    parts = (("encode", 2), ("decode", 1), ("program", 2))
    least_ms = sum(times * TABLE[what].us for what, times in parts) / 1000
    assert write_ms(world()) + least_ms < write_ms(world(Timing())) < 20


def test_sleeping_loop_wakes_only_on_ticks():
    timing = Timing(SLEEPS)
    for now_us in (0, 1, 123_456):
        for number in (1, 2):
            at_us = timing.wakes_us(now_us, number)
            assert 0 <= at_us - now_us < TICK_US
            assert timing.wakes_us(at_us, number) == at_us
            assert Timing(SPINS).wakes_us(now_us, number) == now_us
    assert timing.wakes_us(0, 1) != timing.wakes_us(0, 2)
    assert write_ms(world(timing)) > write_ms(world(Timing(SPINS)))


def test_sectors_are_erased_in_the_background_when_idle():
    built = world(Timing(SPINS))
    storage = built.nodes[built.leader()].driver.journal.storage
    assert storage.ready == SECTORS - 1 and not storage.dirty
    for _ in range(300):
        write_ms(built)
    assert storage.writes > 300 and storage.forced == 0
    built.run(2000)
    assert storage.forced == 0 and not storage.dirty


def test_garbage_is_collected():
    built = world(Timing(SPINS))
    node = built.nodes[1]
    node.garbage = 0
    built.run(100)
    some = node.garbage
    built.run(20_000)
    assert some > 0 and node.garbage < 60_000


def test_a_loop_does_not_sleep_while_it_expects_answers():
    """Regression: each response waited for the next tick, which doubled the write latency."""
    took_ms = []
    for loop in LOOPS:
        built = world(Timing(loop))
        took_ms.append(0)
        for pause_ms in range(0, 30, 3):  # vary the phase relative to the ticks
            built.run(pause_ms)
            took_ms[-1] += write_ms(built)
    spins, sleeps = took_ms
    assert spins < sleeps < spins + 10 * 9


def test_followers_stagger_their_acks():
    """Regression: all nodes finished writing the entry together, and acked simultaneously."""
    cluster = BenchCluster(5)
    acks_us = []
    cluster.world.add_listener(
        lambda frame: frame[1] == ACK and acks_us.append(cluster.world.now_us)
    )
    for _ in range(20):
        cluster.write(cluster.world.leader())
    assert min(b - a for a, b in itertools.pairwise(acks_us)) > 1000
