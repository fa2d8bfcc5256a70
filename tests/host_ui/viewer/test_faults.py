"""Injecting faults from the viewer, and how they are displayed."""

import re

import pytest
from PyQt6.QtCore import QPointF, Qt
from PyQt6.QtWidgets import QDialog, QMessageBox

from raftnow.client.observer.state.model import Model
from raftnow.client.observer.state.notes import fault_note
from raftnow.client.operations.faults import KINDS, POWER, FaultInjector, parse
from raftnow.collector import protocol
from raftnow.firmware import frame_types
from raftnow.firmware.node.admin import NO_HEAP
from raftnow.host_ui.presentation.cards import GONE
from raftnow.host_ui.viewer.widgets.shortcuts import NODE
from raftnow.raft.wire.framing import TAG_SIZE, TYPE_AT
from raftnow.tools.cli.faults import DISCOVER_S
from raftnow.tools.demo.demo import Demo
from tests.host_ui.viewer.user import (
    click_wall,
    cut_off,
    drag,
    event_words,
    injected_faults,
    message_boxes,
)
from tests.support.cli import output_of


@pytest.fixture
def window(simulated, window):
    return window


def positions(window):
    """Return the position of each node, in px."""
    return {node: box.center().toPoint() for node, box in window.topology.boxes.items()}


def press(qtbot, window, keys):
    for key in keys:
        qtbot.keyClick(window, key)


@pytest.mark.costly
def test_menu_and_shortcuts_inject_faults_into_selected_node_and_heal_them(window, qtbot):
    # A digit selects a node.
    for digit, action, wanted in (
        ("1", "lead", "step-down 1"),
        ("4", "stall", "pause 4 2000 ms"),
        ("4", "split", "partition 4 / 1 2 3 5"),
    ):
        press(qtbot, window, digit)
        window.commands.by_name[action].trigger()
        qtbot.waitUntil(lambda wanted=wanted: injected_faults(window)[-1:] == [wanted])
    qtbot.waitUntil(lambda: "partition 4" in window.faults.label.text())

    # P now ends the partition.
    press(qtbot, window, "P")
    qtbot.waitUntil(lambda: injected_faults(window)[-1] == "heal")
    qtbot.waitUntil(window.faults.isHidden)


@pytest.mark.costly
def test_node_menu_cuts_one_link_in_both_directions(window, qtbot):
    window.navigation.select(2)
    window.commands.menus[NODE].aboutToShow.emit()
    links = {action.text(): action for action in window.faults.links.actions()}
    assert list(links) == ["node 1", "node 3", "node 4", "node 5"]

    links["node 4"].trigger()
    qtbot.waitUntil(lambda: sorted(injected_faults(window)) == ["cut 2 to 4", "cut 4 to 2"])


@pytest.mark.costly
def test_rejected_fault_is_not_shown_as_active(window, qtbot, cluster):
    # Make every node reject faults, and then try to partition node 4.
    for node in cluster.nodes.values():
        requests = node.driver.replica.client_routes[frame_types.FAULT].__self__
        requests._inject = lambda *_: NO_HEAP
    press(qtbot, window, "4P")
    rejected = re.compile(r"partition 4 / 1 2 3 5: node \d: rejected")

    def matching_events():
        return [event for event in window.model.events if rejected.match(event.text)]

    qtbot.waitUntil(lambda: len(matching_events()) == 5)  # one rejection from each node
    assert injected_faults(window) == []
    assert window.topology.scene.groups == []


def test_faults_are_active_until_they_expire_or_are_ended():
    model = Model()
    faults = "mute 3 for 10 s", "cut 1 -> 2", "kill 4", "reboot 3", "mute 3"
    for at_ms, words in enumerate(faults):
        model.note(fault_note(at_ms, words))

    # The first "mute" fault ended when its node rebooted. Only "kill" lasts longer than a minute.
    assert list(map(str, model.active_faults(1000))) == ["cut 1 to 2", "kill 4", "mute 3"]
    assert list(map(str, model.active_faults(61_000))) == ["kill 4"]

    for words in ("heal", "start 4"):
        model.note(fault_note(2000, words))
    assert model.active_faults(2000) == {}


