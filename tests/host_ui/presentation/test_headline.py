"""The headline is green only while the frames show that the cluster can commit."""

from random import Random

import pytest

from raftnow.client.observer.timeline.timeline import Cursor
from raftnow.client.observer.timeline.watch import Watch
from raftnow.client.status.app_status import AppStatus
from raftnow.firmware.store.kvstore import set_command
from raftnow.host_ui.presentation.player import Moment
from raftnow.host_ui.presentation.scene import scene_of
from raftnow.raft.wire.message import ACK, COMMAND, SUCCESS
from tests.client.observer.frame_source import FrameSource
from tests.support.demo_cluster import DemoCluster
from tests.support.free_play import play

LONG_TIMEOUTS = {"election_min_ms": 600, "election_max_ms": 1200, "heartbeat_ms": 200}


def look(cluster, watch, seconds, is_busy=False):
    """Let `seconds` pass, and return ten scenes for each."""
    scenes = []
    for step in range(10 * seconds):
        if is_busy:
            cluster.world.propose(1, set_command("n", step))
        cluster.sleep(0.1)
        watch.poll()
        scenes.append(scene_of(Moment(watch.live.model, watch.live.last_ms)))
    return scenes


def colours(scenes):
    return {scene.colour for scene in scenes}


def block_log(world):
    """Append an entry whose frames no node receives. Heartbeats and acks still arrive."""
    macs = {node.mac for node in world.nodes.values()}
    world.air.reach = lambda frame, stations: [
        station for station in stations if frame.length <= 150 or station.mac not in macs
    ]
    world.propose(1, set_command("text", "x" * 120))


def lose_frames(cluster):
    """Lose a tenth of the frames, between the nodes and on their way to the host."""
    cluster.world.links.lose(0.1)
    hear = cluster.live.radio.transmitted
    random = Random(1)
    cluster.live.radio.transmitted = lambda *frame: random.random() < 0.1 or hear(*frame)


def test_headline_names_the_majority_and_promises_no_fault_tolerance():
    """In a row, the failure of the node in the middle would stop the cluster."""
    with DemoCluster(3) as cluster, Watch(cluster.cluster) as watch:
        cluster.world.links.chain()

        scene = look(cluster, watch, 2)[-1]

    assert scene.summary == "term 1 · 3 of 3 nodes are up · 2 are a majority"


@pytest.mark.parametrize("is_busy", [False, True])
@pytest.mark.parametrize(
    "nodes, settings, arrange",
    [
        pytest.param(3, {}, lose_frames, id="frame loss"),
        pytest.param(1, {}, None, id="one node"),
        pytest.param(20, {}, None, id="20 nodes"),
        pytest.param(3, LONG_TIMEOUTS, lose_frames, id="long timeouts"),
        pytest.param(4, {}, lambda cluster: cluster.world.links.chain(), id="relayed"),
        pytest.param(3, {}, lambda cluster: cluster.live.radio.unheard.update((2, 3)), id="far"),
    ],
)
@pytest.mark.costly
def test_sound_cluster_stays_green(nodes, settings, arrange, is_busy):
    with DemoCluster(nodes, **settings) as cluster, Watch(cluster.cluster) as watch:
        if arrange:
            arrange(cluster)
        look(cluster, watch, 7)

        scenes = look(cluster, watch, 6, is_busy)

    assert {scene.summary for scene in scenes if scene.colour != "good"} == set()


@pytest.mark.parametrize("settings, limit_s", [({}, 4), (LONG_TIMEOUTS, 16)])
@pytest.mark.costly
def test_headline_is_red_while_an_entry_is_stuck(settings, limit_s):
    with DemoCluster(3, **settings) as cluster, Watch(cluster.cluster) as watch:
        look(cluster, watch, 2)
        block_log(cluster.world)

        early = look(cluster, watch, limit_s - 1)
        late = look(cluster, watch, 2)[-1]
        late_ms = watch.live.last_ms
        cluster.world.air.reach = lambda frame, stations: stations
        healed = look(cluster, watch, 2)[-1]
    replay = Cursor(watch.live)
    replay.go(late_ms)

    assert colours(early) == {"good"}
    assert late.colour == "bad"
    assert late.summary.endswith("is stuck")
    assert healed.colour == "good"
    assert scene_of(Moment(replay.model, late_ms)).summary == late.summary


