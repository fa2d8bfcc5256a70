"""The linearizability check of the simulator's client history."""

from raftnow.firmware.store.kvstore import add_command, cas_command, delete_command, set_command
from raftnow.raft.message import COMMITTED, LEASE, LINEARIZABLE, STALE
from raftnow.tools.sim import campaign
from raftnow.tools.sim.faults import settle
from raftnow.tools.sim.histories import LINEARIZABILITY, check_linearizability, history_of
from raftnow.tools.sim.world import World


def led(**options):
    world = World(1, 3, **options)
    assert world.run_until_true(lambda: world.leader() and world.checks.all_equal(), 5000)
    return world


def done(world, request):
    assert world.run_until_true(lambda: request.code is not None, 5000)
    return request


def test_history_records_all_operations_and_results():
    world = led()
    for node_id, command in (
        (1, set_command(1, 34)),
        (2, add_command(0, -5)),
        (3, cas_command(1, 35, 36)),
        (1, set_command("größe", "on")),
        (1, cas_command("k", None, 3)),
        (2, add_command("größe", 4)),
        (2, delete_command("größe")),
        (3, b"\xff"),
    ):
        done(world, world.propose(node_id, command))
    world.run(200)
    assert done(world, world.read(2)).code == COMMITTED
    done(world, world.read(world.leader(), LEASE))
    world.read(3, STALE)
    leader = world.leader()
    world.crash(leader)
    others = [node_id for node_id in world.nodes if node_id != leader]
    world.partition([[node_id] for node_id in world.nodes])
    world.propose(others[0], set_command(0, 7))
    history = str(history_of(world)).splitlines()
    assert [" ".join(line.split()[2:]) for line in history] == [
        "b1 set 1 34 committed",
        "b2 add 0 -5 committed",
        "b3 cas 1 35 36 mismatch",
        'b1 set "größe" "on" committed',
        'b1 cas "k" nothing 3 committed',
        'b2 add "größe" 4 not-an-integer',
        'b2 delete "größe" committed',
        "b%d set 0 7 indeterminate" % others[0],
        'b2 read all = 0=-5 1=34 2=0 3=0 4=0 "k"=3',
        'b%d read all lease = 0=-5 1=34 2=0 3=0 4=0 "k"=3' % leader,
        'b3 read all stale 3/1 = 0=-5 1=34 2=0 3=0 4=0 "k"=3',
    ]
    assert check_linearizability(world) == 0


def test_runs_with_faults_have_reads_of_every_level():
    levels, count = set(), 0
    for seed in (1, 2, 5, 7):
        world, _ = campaign.prepare(seed, 3, 5)
        world.run_until(8000)
        campaign.settle(world)
        history = history_of(world)
        count += len(history.operations)
        levels.update(operation.level for operation in history.operations)
    assert count > 100
    assert levels == {STALE, LINEARIZABLE, LEASE}


def test_wrong_read_result_is_detected_at_the_end_of_a_run(monkeypatch):
    """One read result of a run is falsified."""

    def lie(world):
        settle(world)
        reading = done(world, world.read(1))
        reading.values[0] = -77

    monkeypatch.setattr(campaign, "settle", lie)
    result = campaign.run(3, 3, 3)
    assert not result["ok"] and result["violation"]["property"] == LINEARIZABILITY