@pytest.mark.costly
def test_fault_needs_a_selected_node_if_there_is_no_leader(window, qtbot, cluster):
    cluster.kill(1, 2, 3)
    qtbot.waitUntil(lambda: window.model.leader() is None)

    press(qtbot, window, "KP")  # These shortcuts switch a node off, and split it off.
    assert injected_faults(window) == []
    assert len(message_boxes(window)) == 1
    assert all("Select a node first" in text for text in message_boxes(window))


@pytest.mark.costly
def test_typing_in_a_field_does_not_trigger_shortcuts(window, qtbot):
    window.panels.form.value.setFocus()
    qtbot.keyClicks(window.panels.form.value, "k p")

    assert injected_faults(window) == []
    assert window.panels.form.value.text() == "k p"


def test_node_menu_names_its_node_and_switches_it_off_and_on(open_window, qtbot, tmp_path):
    def texts():
        menu.aboutToShow.emit()
        return [action.text().replace("&", "") for action in menu.actions() if action.text()]

    with Demo(3, file=tmp_path / "cluster.toml") as demo:
        window = open_window(demo)
        window.commands.by_name["real time"].trigger()
        qtbot.waitUntil(window.model.leader)
        leader = window.model.leader()
        window.navigation.select(leader)
        menu = window.commands.menus[NODE]
        assert texts()[:3] == [f"Node {leader}", "Switch off", "Split off"]
        assert texts()[3:] == ["Pause for 2 s", "Step down", "Cut its link to", "Other faults…"]

        menu.actions()[2].trigger()
        qtbot.waitUntil(lambda: window.topology.scene.nodes[leader].word == "switched off")
        assert texts()[1] == "Switch on"

        menu.actions()[2].trigger()
        qtbot.waitUntil(lambda: window.topology.scene.nodes[leader].style != GONE)


@pytest.mark.costly
def test_fault_dialog_does_not_open_in_the_past(window):
    window.player.toggle()

    window.faults.ask()

    [box] = window.findChildren(QMessageBox)
    assert "The past cannot be changed" in box.text()


@pytest.mark.slow
def test_nodes_keep_their_positions_when_the_leader_dies(window, qtbot, cluster):
    before = None
    # Wait until the layout has settled.
    while before != (now := positions(window)):
        before = now
        qtbot.wait(500)

    cluster.kill(1)
    layouts = []

    def record_layout_until_new_leader():
        layouts.append(positions(window))
        return window.model.nodes[1].unreachable and window.model.leader() == 2

    qtbot.waitUntil(record_layout_until_new_leader)

    # Wait a little, in case the nodes start to move late.
    qtbot.wait(500)
    assert all(layout == before for layout in [*layouts, positions(window)])


def nodes_left_of_the_wall(window):
    (wall,) = window.topology.walls
    return sorted(node for node, at in positions(window).items() if at.x() < wall.x1())


@pytest.mark.costly
@pytest.mark.needs("font")
def test_dragged_line_partitions_the_nodes_and_a_click_on_the_wall_heals_them(window, qtbot):
    topology = window.topology
    # A short drag is a click, and a line beside all nodes separates none.
    drag(window, qtbot, QPointF(200, 5), QPointF(203, 8))
    drag(window, qtbot, QPointF(2, 10), QPointF(2, 200))
    qtbot.wait(300)
    assert injected_faults(window) == []

    cut_off(window, qtbot, 1)
    qtbot.waitUntil(lambda: sorted(topology.scene.groups) == [[1], [2, 3, 4, 5]])
    qtbot.waitUntil(lambda: nodes_left_of_the_wall(window) == topology.scene.groups[0])
    qtbot.waitUntil(lambda: "its side has 4 of 5 nodes" in window.header.label.text())
    assert window.faults.isVisible()

    click_wall(window, qtbot)
    qtbot.waitUntil(lambda: "5 of 5 nodes are up" in window.header.label.text())
    qtbot.waitUntil(lambda: window.model.nodes[1].leader == window.model.leader())
    assert not topology.walls


@pytest.mark.costly
def test_new_partition_replaces_the_previous_one(window, qtbot):
    window.faults.partition([1, 2], [3, 4, 5])
    qtbot.waitUntil(lambda: window.model.leader() in (3, 4, 5))

    # If the first partition still applied, no three nodes could reach each other.
    window.faults.partition([1, 2, 3], [4, 5])
    qtbot.waitUntil(lambda: window.topology.scene.groups == [[1, 2, 3], [4, 5]])
    leaders = [lambda n=n: window.model.nodes[n].leader for n in (1, 2, 3)]
    qtbot.waitUntil(lambda: {leader() for leader in leaders} in ({1}, {2}, {3}))


