"""What a class sees between the steps of each lesson: the pace, the captions and the causes."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterator
from functools import cache
from itertools import pairwise
from typing import NamedTuple

import pytest

from raftnow.client.observer.state.node_state import NodeState
from raftnow.client.observer.state.notes import Note
from raftnow.client.observer.timeline.marks import (
    ACK,
    COMMIT,
    ENTRY,
    HEARTBEAT,
    RESULT,
    VOTE,
    VOTE_REQUEST,
    WRITE,
    Mark,
)
from raftnow.client.observer.timeline.staging import FLIGHT_MS
from raftnow.host_ui.presentation.lessons import (
    FREE_PLAY,
    FREE_TOPICS,
    LESSONS,
    Caption,
    Lesson,
    topics_after_take_over,
)
from raftnow.host_ui.presentation.scenario_player import ScenarioPlayer
from raftnow.host_ui.presentation.scene import Scene, scene_of
from raftnow.raft.wire.message import FIRST_CLIENT_ID
from raftnow.tools.sim.scenario.scenario import path_of, run_scenario

REPAINT_MS = 25
AIRTIME_MS = 4  # A frame arrives up to this long after its mark has landed.
RING_NOISE = 0.02  # Nobody sees a ring grow by this share.
# With these words, a caption announces an entry that no client's message has brought.
NEW_ENTRY = re.compile(
    r"gets (a new|another|one more) write|asks the leader to remove|changes the list"
)


class State(NamedTuple):
    """A node. `log` has (index, term) of each entry, and `timeout_ms` is when its timer ends."""

    term: int
    role: str
    log: frozenset[tuple[int, int]]
    commit_index: int
    is_off: bool
    timeout_ms: int | None


class Still(NamedTuple):
    """What one repaint shows, at `at_ms` of the nodes' time, on the way to the step `step`."""

    step: int
    note: Note
    at_ms: float
    is_paused: bool
    caption: Caption
    scene: Scene
    nodes: dict[int, State]


def state_of(node: NodeState, scene: Scene) -> State:
    role = scene.nodes[node.node_id].word if scene.options.has("roles") else node.role_name
    indexes = range(1, (node.last_index or 0) + 1)
    log = frozenset((index, node.log.term_at(index)) for index in indexes)
    return State(node.term, role, log, node.commit_index or 0, node.is_off, node.election_at_ms)


@cache
def film_of(name: str) -> list[Still]:
    """Play a lesson from its first step to its last, as the viewer does."""
    player = ScenarioPlayer(run_scenario(name))
    lesson = Lesson(name, player)
    lesson.skip_questions()
    film = []

    for step, note in enumerate(lesson.steps.values(), 1):
        if film:
            lesson.resume()
        while player.playing or not film:
            player.advance(len(film) * REPAINT_MS)
            scene = scene_of(player.moment(), shows=player.run.shows)
            nodes = {n: state_of(node, scene) for n, node in player.model.nodes.items()}
            is_paused = not player.playing
            film.append(Still(step, note, player.at_ms, is_paused, lesson.text, scene, nodes))
    return film


def pauses_of(name: str) -> list[Still]:
    return [still for still in film_of(name) if still.is_paused]


def repaints_of(name: str) -> Iterator[tuple[Still, Still, dict[int, list[Mark]]]]:
    """Yield each two repaints in a row, and {node id: the drawn marks that have landed there}."""
    flights = {}  # Each is as it was last seen, because it may get lost on its way.
    for before, still in pairwise(film_of(name)):
        flights |= {(flight.mark.number, flight.dst): flight for flight in before.scene.flights}
        landed = defaultdict(list)
        for flight in flights.values():
            landing_ms = flight.mark.at_ms + FLIGHT_MS
            if before.at_ms - AIRTIME_MS <= landing_ms <= still.at_ms and not flight.is_lost:
                landed[flight.dst].append(flight.mark)
        yield before, still, landed


every_lesson = pytest.mark.parametrize("name", LESSONS)


