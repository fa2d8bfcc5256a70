"""Free play shows why a request fails, and nothing that is not drawn decides an election."""

from random import Random

import pytest

from raftnow.client.observer.state.report import Reason, Request, RequestDecision
from raftnow.client.observer.state.report_texts import REQUEST_TEXTS, reason_text
from raftnow.client.observer.timeline import marks
from raftnow.client.observer.timeline.staging import FLIGHT_MS
from raftnow.host_ui.presentation.lessons import FREE_TOPICS
from raftnow.host_ui.presentation.scene import scene_of
from raftnow.raft.settings import Settings
from raftnow.raft.wire.message import GRANTED, LEADER, PRE_VOTE
from tests.support.free_play import play, play_on, random_click, random_rules
from tests.support.scenario_files import write_scenario

AIRTIME_MS = 5  # A frame may wait this long for the channel, and is then on the air.
REPLY_MS = 10  # All voters reply at once, so the last one waits for the channel.
PROMISE_MS = Settings().election_min_ms


def scene(player):
    return scene_of(player.moment(), shows=FREE_TOPICS)


def rejections(player):
    """Return {node: the rejection on its card}."""
    cards = scene(player).nodes.values()
    return {card.node_id: card.rejection.replace("\n", " ") for card in cards if card.rejection}


def event_texts(player):
    return [event.words for event in player.model.events if not event.is_detail]


@pytest.mark.parametrize(
    "steps, voter, shown",
    [
        (["timeout 2", "timeout 4", 25], 2, "no to node 4: I voted for myself"),
        (["timeout 2", 5, "timeout 4", 25], 3, "no to node 4: I voted for node 2"),
        (["rules pre_vote", "timeout 2", 25], 3, "no to node 2: I still hear a leader"),
        (["rules pre_vote", "timeout 2", 25], 1, "no to node 2: I am the leader"),
        (
            ["partition 5 | 1 2 3 4", "append 1 x=1", 50, "heal", "timeout 5", 25],
            2,
            "no to node 5: my log is more up to date",
        ),
        (
            ["partition 1 | 2 3 4 5", "timeout 2", 70, "crash 2", "heal", "append 1 x=1", 25],
            3,
            "no to node 1: my term is higher",
        ),
        (
            ["partition 5 | 1 2 3 4", "append 1 x=1", 10, "heal", 70],
            5,
            "no to node 1: I have no entry 3",
        ),
        (
            ["partition 1 | 2 3 4 5", "append 1 x=1", "rules no_op", "timeout 2", 60, "heal", 80],
            1,
            "no to node 2: my entry 3 has term 1, not 2",
        ),
    ],
)
def test_card_and_events_say_why_a_node_rejects(steps, voter, shown):
    player = play(*steps)

    assert rejections(player)[voter] == shown
    sender, why = shown.removeprefix("no to ").split(": ")
    lines = [text for text in event_texts(player) if text.startswith(f"node {voter} rejects")]
    assert sum(line.endswith(f"of {sender}: “{why}”") for line in lines) == 1


def test_board_says_that_it_has_just_restarted(tmp_path):
    lines = ["nodes 3", "elect 1", "until equal", "crash 1 3", "restart 3", "run 100ms"]
    run = write_scenario(tmp_path, "\n".join([*lines, "timeout 2", "run 40ms", "----"])).record()

    assert run.timeline.model.nodes[3].decisions[2].reason == Reason.RESTARTED


def test_rejection_disappears_once_the_follower_accepts_entries_again():
    player = play("partition 5 | 1 2 3 4", "append 1 x=1", 10, "heal", 70)
    assert rejections(player)

    while player.model.nodes[5].last_index < 3:
        play_on(player, 1)

    assert not rejections(player)


def test_restarted_candidate_is_heard_at_once():
    player = play("crash 1", "restart 1", 24, "timeout 1", FLIGHT_MS + AIRTIME_MS)

    assert [node.vote for node in player.model.nodes.values()] == [1] * 5
    assert {node.term for node in player.model.nodes.values()} == {2}


@pytest.mark.costly
def test_node_that_has_long_had_no_leader_stays_on_its_channel():
    player = play("partition 5 | 1 2 3 4")
    radio = player.run.runner.world.nodes[5].radio
    channels = set()

    for _ in range(150):
        play_on(player, 20)
        channels.add(radio.channel)

    assert len(channels) == 1


def test_split_vote_is_named_as_soon_as_no_candidate_can_win():
    lost = "drop RequestVote 2 -> 5", "drop RequestVote 4 -> 3"
    player = play("crash 1", 30, *lost, "timeout 2", 10, "timeout 4", 15)
    assert scene(player).headline == "Election", "node 5 may still vote for node 2"

    play_on(player, 10)
    assert scene(player).headline == "Split vote"
    play_on(player, 600)

    assert scene(player).headline.endswith("leads")
    named = [text for text in event_texts(player) if text.startswith("Split")]
    assert named == ["Split vote: no candidate can get 3 votes in term 2"]


def test_candidates_without_a_majority_of_running_nodes_split_no_vote():
    player = play("crash 1", "crash 3", "crash 5", "timeout 2", "timeout 4", 50)

    assert scene(player).headline == "Election"


# The randomized test reads only what the viewer has: the marks, and the model at each moment.