@pytest.mark.costly
def test_healing_cancels_a_partition_that_waits_for_the_previous_one_to_end(window, qtbot):
    window.faults.partition([5], [1, 2, 3, 4])
    qtbot.waitUntil(lambda: window.topology.walls)

    window.faults.partition([4], [1, 2, 3, 5])
    window.faults.heal()

    qtbot.wait(1000)
    assert injected_faults(window) == ["partition 5 / 1 2 3 4", "heal"]


@pytest.mark.costly
def test_partition_by_another_host_draws_a_wall(window, qtbot, cluster):
    def inject(words):
        injector = FaultInjector(link.client)
        commands = injector.do(parse(words, {}), link.now_ms())
        qtbot.waitUntil(lambda: link.poll() is not None and all(one.finished for one in commands))

    with cluster.link() as link:
        # Like `raftnow fault`, first discover the nodes.
        discovered_ms = link.now_ms() + 1000 * DISCOVER_S
        qtbot.waitUntil(lambda: link.poll() is not None and link.now_ms() > discovered_ms)
        inject("partition 1 4 / 2 3 5")
        qtbot.waitUntil(lambda: window.topology.scene.groups == [[1, 4], [2, 3, 5]])
        qtbot.waitUntil(lambda: nodes_left_of_the_wall(window) == [1, 4])
        assert window.topology.scene.titles == [
            ("2 of 5 voters", "bad"),
            ("3 of 5 voters", "good"),
        ]
        qtbot.wait(200)
        assert len([words for words in event_words(window) if "artition" in words]) == 1

        inject("heal")
        qtbot.waitUntil(lambda: window.topology.scene.groups == [])


@pytest.mark.costly
def test_wall_stays_if_another_host_renews_its_partition(window, qtbot, cluster):
    def poll_for(ms):
        end_ms = link.now_ms() + ms
        qtbot.waitUntil(lambda: link.poll() is not None and link.now_ms() > end_ms)

    with cluster.link() as link:
        poll_for(1000 * DISCOVER_S)
        for _ in range(2):
            FaultInjector(link.client).do(parse("partition 1 2 3 4 / 5 for 5 s"), link.now_ms())
            poll_for(3500)

    assert window.model.nodes[5].leader != window.model.leader()
    assert window.topology.scene.groups == [[1, 2, 3, 4], [5]]


@pytest.mark.costly
def test_partition_by_a_command_that_ends_before_its_handshake_draws_a_wall(window, qtbot, cluster):
    # The window stands still while a command runs.
    output_of("fault", "partition 1 2 / 3 4 5", "--yes", on=cluster)
    qtbot.wait(200)
    assert window.topology.scene.groups == [[1, 2], [3, 4, 5]]


@pytest.mark.costly
def test_replayed_partition_draws_no_wall(open_window, qtbot, cluster):
    datagrams = []
    cluster.network.loses = datagrams.append
    output_of("fault", "partition 1 2 / 3 4 5 for 1 s", "--yes", on=cluster)
    sent = [one for one in datagrams if protocol.kind_of(one) == protocol.SEND]
    window = open_window(cluster)
    qtbot.wait(1500)

    for datagram in sent:
        cluster.live.radio.transmitted(1, datagram[protocol.CONTENT_AT : -TAG_SIZE])
    qtbot.wait(500)

    frames = [item.frame for item in window.player.timeline.items() if hasattr(item, "frame")]
    assert any(frame[TYPE_AT] == frame_types.FAULT for frame in frames)
    assert not window.player.timeline.model.faults


def open_fault_dialog(window):
    """Open and return the fault dialog."""
    window.commands.by_name["fault"].trigger()
    return next(dialog for dialog in window.findChildren(QDialog) if dialog.isVisible())


def listed_faults(box):
    return [box.list.topLevelItem(row).text(0) for row in range(box.list.topLevelItemCount())]


def test_fault_dialog_lists_all_faults_and_injects_the_selected_one(window, qtbot):
    # Select node 4, so that the dialog offers faults for that node.
    press(qtbot, window, "4")
    box = open_fault_dialog(window)
    words = listed_faults(box)
    assert [text.split()[0] for text in words] == list(KINDS)
    assert {"mute 4", "cut 4 to 1", "partition 4 / 1 2 3 5", "heal", "kill 4"} <= set(words)

    # Choose the second fault in the list.
    qtbot.keyClick(box.list, Qt.Key.Key_Down)
    qtbot.keyClick(box.list, Qt.Key.Key_Return)
    qtbot.waitUntil(lambda: injected_faults(window) == ["deafen 4"])