@every_lesson
@pytest.mark.costly
def test_message_flies_for_a_second_and_no_motion_lasts_over_five(name):
    motions_ms = defaultdict(int)
    for before, still in pairwise(film_of(name)):
        if still.at_ms > before.at_ms:
            motions_ms[still.step] += REPAINT_MS
        if before.scene.flights or still.scene.flights:
            assert still.at_ms - before.at_ms <= FLIGHT_MS * REPAINT_MS / 1000 + 1e-6

    assert {step: ms for step, ms in motions_ms.items() if ms > 5000} == {}


@every_lesson
@pytest.mark.costly(fast_cases=2)
def test_each_motion_is_announced_first_and_runs_under_its_announcement(name):
    for start, end in pairwise(pauses_of(name)):
        if (start.at_ms, start.nodes) == (end.at_ms, end.nodes):
            continue
        way = [still for still in film_of(name) if still.step == end.step and not still.is_paused]
        standing = [one for one in way if (one.at_ms, one.nodes) == (start.at_ms, start.nodes)]

        assert end.note.announcement not in ("", start.note.text), f"step {end.step}"
        assert {still.caption for still in way} == {Caption(end.note.announcement)}
        assert len(standing) * REPAINT_MS >= 900
        assert end.caption == Lesson.caption_of(end.note, "")


@every_lesson
@pytest.mark.costly
def test_caption_that_goes_by_itself_is_short_enough_to_read_and_defines_nothing(name):
    fleeting = Counter(
        (still.step, still.caption.statement)
        for still in film_of(name)
        if not still.is_paused and still.note.announcement not in ("", still.note.text)
    )

    for (step, text), repaints in fleeting.items():
        words = len(text.split())
        words_per_minute = words / (repaints * REPAINT_MS / 60_000)
        assert words < 10 or words_per_minute <= 300, f"step {step}: {text}"
        assert "*" not in text


def unexplained(old: State, new: State, marks: list[Mark], still: Still) -> Iterator[str]:
    """Yield what has changed in a node without a cause. `marks` have just landed there."""
    if new.is_off and not old.is_off:
        old = old._replace(role=new.role)
    elif old.is_off and not new.is_off:
        old = old._replace(role="follower", commit_index=min(old.commit_index, new.commit_index))
    elif new.role == "candidate" and (old.timeout_ms or 0) <= still.at_ms + 1:
        old = old._replace(role=new.role, term=old.term + 1)

    kinds = {mark.kind for mark in marks}
    is_announced = NEW_ENTRY.search(f"{still.note.announcement} {still.note.text}") is not None
    has_term = any(mark.term == new.term for mark in marks)
    if new.role == "leader":
        has_entries = old.log < new.log and (WRITE in kinds or is_announced)
        has_commit = ACK in kinds
    else:
        carried = {entry for mark in marks for entry in mark.entries}
        has_entries = bool(new.log - old.log) and new.log - old.log <= carried
        has_commit = any(mark.commit_index >= new.commit_index for mark in marks)
    has_role = {
        "leader": VOTE in kinds,
        "follower": has_term if old.role in ("leader", "candidate") else has_entries,
        "learner": has_entries,
        "removed": is_announced,
    }.get(new.role)

    causes = {"term": has_term, "role": has_role, "log": has_entries, "commit_index": has_commit}
    for field, has_cause in causes.items():
        if getattr(old, field) != getattr(new, field) and not has_cause:
            yield field


def changes_without_a_cause(name: str, left_out: str = "") -> list[tuple[str, str]]:
    """Return (what has changed, where), as if no mark of the kind `left_out` were drawn."""
    changes = []
    for before, still, landed in repaints_of(name):
        for node_id, old in before.nodes.items():
            marks = [mark for mark in landed[node_id] if mark.kind != left_out]
            fields = unexplained(old, still.nodes[node_id], marks, still)
            changes += [(field, f"node {node_id}, before step {still.step}") for field in fields]
    return changes


@every_lesson
@pytest.mark.costly(fast_cases=2)
def test_no_node_changes_without_a_cause_that_the_class_sees(name):
    assert changes_without_a_cause(name) == []


