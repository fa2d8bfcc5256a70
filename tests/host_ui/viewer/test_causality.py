"""Everything in the window shows one moment: no effect is drawn before its cause."""

import contextlib
from random import Random

import pytest

from raftnow.client.connection.link import clock_ms
from raftnow.client.connection.tasks import complete
from raftnow.client.observer.timeline import marks
from raftnow.firmware.store.kvstore import set_command
from raftnow.host_ui.presentation.cards import CAMPAIGNS, GONE
from raftnow.host_ui.presentation.player import LOOKAHEAD_MS, Player
from raftnow.tools.demo.demo import Demo
from tests.host_ui.viewer.causality import Spectator, check_events
from tests.host_ui.viewer.user import (
    click,
    click_switch,
    column,
    drawn_texts,
    event_words,
    fill,
    wait_until_calm,
)
from tests.support.demo_cluster import DemoCluster

# An app in which node 1 writes at a period, in seconds.
COUNTER = b"""
import asyncio
async def main(cluster):
    while cluster.node.id == 1:
        asyncio.create_task(cluster.add("count", 1))
        await asyncio.sleep(%g)
    await asyncio.sleep(1e6)
"""


@pytest.fixture
def open_demo(open_window, qtbot, tmp_path):
    """Return a function that opens the window of a demo, which runs lamp.py or else `app`."""

    def open_one(seed=1, app=None):
        demo = Demo(seed=seed, app=app, file=tmp_path / "cluster.toml", awaits_client=True)
        if app is None:
            demo.live.run_example("lamp")
        window = open_window(demos.enter_context(demo), is_demo=True)
        qtbot.waitUntil(window.model.keys, 30)
        if app is None:
            wait_until_calm(window, qtbot)
        # What is drawn is checked, but painting it would only take time.
        window.setUpdatesEnabled(False)
        return demo, window

    with contextlib.ExitStack() as demos:
        yield open_one


def watch(window, qtbot, spectator, ms):
    end_ms = clock_ms() + ms
    while clock_ms() < end_ms:
        qtbot.wait(1)
        spectator.look(clock_ms())


def play_at_random(demo, window, qtbot, random, loss, actions):
    """Press buttons and switch nodes off and on. Return what a spectator has checked."""
    spectator = Spectator(window, is_prompt=not loss)
    demo.world.links.lose(loss)
    for _ in range(actions):
        nodes = window.topology.scene.nodes
        off = [node for node in nodes if not nodes[node].is_on]
        running = [node for node in nodes if node not in off]
        action = random.choice(["press", "press", "cut the power"])
        if action == "press":
            click(window, qtbot, random.choice(running), "button", 0)
        elif off and (len(off) == 2 or random.random() < 0.4):
            click_switch(window, qtbot, random.choice(off))
        else:
            click_switch(window, qtbot, window.model.leader() or random.choice(running))
        watch(window, qtbot, spectator, random.uniform(2000, 6000))
    check_events(event_words(window))
    return spectator.seen


@pytest.mark.parametrize("loss", [0.15, 0])
@pytest.mark.parametrize("run", range(2))
@pytest.mark.slow
@pytest.mark.repeated(daily_cases=1)
def test_no_effect_is_drawn_before_its_cause(open_demo, qtbot, run, loss):
    random = Random()
    demo, window = open_demo(seed=random.randrange(1, 1000))

    seen = play_at_random(demo, window, qtbot, random, loss, actions=14)

    assert all(seen[what] for what in ("entry", "commit", "value", "lamp")), seen
    assert seen["glow"] < 50, "nearly all marks were shown"


def write_and_fail_over(window, qtbot, spectator):
    click(window, qtbot, window.model.leader() % 5 + 1, "button", 0)
    watch(window, qtbot, spectator, 4500)
    click_switch(window, qtbot, window.model.leader())
    watch(window, qtbot, spectator, 6500)


@pytest.mark.costly
def test_write_and_election_show_each_cause_before_its_effect(open_demo, qtbot):
    _, window = open_demo()
    spectator = Spectator(window, is_prompt=True)

    write_and_fail_over(window, qtbot, spectator)

    expected = {"write": 1, "crown": 1, "value": 5, "lamp": 5, "commit": 2, "entry": 7}
    assert spectator.seen == expected