@pytest.mark.costly
def test_viewer_that_starts_after_an_entry_got_stuck_is_never_green():
    with DemoCluster(3) as cluster:
        block_log(cluster.world)
        cluster.sleep(1)

        with Watch(cluster.cluster) as watch:
            scenes = look(cluster, watch, 5)

    assert "good" not in colours(scenes)
    assert scenes[-1].colour == "bad"


def test_leader_that_commits_is_green_although_an_entry_is_always_pending():
    source = FrameSource()

    for index in range(1, 8):
        source.now_ms += 1000
        source.append(1, prev=index, prev_term=1, entries=[(1, COMMAND, b"")], commit=index)
        source.says(2, ACK, dst=1, flags=SUCCESS, index=index)

    assert scene_of(Moment(source.model, source.now_ms)).colour == "good"


def test_learner_that_is_heard_after_the_member_list_is_no_voter():
    source = FrameSource()
    source.append(1)
    source.model.members = {1: True, 2: False}

    source.says(2, ACK, dst=1, flags=SUCCESS)

    assert scene_of(Moment(source.model, source.now_ms)).summary.endswith("1 is a majority")


@pytest.mark.parametrize(
    "error, words", [("", "a pushed app was rolled back"), ("OSError", "the app fails on node 1")]
)
def test_rollback_is_a_failure_only_if_the_old_app_fails_too(error, words):
    source = FrameSource()
    source.append(1)
    status = AppStatus(1, 1, 1, 2, frozenset(), 0, 9, "old.py", error, failed="KeyError")
    source.model.nodes[1].app_error = status.app_error
    source.model.nodes[1].app_status = status

    assert scene_of(Moment(source.model, source.now_ms)).summary.endswith(words)


def test_card_of_a_removed_node_says_so():
    source = FrameSource()
    source.append(1)
    source.says(2, ACK, dst=1, flags=SUCCESS)
    source.model.members = {1: True}
    source.model.nodes[2].is_removed = source.model.nodes[2].unreachable = True

    scene = scene_of(Moment(source.model, source.now_ms))

    assert list(scene.nodes[2].lines) == ["removed"]


def test_rejecting_a_deposed_leader_does_not_withdraw_an_ack():
    source = FrameSource()
    source.append(1, term=2)
    source.says(2, ACK, term=2, dst=1, flags=SUCCESS)

    source.says(2, ACK, term=2, dst=3)

    assert scene_of(Moment(source.model, source.now_ms)).colour == "good"


def test_followers_that_answer_only_this_host_are_no_majority():
    source = FrameSource()

    source.append(1)
    source.status(2, {}, 0, leader=1)
    source.status(3, {}, 0, leader=1)

    scene = scene_of(Moment(source.model, source.now_ms))
    assert scene.colour == "dim"
    assert scene.summary.endswith("no acks seen from a majority")


@pytest.mark.costly(fast_cases=1)
@pytest.mark.parametrize("senders, colour", [((2, 3), "good"), ((2, 3, 4), "dim")])
@pytest.mark.parametrize("command", ["drop Ack {} -> 1", "cut {} -> 1"])
def test_lost_acks_do_not_count_in_a_scenario(command, senders, colour):
    """By the paper's rules, a leader stays in office without acks."""
    player = play(*map(command.format, senders), 2000)

    assert scene_of(player.moment()).colour == colour


def test_new_viewer_does_not_take_a_leader_without_followers_for_the_only_node():
    with DemoCluster(5, **LONG_TIMEOUTS) as cluster:
        cluster.live.reporter.look_at_all = lambda: None  # Boards send no reports.
        cluster.sleep(3)
        cluster.kill(2, 3, 4, 5)
        with Watch(cluster.cluster) as watch:
            assert "good" not in colours(look(cluster, watch, 3))


def test_single_node_gets_green_although_its_store_keeps_changing():
    with DemoCluster(1) as cluster, Watch(cluster.cluster) as watch:
        cluster.live.reporter.look_at_all = lambda: None  # Boards send no reports.

        assert look(cluster, watch, 5, is_busy=True)[-1].colour == "good"