@pytest.mark.costly
@pytest.mark.parametrize(
    "kind, field",
    [
        (VOTE_REQUEST, "term"),
        (VOTE, "role"),
        (HEARTBEAT, "term"),
        (WRITE, "log"),
        (ENTRY, "log"),
        (ACK, "commit_index"),
        (COMMIT, "commit_index"),
    ],
)
def test_change_has_no_cause_if_its_message_is_left_out(kind, field):
    assert field in dict(changes_without_a_cause("leader_dies", left_out=kind))


def deliveries_without_effect(name: str) -> list[str]:
    """Return the drawn messages that have arrived, but whose term or entries their node lacks."""
    film = film_of(name)
    flights = {(one.mark.number, one.dst): one for still in film for one in still.scene.flights}
    refusals = [one.mark for one in flights.values() if one.mark.is_rejection]
    ignored = []
    for flight in flights.values():
        mark = flight.mark
        arrived_ms = mark.at_ms + FLIGHT_MS + AIRTIME_MS
        after = next((still.nodes for still in film if still.at_ms >= arrived_ms), {})
        node = after.get(flight.dst)
        if flight.is_lost or node is None or node.is_off:
            continue
        has_refused = any(
            one.src == flight.dst and 0 < one.at_ms - mark.at_ms < 2 * FLIGHT_MS for one in refusals
        )
        if node.term < mark.term or not (has_refused or node.log.issuperset(mark.entries)):
            ignored.append(f"{mark.kind} to node {flight.dst} at {mark.at_ms} ms")
    return ignored


@every_lesson
@pytest.mark.costly(fast_cases=2)
def test_delivered_message_raises_the_term_and_adds_its_entries_or_is_refused(name):
    assert deliveries_without_effect(name) == []


@pytest.mark.costly
def test_messages_to_a_node_that_waits_for_its_welcome_are_not_shown_as_delivered(tmp_path):
    path = tmp_path / "mine.txt"
    path.write_text(path_of("replace_node").read_text().replace("\nstrict\n", "\n"))

    assert deliveries_without_effect(str(path)) == []


@every_lesson
@pytest.mark.costly(fast_cases=2)
def test_ring_that_runs_out_first_was_not_fuller_than_the_others(name):
    for start, end in pairwise(pauses_of(name)):
        rings = {n: card.timer for n, card in start.scene.nodes.items() if card.timer is not None}
        for node_id, node in end.nodes.items():
            if (
                node_id in rings
                and node.role == "candidate"
                and node.term > start.nodes[node_id].term
            ):
                assert rings[node_id] <= min(rings.values()) + 0.2, f"step {start.step}"


def struck_in(still: Still) -> set[tuple[int, int, int]]:
    """Return (node id, index, term) of each entry that is struck out."""
    return {
        (node_id, index, term)
        for node_id, first in still.scene.struck.items()
        for index, term in still.nodes[node_id].log
        if index >= first
    }


@every_lesson
@pytest.mark.costly(fast_cases=2)
def test_overwritten_entries_and_no_others_are_struck_out_for_one_step(name):
    overwritten = Counter()
    for before, still in pairwise(film_of(name)):
        gone = {
            (node_id, *entry)
            for node_id, old in before.nodes.items()
            for entry in old.log - still.nodes[node_id].log
        }
        assert struck_in(before) - struck_in(still) == gone, f"before step {still.step}"
        overwritten.update(gone)

    assert Counter(entry for still in pauses_of(name) for entry in struck_in(still)) == overwritten
    assert bool(overwritten) == (name in ("minority_heals", "stale_tail", "figure_8"))


@every_lesson
@pytest.mark.costly(fast_cases=2)
def test_entries_are_labelled_only_towards_nodes_that_lack_them(name):
    for still in film_of(name):
        for flight in still.scene.flights:
            assert flight.dst not in still.nodes or still.nodes[flight.dst].role != "removed"
            if flight.mark.kind == ENTRY and not flight.is_lost:
                is_needed = not still.nodes[flight.dst].log.issuperset(flight.mark.entries)
                assert bool(flight.label) == is_needed, f"before step {still.step}"