@pytest.mark.costly
def test_spectator_objects_if_the_state_is_drawn_at_the_present(open_demo, qtbot, monkeypatch):
    _, window = open_demo()
    monkeypatch.setattr(Player, "model", property(lambda player: player.timeline.model))

    with pytest.raises(AssertionError, match="before the mark that carried it|before its mark"):
        write_and_fail_over(window, qtbot, Spectator(window, is_prompt=False))


@pytest.mark.costly
def test_frames_alone_show_no_effect_before_its_cause(open_window, qtbot):
    """Real boards send no reports."""
    with DemoCluster() as cluster:
        window = open_window(cluster)
        qtbot.waitUntil(lambda: window.model.leader() and len(window.model.nodes) == 5)
        with cluster.link() as link:
            complete(link.propose(None, set_command("lamp", True), 5))
        qtbot.waitUntil(lambda: all(column(window, n).get("lamp") == "true" for n in range(5)))
        wait_until_calm(window, qtbot)
        spectator = Spectator(window, is_prompt=False)

        fill(window, 3, "lamp", "false")
        window.panels.form.submit()
        watch(window, qtbot, spectator, 5000)
        cluster.kill(1)
        watch(window, qtbot, spectator, 7000)

    assert (spectator.seen["crown"], spectator.seen["value"]) == (1, 5)
    assert event_words(window)[-3:] == [
        "Node 1 is unreachable",
        "Node 2 asks for votes in term 2",
        "Node 2 has a majority, and leads term 2",
    ]


@pytest.mark.costly
def test_request_to_lead_is_listed_before_its_election(open_demo, qtbot):
    _, window = open_demo()
    window.commands.by_name["real time"].trigger()

    for _ in range(3):
        old = window.model.leader()
        new = old % 5 + 1
        window.topology.select(new)
        window.faults.apply_action("lead")
        qtbot.wait(1000)

        assert [words.split(",")[0] for words in event_words(window)[-4:]] == [
            f"Node {new}: asked to take the lead",
            f"Node {new} asks for votes in term {window.model.term}",
            f"Node {old} steps down: it has seen the newer term {window.model.term}",
            f"Node {new} has a majority",
        ]


BLINK = b"""
import asyncio
from machine import Pin
async def main(cluster):
    green, button = Pin(2, Pin.OUT), Pin(0, Pin.IN, Pin.PULL_UP)
    await cluster.set("ready", True)
    while button.value():
        await asyncio.sleep(0.02)
    await cluster.set("open", True)
    green.on()
    await asyncio.sleep(1.2)
    green.off()
    await asyncio.sleep(1e6)
"""


@pytest.mark.costly
def test_output_stays_visible_for_a_second_while_the_view_catches_up(open_demo, qtbot):
    _, window = open_demo(app={"app": BLINK})
    wait_until_calm(window, qtbot)
    drawn_texts(window.topology)
    node = window.model.leader() % 5 + 1

    def is_lit():
        return any(part.level for part in window.topology.scene.nodes[node].parts)

    click(window, qtbot, node, "button", 0)
    qtbot.waitUntil(is_lit)
    lit_ms = clock_ms()
    assert window.player.lag_ms > 3 * LOOKAHEAD_MS
    qtbot.waitUntil(lambda: not is_lit())

    assert clock_ms() - lit_ms >= 950  # A frame of this test takes 50 ms.


def stages_until_calm(window, qtbot):
    """Return {what is shown: (its first, its last time on screen)} until the view has caught up."""
    stages = {}

    def has_caught_up():
        scene = window.topology.scene
        shown = {flight.mark.kind for flight in scene.flights}
        badges = [node.badge.text for node in scene.nodes.values() if node.badge]
        shown |= set(badges)
        if any(flight.is_overheard for flight in scene.flights):
            shown.add("overheard")
        if any(0 < (node.timer or 0) < 0.5 for node in scene.nodes.values()):
            shown.add("timers drain")
        if scene.headline == "No leader":
            shown.add("no leader")
        for stage in sorted(shown):
            first_ms, _ = stages.get(stage, (clock_ms(), 0))
            stages[stage] = first_ms, clock_ms()
        return marks.ACK in stages and window.player.lag_ms <= LOOKAHEAD_MS

    qtbot.waitUntil(has_caught_up)
    return stages


