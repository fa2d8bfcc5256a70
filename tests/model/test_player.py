"""The player: pausing, seeking and speed."""

import pytest

from raftnow.host_ui.model.player import SPEEDS, Player
from raftnow.host_ui.model.timeline import load_history
from tests.model.playback import live_after, play
from tests.support.random_recording import RandomRecording, state


@pytest.fixture
def items():
    return RandomRecording(7).items(1500)


@pytest.fixture
def live(items):
    return live_after(items[:1000])


@pytest.fixture
def player(live):
    return Player(live, live=True)


def test_live_player_shows_the_newest_state(player, live, items):
    player.advance(100)
    assert player.live
    assert player.model is live.model
    assert player.at_ms == live.last_ms

    play(live, items[1000:])
    player.advance(200)
    assert player.at_ms == live.last_ms


@pytest.mark.costly
def test_playback_resumes_where_it_was_paused(player, live, items):
    player.advance(0)
    # Pause. Neither new frames nor the passing time may change what the player shows.
    player.toggle()
    paused_ms = player.at_ms
    before = state(player.model)
    play(live, items[1000:])
    for clock_ms in (500, 1000):
        player.advance(clock_ms)
    assert not player.live
    assert player.at_ms == paused_ms
    assert state(player.model) == before

    # Resume. Only the 200 ms since the last call of `advance` are played.
    player.toggle()
    player.advance(1200)
    assert player.at_ms == paused_ms + 200

    # When playback reaches the present, it is live again.
    player.advance(10**9)
    assert player.live
    assert player.model is live.model


@pytest.mark.costly
def test_slow_motion_leaves_live_mode_and_fast_forward_returns_to_it(player, live):
    # `change_speed(1)` asks for the next higher speed in SPEEDS. A live view cannot go any faster.
    player.change_speed(1)
    assert player.live
    assert player.speed == 1

    player.change_speed(-3)
    assert not player.live
    assert player.playing
    assert player.speed == 0.1
    assert player.speed_text == "10× slower"

    # In one real second, the player advances only 100 ms, and falls behind the live cluster.
    begin_ms = player.at_ms
    player.advance(0)
    live.tick(live.last_ms + 2000)
    player.advance(1000)
    assert player.at_ms == begin_ms + 100

    # At the highest speed, the player catches up and is live again.
    player.change_speed(+100)
    assert player.speed == SPEEDS[-1]
    assert player.speed_text == "50× faster"

    player.advance(1100)
    assert player.live


@pytest.mark.costly
def test_fractions_of_a_ms_add_up(player, live):
    """At a hundredth of the speed, 1000 steps of 1 ms advance the playback by 10 ms."""
    live.tick(live.last_ms + 1000)
    # Step down to the lowest speed, and start 500 ms in the past, to leave something to play.
    player.change_speed(-10)
    begin_ms = player.at_ms - 500
    player.go(begin_ms)
    player.advance(0)
    for clock_ms in range(1, 1001):
        player.advance(clock_ms)

    assert player.speed == 0.01
    assert player.at_ms == pytest.approx(begin_ms + 10, abs=0.001)


@pytest.mark.costly
def test_stepping_and_jumping_to_an_event_pause_playback(player, live, items):
    """The history ends at items[999]."""
    player.step(-1)
    assert not player.live
    assert not player.playing
    assert player.at_ms == items[998].at_ms

    player.step(1)
    assert player.at_ms == items[999].at_ms

    event = player.jump(back=True)
    assert player.at_ms == event.at_ms
    assert event in player.model.events

    earlier_event = player.jump(back=True)
    assert earlier_event.at_ms < event.at_ms
    assert player.jump() is not None

    # Jumping forward again and again ends at the last event.
    while player.jump():
        pass
    assert player.at_ms == live.events[-1].at_ms


def test_a_recording_plays_from_its_beginning_to_its_end(live, tmp_path):
    live.record(tmp_path / "one.raftlog").close()
    history = load_history(tmp_path / "one.raftlog")
    player = Player(history, live=False)
    assert player.at_ms == history.first_ms
    assert player.playing
    assert not player.live

    # `advance` takes the current time in ms, so these two calls play 6 s.
    player.advance(0)
    player.advance(6000)
    assert player.at_ms == history.first_ms + 6000

    player.advance(10**9)
    assert player.at_ms == history.last_ms
    assert not player.playing
    assert not player.live
    assert state(player.model) == state(live.model)

    # At the end of the recording, pressing play starts it from the beginning.
    player.toggle()
    assert player.at_ms == history.first_ms
    assert player.playing

    # A recording has no live mode, so this only jumps to its end.
    player.go_live()
    assert player.at_ms == history.last_ms
    assert not player.live