@pytest.mark.costly
def test_new_node_is_drawn_in_the_role_that_its_own_log_gives_it():
    states = [still.nodes[4] for still in film_of("replace_node") if 4 in still.nodes]

    roles = {(len(state.log), state.role) for state in states}

    assert roles == {(0, "joining"), (3, "learner"), (4, "follower")}


@pytest.mark.costly
def test_time_passes_faster_while_nothing_is_in_flight():
    film = film_of("split_vote")
    repaints = [still for still in film if still.step == 2 and still.at_ms > film[0].at_ms]

    assert not any(still.scene.flights for still in repaints)
    assert len(repaints) * REPAINT_MS < 2000
    assert repaints[-1].at_ms - film[0].at_ms > 5 * FLIGHT_MS


@every_lesson
@pytest.mark.costly(fast_cases=2)
def test_ring_refills_only_for_a_message_a_campaign_or_a_restart(name):
    refills = []
    for before, still, landed in repaints_of(name):
        for node_id, card in still.scene.nodes.items():
            # A node that restarts had no ring.
            old = before.scene.nodes[node_id].timer if node_id in before.scene.nodes else None
            if old is None or card.timer is None or card.timer < old + RING_NOISE:
                continue
            is_new_term = still.nodes[node_id].term != before.nodes[node_id].term
            if not (landed[node_id] or (card.word == "candidate" and is_new_term)):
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
        words = {node_id: card.word for node_id, card in scene.nodes.items()}
        members = {node_id for node_id, word in words.items() if word != "removed"}
        for (_, sender), nodes in receivers.items():
            left_out = {words[node_id] for node_id in members - nodes - {sender}}
            assert nodes <= members - {sender}, f"before step {still.step}"
            assert left_out <= {"joining"}, f"before step {still.step}"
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


def test_free_play_draws_repeated_acks_and_loses_what_meets_a_wall_or_a_crashed_node():
    player = ScenarioPlayer(run_scenario(FREE_PLAY))
    player.go_live()
    player.act("crash 2")
    player.act("partition 1 2 3 | 4 5")

    flights = list(flights_during(player, FREE_TOPICS, 100))

    broadcasts = {(flight.dst, flight.is_lost) for flight in flights if flight.mark.dst is None}
    assert broadcasts == {(2, True), (3, False), (4, True), (5, True)}
    assert any(flight.mark.is_repeated for flight in flights)


def test_votes_are_labelled_as_they_were_cast():
    player = ScenarioPlayer(run_scenario(FREE_PLAY))
    player.go_live()
    for command in "crash 1", "cut 2 - 5", "cut 4 - 3", "timeout 2", "timeout 4":
        player.act(command)

    flights = flights_during(player, FREE_TOPICS, 60)

    votes = {(one.src, one.dst): one.label.text for one in flights if one.mark.kind == VOTE}
    assert votes == {(3, 2): "yes", (5, 4): "yes", (2, 4): "no vote", (4, 2): "no vote"}


@pytest.mark.costly
def test_refusal_of_an_old_term_is_not_labelled_as_a_log_that_differs():
    labels = set()
    for wait_ms in range(0, 50, 5):
        player = ScenarioPlayer(run_scenario(FREE_PLAY))
        player.run.run_to(player.timeline.last_ms + 100 + wait_ms)
        player.go_live()
        player.act("timeout 3")
        flights = flights_during(player, FREE_TOPICS, 70)
        labels |= {one.label[:2] for one in flights if one.mark.is_rejection and one.label}

    assert labels == {("refused", "I am in term 2")}


@pytest.mark.costly
def test_game_after_a_first_lesson_draws_an_ack_that_replaces_a_lost_one():
    lesson = ScenarioPlayer(run_scenario("one_write"))
    lesson.go_live()
    player = ScenarioPlayer(lesson.fork())
    player.go_live()
    player.act("drop next Ack 2 -> 1")
    player.act("append 1 x=1")

    flights = flights_during(player, topics_after_take_over(player.run.shows), 200)

    acks = {f.mark.number: f for f in flights if (f.mark.kind, f.src) == (ACK, 2)}
    lost, replacement, *_ = acks.values()
    assert (lost.is_lost, replacement.is_lost, replacement.mark.is_repeated) == (True, False, False)
