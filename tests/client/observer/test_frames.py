"""Filters, frame formatting and frame search."""

import itertools

import pytest

from raftnow.client.observer.state.notes import Note
from raftnow.client.observer.timeline import frames
from raftnow.client.observer.timeline.filter import Filter, FilterError
from raftnow.client.observer.timeline.recording import pack
from raftnow.client.observer.timeline.timeline import Live
from raftnow.client.text.names import TYPE_NAMES
from raftnow.firmware.frame_types import FIELDS, HELLO
from raftnow.raft.wire.message import ACK, APPEND, VOTE
from tests.client.observer.playback import play
from tests.support.portable.network import make_message
from tests.support.random_recording import CLUSTER, RandomRecording

LINE = {"type": "RequestVote", "node": [4, 255], "term": 7, "rssi": -40, "dropped": None}


@pytest.mark.parametrize(
    "text, is_match",
    [
        ("", True),
        ("type:vote node:4 term>3", True),
        ("type:vote node:3", False),
        ("TYPE:requestvote term:7", True),
        ("term>6 term<8", True),
        ("-node:4", False),
        ("node:1,4", True),
        ("-type:vote", False),
        ("rssi<-30 rssi>-50", True),
        ("dropped:tag", False),
        ("hello", True),
        ("-hello", False),
        ("term:x", False),
    ],
)
def test_filter_matches_fields_and_text(text, is_match):
    assert Filter(text, LINE).matches("Hello World", LINE.get) is is_match


@pytest.mark.parametrize(
    "text, words",
    [
        ("colour:red", "no field “colour”"),
        ("term>", "write a number or a word"),
        ("term>3,4", "write a number after >"),
        ("term>" + "9" * 5000, "write a number after >"),
    ],
)
def test_invalid_filter_is_explained(text, words):
    with pytest.raises(FilterError, match=words.replace("?", r"\?")):
        Filter(text, LINE)


@pytest.fixture(scope="module")
def timeline():
    live = Live(CLUSTER, 5000)
    play(live, RandomRecording(3).items(1800))
    return live


@pytest.mark.costly
def test_reverse_iteration_yields_each_item_once_in_order(timeline):
    """The timeline has 1800 items, which are numbered from 1."""
    newest_first = list(timeline.items_back_from(1800))

    assert [number for number, _ in newest_first] == list(range(1800, 0, -1))
    oldest_first = [pack(item) for _, item in reversed(newest_first)]
    assert oldest_first == [pack(item) for item in timeline.items()]
    assert [number for number, _ in timeline.items_back_from(700)][:2] == [700, 699]


@pytest.mark.costly
def test_every_frame_has_a_line_and_all_its_fields(timeline):
    types = set()
    for _, received in timeline.items_back_from(timeline.count):
        if isinstance(received, Note):
            continue
        assert frames.format_frame(received)
        assert set(frames.fields(received)) <= set(frames.NAMES)
        explained = [name for name, value, meaning in frames.explain_fields(received) if meaning]
        # For a frame that was not decoded, only the reason for dropping it is explained.
        if received.message is None:
            assert explained == ["dropped"]
            continue
        types.add(received.message.type)
        assert {field[0] for field in FIELDS[received.message.type]} < set(explained)

    assert types >= {ACK, APPEND, VOTE}
    assert types <= set(TYPE_NAMES)


def test_unknown_hello_state_is_shown_as_a_number():
    assert frames.format_message(make_message(HELLO, 1, 1, state=2)).endswith(": joined")
    assert frames.format_message(make_message(HELLO, 1, 1, state=4)).endswith(": state 4")


@pytest.mark.costly
def test_search_follows_the_playback_position(timeline):
    filter = Filter("type:append", frames.NAMES)

    def always_has_time():
        return True

    full_search = frames.Search(timeline, filter, most=10_000)
    full_search.go(timeline.count, always_has_time)
    all_matches = [record[0] for record in full_search.found]  # item numbers, newest first
    assert len(all_matches) > 100

    # After each `go`, the search must hold the 50 newest matches up to `position`.
    search = frames.Search(timeline, filter, most=50)
    for position in (900, 905, 1100, 1100, 1500, 1800, 300):
        search.go(position, always_has_time)
        expected = [number for number in all_matches if number <= position][:50]
        assert [record[0] for record in search.found] == expected


def test_interrupted_search_resumes(timeline):
    search = frames.Search(timeline, Filter("type:append", frames.NAMES))
    answers = itertools.cycle([True] * 6 + [False])

    def has_time():
        """Interrupt the search at every seventh call."""
        return next(answers)

    search.go(timeline.count, has_time)
    found_at_first = len(search.found)
    for _ in range(400):
        search.go(timeline.count, has_time)

    assert found_at_first < 7
    assert len(search.found) > 100