@pytest.mark.slow
def test_write_takes_three_seconds_at_most_and_an_election_six(open_demo, qtbot):
    _, window = open_demo()
    leader = window.model.leader()

    click(window, qtbot, leader % 5 + 1, "button", 0)
    write = stages_until_calm(window, qtbot)
    qtbot.waitUntil(lambda: not any(card.badge for card in window.topology.scene.nodes.values()))
    click_switch(window, qtbot, leader)
    election = stages_until_calm(window, qtbot)

    assert list(write) == ["write", "write is waiting", "entry", "ack", "overheard"]
    assert write["ack"][1] - write["write"][0] <= 3000
    assert list(election) == [
        "no leader",
        "timers drain",
        "1 vote, 3 needed",
        "vote request",
        "vote",
        "2 votes, 3 needed",
        "entry",
        "ack",
        "overheard",
    ]
    assert election["1 vote, 3 needed"][0] - election["no leader"][0] >= 1000
    assert election["ack"][1] - election["no leader"][0] <= 6000


@pytest.mark.parametrize("period_s", [1, 0.05])
@pytest.mark.slow
@pytest.mark.nightly
def test_steady_writes_make_the_links_glow_but_an_election_is_shown(open_demo, qtbot, period_s):
    demo, window = open_demo(app={"app": COUNTER % period_s})
    qtbot.wait(12_000)

    glows = []
    for _ in range(100):
        qtbot.wait(1)
        glows.append(window.topology.scene.glow)
        assert window.player.lag_ms < 1000
        assert not window.topology.scene.flights
    assert max(glows) > 0.5

    click_switch(window, qtbot, window.model.leader())
    qtbot.waitUntil(lambda: marks.VOTE in [one.mark.kind for one in window.topology.scene.flights])


@pytest.mark.costly
def test_real_time_has_no_marks_and_no_lag(open_demo, qtbot):
    _, window = open_demo()
    window.time_bar.speed.click()
    click(window, qtbot, 1, "button", 0)

    def lamps_are_off():
        assert not window.topology.scene.flights
        return all(column(window, node)["lamp"] == "false" for node in range(5))

    began_ms = clock_ms()
    qtbot.waitUntil(lamps_are_off)
    assert clock_ms() - began_ms <= 300
    assert window.time_bar.speed.text() == "real time"


@pytest.mark.parametrize(
    "wait_ms, failure", [(0, "result unknown"), (3000, "not saved")], ids=["sent", "not sent"]
)
@pytest.mark.slow
def test_app_survives_without_a_majority_and_no_node_moves(open_demo, qtbot, wait_ms, failure):
    demo, window = open_demo()
    boxes = dict(window.topology.boxes)
    leader = window.model.leader()
    others = [node for node in boxes if node != leader]
    for node in others[1:]:
        demo.live.kill(node)
    # The leader accepts writes until it notices that it has no majority.
    qtbot.wait(wait_ms)
    click(window, qtbot, leader, "button", 0)
    badges = []

    def has_failed():
        assert window.topology.boxes == boxes
        card = window.topology.scene.nodes[leader]
        if card.badge and card.badge.text not in badges:
            badges.append(card.badge.text)
        return len(badges) == 2 and window.panels.output.isVisible()

    qtbot.waitUntil(has_failed)
    assert badges == ["write is waiting", failure]
    assert not window.model.nodes[leader].app_error
    cards = window.topology.scene.nodes
    assert [cards[node].style for node in others] == [CAMPAIGNS, GONE, GONE, GONE]
    assert len(cards[leader].parts) == 2
    assert f"Node {leader} steps down: no majority has answered for 1.5 s" in event_words(window)
    assert "pre-candidate" not in cards[leader].lines[0]