@pytest.mark.costly
def test_fault_dialog_accepts_typed_faults_and_stays_open_on_error(window, qtbot):
    box = open_fault_dialog(window)
    box.line.setText("mutee 3")
    qtbot.keyClick(box.line, Qt.Key.Key_Return)
    assert "no such fault" in box.error_label.text()
    assert box.line.text() == "mutee 3"

    box.line.setText("mute 3 for 5 s")
    qtbot.keyClick(box.line, Qt.Key.Key_Return)
    qtbot.waitUntil(lambda: injected_faults(window) == ["mute 3 for 5 s"])
    assert not [dialog for dialog in window.findChildren(QDialog) if dialog.isVisible()]


@pytest.mark.costly
def test_power_faults_are_not_offered_for_real_boards(window, simulated):
    # The simulation's controls are falsy if the nodes are real boards.
    simulated.__bool__.return_value = False
    box = open_fault_dialog(window)

    offered = [text.split()[0] for text in listed_faults(box)]
    assert offered == [kind for kind in KINDS if kind not in POWER]


@pytest.mark.costly
def test_faults_on_real_boards_need_confirmation(window, qtbot, simulated, monkeypatch):
    # The simulation's controls are falsy if the nodes are real boards.
    simulated.__bool__.return_value = False
    buttons = QMessageBox.StandardButton
    answers = [buttons.Cancel, buttons.Yes]
    monkeypatch.setattr(QMessageBox, "exec", lambda *_: answers.pop(0))
    # The user declines to split node 4 off.
    press(qtbot, window, "4P")
    assert injected_faults(window) == []

    # After one Yes, the next fault needs no confirmation.
    press(qtbot, window, "PK")
    wanted = ["partition 4 / 1 2 3 5", "reboot 4"]
    qtbot.waitUntil(lambda: sorted(injected_faults(window)) == wanted)
    assert answers == []


@pytest.mark.costly
def test_actions_explain_that_they_need_live_mode(window, qtbot):
    window.player.toggle()  # pauses, and so leaves live mode
    for name in ("power", "heal", "write", "menu"):
        window.commands.by_name[name].trigger()

        (box,) = [each for each in window.findChildren(QMessageBox) if each.isVisible()]
        assert "press End" in box.text()
        box.close()

    assert injected_faults(window) == []


@pytest.mark.slow
def test_banner_warns_that_the_values_may_be_out_of_date(window, cluster, qtbot):
    qtbot.waitUntil(lambda: window.model.newest_store() is not None)
    cluster.kill(1, 2, 3)  # a majority of the five nodes
    qtbot.waitUntil(lambda: "may be out of date" in window.error_banner.label.text())


@pytest.mark.costly
def test_removed_node_is_no_longer_counted(window, qtbot, cluster):
    cluster.kill(3)
    qtbot.waitUntil(lambda: "4 of 5 nodes" in window.header.label.text())

    output_of("fault", "remove", "3", "--yes", on=cluster)

    qtbot.waitUntil(lambda: "4 of 4 nodes" in window.header.label.text())


@pytest.mark.costly
@pytest.mark.nightly
def test_wall_holds_after_nodes_on_both_sides_have_restarted(open_window, qtbot, tmp_path):
    with Demo(5, file=tmp_path / "cluster.toml") as demo:
        window = open_window(demo)
        window.commands.by_name["real time"].trigger()
        qtbot.waitUntil(window.model.leader)
        window.faults.partition([1, 2], [3, 4, 5])
        qtbot.wait(3000)

        for node in 1, 3:
            for is_on in False, True:
                window.topology.switched.emit(node, is_on)
                qtbot.wait(2000)
        qtbot.wait(5000)

        assert not demo.world.nodes[1].raft.leader
        assert window.topology.scene.groups == [[1, 2], [3, 4, 5]]

        # A healing also holds for a node that is still booting.
        for is_on in False, True:
            qtbot.wait(2000)
            window.topology.switched.emit(1, is_on)
        qtbot.wait(100)
        window.topology.wall_clicked.emit()
        qtbot.wait(10_000)

        assert all(node.raft.leader for node in demo.world.nodes.values())
