"""The tour, with a cluster in the simulator."""

import pytest

from raftnow.firmware.store.kvstore import set_command
from raftnow.host_ui.model.node_state import Store
from raftnow.host_ui.viewer.tour import STEPS, Tour
from raftnow.tools.sim.recorder import Recorder
from raftnow.tools.sim.world import World


class FakeFaults:
    def __init__(self, world):
        self._acts = {"kill": world.crash, "start": world.restart}
        self.part, self.heal = world.partition, world.heal

    def inject(self, words):
        act, node = words.split()
        self._acts[act](int(node))


@pytest.fixture
def world():
    return World(seed=4)


@pytest.fixture
def recorder(world):
    return Recorder(world)


def begin(world, recorder, offers=True):
    def write(node, key, value):
        world.propose(node, set_command(key, value))

    return Tour(recorder.live.model, world.now_ms, write, FakeFaults(world) if offers else None)


def happens(world, recorder, tour, limit_ms=9000):
    """Run the simulation until the tour's text changes. Return False on timeout."""
    for _ in range(limit_ms // 10):
        world.run(10)
        recorder.live.tick(int(world.now_ms))
        if tour.tick(world.now_ms):
            return True
    return False


@pytest.mark.parametrize("nodes", (4, 5, 7))
def test_every_step_completes(nodes):
    world = World(seed=4, nodes=nodes)
    recorder = Recorder(world)
    tour = begin(world, recorder)
    read = []
    for title in STEPS:
        assert tour.title == title and not tour.moral
        read.append(tour.step.text)
        if tour.can_do():
            tour.do()
        assert happens(world, recorder, tour)
        assert tour.moral and not tour.can_do()
        read += [tour.step.offer, tour.moral]
        tour.next()
    assert tour.step is None and not tour.can_do()
    assert len(set(read)) == 3 * len(STEPS) and not any("None" in text for text in read)
    assert len({tuple(values) for values in world.stores().values()}) == 1


def test_restart_step_is_skipped_if_the_leader_was_not_killed(world, recorder):
    tour = begin(world, recorder)
    while tour.title != "The leader dies":
        tour.next()
    assert "There is no leader yet" in tour.step.text
    assert happens(world, recorder, tour) and "choose Kill" in tour.step.text
    assert not happens(world, recorder, tour, 2000)
    tour.next()
    assert tour.title == "The network is partitioned"


def test_leadership_transfer_does_not_complete_a_fault_step(world, recorder):
    tour = begin(world, recorder)
    assert happens(world, recorder, tour)
    for title in ("The leader dies", "The network is partitioned"):
        while tour.title != title:
            tour.next()
        before = tour.model.leader()
        world.transfer(next(node for node in tour.model.node_ids() if node != before))
        assert not happens(world, recorder, tour, 3000)
        assert tour.model.leader() != before and not tour.moral


def test_user_must_cause_the_faults_on_real_boards(world, recorder):
    tour = begin(world, recorder, offers=False)
    assert happens(world, recorder, tour)
    tour.next()
    assert tour.can_do()  # the write button is also offered on real boards
    tour.next()
    assert not tour.can_do()
    world.crash(tour.model.leader())
    assert happens(world, recorder, tour)
    assert tour.moral


@pytest.mark.parametrize(
    "is_simulated,offer,store",
    [
        (True, "Switch the lamps off", {"lamp": False}),
        (False, "Set the key tour to 1", {"lamp": True, "tour": 1}),  # it spares real lamps
    ],
)
def test_offered_write_suits_the_app(world, recorder, is_simulated, offer, store):
    tour = begin(world, recorder, is_simulated)
    assert happens(world, recorder, tour)
    world.propose(world.leader(), set_command("lamp", True))
    world.run(200)
    known = tour.model.nodes[world.leader()]
    known.store = Store(known.commit_index, {"lamp": True}, {}, {}, {})  # a viewer asks for it
    tour.next()
    assert tour.step.offer == offer
    tour.do()
    assert happens(world, recorder, tour) and world.stores()[world.leader()] == store