def is_true(why, request, voter, player):
    """Return True if the reason `why` fits what the viewer shows of `voter`."""
    now_ms = player.at_ms
    since_ms = now_ms - PROMISE_MS - FLIGHT_MS - AIRTIME_MS
    appends = [
        mark
        for mark in player.timeline.marks.between(since_ms, now_ms)
        if mark.kind in (marks.HEARTBEAT, marks.COMMIT, marks.ENTRY)
    ]
    own_end = voter.log.term_at(voter.log.last), voter.log.last
    has_voted_in_term = voter.term == request.term and voter.vote != request.src
    return {
        "I am the leader": voter.role == LEADER,
        "I still hear a leader": any(voter.node_id not in mark.lost_ms for mark in appends),
        "my term is higher": voter.term > request.term,
        "I voted for myself": has_voted_in_term and voter.vote == voter.node_id,
        f"I voted for node {voter.vote}": has_voted_in_term,
        "my log is more up to date": own_end > (request.last_term, request.last_index),
    }[why]


def random_game(random):
    player = play(random_rules(random))
    for _ in range(60):
        play_on(player, random.choice([0, 1, 3, 15, 60, 200]))
        player.act(random_click(player, random))
    play_on(player, 2 * FLIGHT_MS + REPLY_MS)
    assert not player.run.violation
    return player


def is_yes_sent(timeline, mark, voter):
    """Return True if `voter` answers the request `mark` with a frame that grants it."""
    flags = GRANTED | timeline.item(mark.number).message.flags & PRE_VOTE
    arrival_ms = mark.at_ms + FLIGHT_MS
    later = timeline.marks.between(arrival_ms, arrival_ms + AIRTIME_MS + REPLY_MS)
    wanted = marks.VOTE, voter, mark.src, mark.term
    replies = [one for one in later if (one.kind, one.src, one.dst, one.term) == wanted]
    return any(timeline.item(reply.number).message.flags == flags for reply in replies)


def is_switched_off(timeline, mark, voter):
    """Return True if `voter` loses power before it can answer the request `mark`."""
    times_ms = [event.at_ms for event in timeline.events if event.text == f"fault: kill {voter}"]
    return any(0 <= ms - mark.at_ms <= FLIGHT_MS + AIRTIME_MS for ms in times_ms)


def check_answer(player, mark, voter, decisions):
    """Check what the viewer shows once the request `mark` has reached `voter`."""
    timeline = player.timeline
    request = timeline.item(mark.number).message
    kind = Request.PRE_VOTE if request.flags & PRE_VOTE else Request.VOTE
    numbers = [
        number
        for number, decision in decisions.items()
        if (decision.node, decision.sender, decision.term) == (voter, mark.src, mark.term)
        and decision.request == kind
        and 0 <= decision.at_ms - mark.at_ms - FLIGHT_MS <= AIRTIME_MS
    ]
    if not numbers:
        assert is_switched_off(timeline, mark, voter)
        return

    why = reason_text(decisions[numbers[0]])
    player.step(numbers[0] - player.number)
    if why:
        assert is_true(why, request, player.model.nodes[voter], player)
        assert rejections(player)[voter] == f"no to node {mark.src}: {why}"
        event = f"node {voter} rejects {REQUEST_TEXTS[kind]} of node {mark.src}: “{why}”"
        assert event in event_texts(player)
        assert not is_yes_sent(timeline, mark, voter)
    else:
        assert is_yes_sent(timeline, mark, voter) or is_switched_off(timeline, mark, voter)


@pytest.mark.parametrize("game", range(6))
@pytest.mark.costly
def test_each_vote_request_gets_a_visible_yes_or_a_true_no(game):
    player = random_game(Random())
    timeline = player.timeline
    decisions = {
        n: item for n, item in enumerate(timeline.items(), 1) if isinstance(item, RequestDecision)
    }
    sent = timeline.marks.between(0, timeline.last_ms - 2 * FLIGHT_MS - REPLY_MS)
    requests = [mark for mark in sent if mark.kind == marks.VOTE_REQUEST]
    assert requests

    for mark in requests:
        for voter in timeline.model.nodes.keys() - {mark.src, *mark.lost_ms}:
            check_answer(player, mark, voter, decisions)


@pytest.mark.parametrize("flown_ms, shown_ms", [(25, 0), (10, 3 * FLIGHT_MS)])
def test_rejection_ends_with_its_crashed_candidate(flown_ms, shown_ms):
    behind = "partition 5 | 1 2 3 4", "append 1 x=1", 50, "heal"

    player = play(*behind, "timeout 5", flown_ms, "crash 5", shown_ms)

    assert not rejections(player)


def test_frame_names_the_term_of_each_of_its_entries():
    behind = "partition 5 | 1 2 3 4", "append 1 x=1", 50
    player = play(*behind, "rules no_op", "timeout 2", 60, "heal", 150)

    captions = {mark.caption for mark in player.timeline.marks.after(0)}

    assert {text for text in captions if "#3 to #4" in text} == {"#3 to #4 of terms 1 and 2"}


@pytest.mark.costly(fast_cases=2)
@pytest.mark.parametrize("start_ms", range(0, 480, 60))
def test_next_event_stops_at_the_tie_of_a_split_vote(start_ms):
    lost = "drop RequestVote 2 -> 5", "drop RequestVote 4 -> 3"
    player = play(start_ms, "crash 1", 25, *lost, "timeout 2", "timeout 4")
    tallies = []

    for _ in range(8):
        player.nudge(1)
        tallies.append([card.badge.filled for card in scene(player).nodes.values() if card.badge])

    assert [2, 2] in tallies
