"""What a class sees between the steps of each lesson: the pace, the rings and the broadcasts."""

from collections import defaultdict
from functools import cache
from itertools import pairwise
from typing import NamedTuple

import pytest

from raftnow.host_ui.model.history.marks import ACK, ENTRY, RESULT, WRITE
from raftnow.host_ui.model.presentation.lessons import (
    FREE_PLAY,
    FREE_TOPICS,
    LESSONS,
    Lesson,
    topics_after_take_over,
)
from raftnow.host_ui.model.presentation.scenario_player import FLIGHT_MS, ScenarioPlayer
from raftnow.host_ui.model.presentation.scene import Scene, scene_of
from raftnow.raft.wire.message import FIRST_CLIENT_ID
from raftnow.tools.sim.scenario.scenario import run_scenario

REPAINT_MS = 25
AIRTIME_MS = 4  # A frame arrives up to this long after its mark has landed.
RING_NOISE = 0.02  # Nobody sees a ring grow by this share.


class Still(NamedTuple):
    """What one repaint shows, at `at_ms` of the nodes' time, on the way to the step `step`."""

    step: int
    at_ms: float
    scene: Scene
    terms: dict[int, int | None]


@cache
def film_of(name: str) -> list[Still]:
    """Play a lesson from its first step to its last, as the viewer does."""
    player = ScenarioPlayer(run_scenario(name))
    lesson = Lesson(name, player)
    lesson.guessed = ""
    film = []

    def repaint(step: int) -> None:
        player.advance(len(film) * REPAINT_MS)
        scene = scene_of(player.moment(), shows=player.run.shows)
        terms = {node_id: node.term for node_id, node in player.model.nodes.items()}
        film.append(Still(step, player.at_ms, scene, terms))

    repaint(1)
    for step in range(2, len(lesson.steps) + 1):
        lesson.resume()
        while player.playing:
            repaint(step)
    return film


every_lesson = pytest.mark.parametrize("name", LESSONS)


@every_lesson
@pytest.mark.costly(fast_cases=2)
def test_message_flies_for_a_second_and_no_motion_lasts_over_five(name):
    motions_ms = defaultdict(int)
    for before, still in pairwise(film_of(name)):
        motions_ms[still.step] += REPAINT_MS
        if before.scene.flights or still.scene.flights:
            assert still.at_ms - before.at_ms <= FLIGHT_MS * REPAINT_MS / 1000 + 1e-6

    assert {step: ms for step, ms in motions_ms.items() if ms > 5000} == {}


def test_time_passes_faster_while_nothing_is_in_flight():
    film = film_of("split_vote")
    repaints = [still for still in film if still.step == 2]

    assert not any(still.scene.flights for still in repaints)
    assert len(repaints) * REPAINT_MS < 2000
    assert repaints[-1].at_ms - film[0].at_ms > 5 * FLIGHT_MS


@every_lesson
@pytest.mark.costly(fast_cases=2)
def test_ring_refills_only_for_a_message_a_campaign_or_a_restart(name):
    landings_ms = defaultdict(set)  # {node id: when each mark reaches it}
    refills = []
    for before, still in pairwise(film_of(name)):
        for flight in before.scene.flights:
            if not flight.is_lost:
                landings_ms[flight.dst].add(flight.mark.at_ms + FLIGHT_MS)

        for node_id, card in still.scene.nodes.items():
            # A node that restarts had no ring.
            old = before.scene.nodes[node_id].timer if node_id in before.scene.nodes else None
            if old is None or card.timer is None or card.timer < old + RING_NOISE:
                continue
            has_campaigned = (
                card.word == "candidate" and still.terms[node_id] != before.terms[node_id]
            )
            has_message = any(
                before.at_ms - AIRTIME_MS <= ms <= still.at_ms for ms in landings_ms[node_id]
            )
            if not (has_campaigned or has_message):
                refills.append(f"node {node_id}, {old:.0%} full, before step {still.step}")

    assert refills == []


@every_lesson
@pytest.mark.costly(fast_cases=2)
def test_broadcast_is_drawn_towards_every_other_node_and_is_lost_at_a_wall(name):
    broadcast_count = 0
    for still in film_of(name):
        scene = still.scene
        receivers = defaultdict(set)
        for flight in scene.flights:
            if flight.mark.dst is None:
                receivers[flight.mark.number, flight.src].add(flight.dst)
                is_apart = any(
                    (flight.src in side) != (flight.dst in side) for side in scene.groups
                )
                assert flight.is_lost or not is_apart
        for (_, sender), nodes in receivers.items():
            assert nodes == scene.nodes.keys() - {sender}, f"before step {still.step}"
        broadcast_count += len(receivers)

    assert broadcast_count


@pytest.mark.costly
def test_client_of_the_leader_that_is_cut_off_sends_once_and_gets_no_result():
    flights = [flight for still in film_of("minority_heals") for flight in still.scene.flights]
    frames = {
        flight.mark.number: (flight.mark.kind, flight.src, flight.dst)
        for flight in flights
        if FIRST_CLIENT_ID in (flight.src, flight.dst)
    }

    client = FIRST_CLIENT_ID
    assert list(frames.values()) == [(WRITE, client, 1), (WRITE, client, 3), (RESULT, 3, client)]
    assert any(flight.mark.kind == ENTRY and flight.is_lost for flight in flights)


def flights_during(player: ScenarioPlayer, shows, ms: int):
    for _ in range(ms):
        player.run.run_to(int(player.at_ms) + 1)
        player.go_live()
        yield from scene_of(player.moment(), shows=shows).flights


def test_free_play_draws_repeated_acks_but_nothing_towards_a_wall_or_a_crashed_node():
    player = ScenarioPlayer(run_scenario(FREE_PLAY))
    player.go_live()
    player.act("crash 2")
    player.act("partition 1 2 3 | 4 5")

    flights = list(flights_during(player, FREE_TOPICS, 100))

    assert {flight.dst for flight in flights if flight.mark.dst is None} == {3}
    assert any(flight.mark.is_repeated for flight in flights)


@pytest.mark.costly
def test_game_after_a_first_lesson_draws_an_ack_that_replaces_a_lost_one():
    lesson = ScenarioPlayer(run_scenario("one_write"))
    lesson.go_live()
    player = ScenarioPlayer(lesson.fork())
    player.go_live()
    player.act("drop next Ack 2 -> 1")
    player.act("append 1 x=1")

    flights = flights_during(player, topics_after_take_over(player.run.shows), 200)

    acks = {f.mark.number: f.is_lost for f in flights if (f.mark.kind, f.src) == (ACK, 2)}
    assert list(acks.values()) == [True, False]
