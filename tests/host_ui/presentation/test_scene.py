"""The scene: what the cards, the headline and the sides of a partition say."""

import pytest

from raftnow.client.observer.state.model import Model
from raftnow.client.observer.state.node_state import NodeState
from raftnow.client.observer.state.notes import fault_note
from raftnow.client.protocol.simulated import Part
from raftnow.host_ui.presentation.log_table import log_table
from raftnow.host_ui.presentation.part_labels import label_of
from raftnow.host_ui.presentation.player import Moment
from raftnow.host_ui.presentation.scene import scene_of
from raftnow.raft.wire.message import CANDIDATE, FOLLOWER, LEADER, PRE_CANDIDATE
from tests.support.free_play import play, play_on


def scene(model, **options):
    return scene_of(Moment(model, 0), **options)


def test_roles_are_distinguishable_without_colour():
    roles = LEADER, FOLLOWER, CANDIDATE, PRE_CANDIDATE
    model = Model(nodes={n: NodeState(n, 0, role=role) for n, role in enumerate(roles, 1)})
    model.nodes[9] = NodeState(9, 0, unreachable=True)

    words = [card.word for card in scene(model).nodes.values()]

    assert words == ["leader", "follower", "candidate", "has no leader", "unreachable"]
    assert scene(model, is_detailed=True).nodes[4].word == "pre-candidate"


def test_only_details_say_that_a_follower_has_counted_a_majority():
    node = NodeState(1, 0, role=FOLLOWER, last_index=4, counted=(0, 4))
    moment = Moment(Model(nodes={1: node}), 0, shown_ms=0)

    assert scene_of(moment).nodes[1].badge is None
    assert scene_of(moment, is_detailed=True).nodes[1].badge.text.startswith("has counted")


@pytest.mark.parametrize(
    "is_dead, title", [(False, ("2 of 3 voters", "good")), (True, ("1 of 3 voters", "bad"))]
)
def test_group_title_counts_live_voters(is_dead, title):
    """Three of five nodes are not a majority if only one of them is a voter."""
    model = Model(nodes={n: NodeState(n, 0, votes=n < 4, role=FOLLOWER) for n in range(1, 6)})
    model.nodes[3].unreachable = is_dead
    model.note(fault_note(0, "partition 1 4 5 / 2 3"))

    assert scene(model).titles == [("1 of 3 voters", "bad"), title]


@pytest.mark.parametrize(
    "part, label",
    [
        (Part("slider", 34, value=0.754), "75%"),
        (Part("lamp", 2, hz=50, level=0.025), "0°"),
        (Part("lamp", 2, hz=50, level=0.075), "90°"),
        (Part("lamp", 2, hz=50, level=0.13), "180°"),
        (Part("lamp", 2, hz=50, level=0.5), "50 Hz"),
        (Part("lamp", 2, hz=440, level=0.5), "440 Hz"),
        (Part("lamp", 2, "buzzer", hz=440, level=0.1), "440 Hz"),
        (Part("lamp", 2, "motor", hz=1000, level=0.5), "50%"),
    ],
)
def test_slider_shows_its_number_and_servo_its_angle(part, label):
    assert label_of(part) == label


def test_headline_names_the_second_leader_of_a_term_once_the_first_is_gone():
    """A lesson's deliberate bug can cause that."""
    nodes = {n: NodeState(n, 0, role=LEADER, term=2, leader=n) for n in (1, 2)}
    model = Model(nodes=nodes, term=2, leaders={2: 1})

    nodes[1].unreachable = True

    assert scene(model).headline == "Node 2 leads"


def test_headline_names_an_out_of_range_leader_if_a_majority_follows_it():
    model = Model(nodes={n: NodeState(n, 0, role=FOLLOWER, leader=3) for n in (1, 2)})
    assert scene(model).headline == "Node 3 leads"

    # Now only node 1 follows node 3.
    model.nodes[2].leader = None
    assert (scene(model).headline, scene(model).colour) == ("No leader", "bad")


@pytest.mark.parametrize("then", [[], ["crash 5", "heal"]])
def test_leader_works_on_while_an_unreachable_node_has_a_newer_term(then):
    player = play("partition 5 | 1 2 3 4", "timeout 5", *then, "append 1 x=7", 25)
    table = log_table(player.model, 12, ["log"])
    assert table.copies

    play_on(player, 80)
    assert scene(player.model).headline == "Node 1 leads"
    assert scene(player.model).summary.startswith("term 1")
    assert "x = 7 is committed" in [event.words for event in player.model.events]


def test_nodes_that_a_scenario_does_not_list_form_their_own_side():
    assert scene(play("partition 2 3 | 1").model).groups == [[2, 3], [1], [4, 5]]


def test_crashed_node_keeps_the_entries_in_its_snapshot():
    player = play()
    while not player.run.runner.world.nodes[2].durable.base:
        player.act("append 1 x=1")
        play_on(player, 12)
    play_on(player, 100)
    player.act("crash 2")

    assert all(log_table(player.model, 12, ["log"]).rows[2])
