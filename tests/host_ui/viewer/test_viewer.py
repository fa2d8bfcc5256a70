"""The viewer against a DemoCluster: the form, the tables, error reporting and shutdown."""

import re
import signal
import socket
import subprocess
import sys
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from PyQt6.QtCore import Qt
from PyQt6.QtGui import QTextDocument
from PyQt6.QtWidgets import QApplication

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.connection import transport
from raftnow.client.connection.diagnostics import Diagnostics
from raftnow.client.paths import ROOT
from raftnow.client.protocol import client as client_module
from raftnow.collector import protocol
from raftnow.firmware.auth import cluster_hash
from raftnow.host_ui.viewer.source.status import StatusMonitor
from raftnow.host_ui.viewer.widgets import theme
from tests.host_ui.viewer.user import column, fill, node_fact, show_panel, submit
from tests.support.cli import output_of
from tests.support.demo_cluster import DemoCluster, is_forward
from tests.support.harness.waiting import REAL_WAIT_S


def test_write_from_the_form_appears_on_all_five_nodes(window, qtbot):
    # Leave the node field empty, and set key 2 to 34.
    fill(window, "", 2, 34)
    qtbot.keyClick(window.panels.form.value, Qt.Key.Key_Return)
    assert window.panels.form.command.node == 1, "no node named: the leader"
    qtbot.waitUntil(lambda: "committed as entry 5" in window.panels.form.result.text())

    values = ["0", "0", "34", "0", "0"]
    for node in range(5):
        qtbot.waitUntil(lambda node=node: list(column(window, node).values()) == values)

    # A write also appears in the list of events.
    submit(window, qtbot, "set", 2, 35)
    expected = "set key 2 to 35 (entry"
    qtbot.waitUntil(
        lambda: any(expected in event.text for event in window.panels.events.model.rows)
    )


@pytest.mark.costly
def test_form_supports_add_and_compare_and_set(window, qtbot):
    """The arguments of "set if" are the key, the expected value and the new value."""
    assert "committed" in submit(window, qtbot, "add", 2, 4)
    assert "rejected" in submit(window, qtbot, "set if", 2, 30, 7)
    assert "committed" in submit(window, qtbot, "set if", 2, 4, 7)
    assert "committed" in submit(window, qtbot, "set if", "lamp", "nothing", "on")
    assert "rejected" in submit(window, qtbot, "set if", "lamp", "nothing", "off")


@pytest.mark.parametrize(
    "node, key, value, field, words",
    [
        ("x", "0", "1", "node", "node 'x' is unknown"),
        ("300", "0", "1", "node", "node 300 is outside 1..223"),
        ("9", "0", "1", "node", "node 9 is unknown; known nodes: 1, 2, 3, 4, 5"),
        ("1", "", "1", "key", "key is missing"),
        ("1", "7" * 33, "1", "key", "1 to 32 bytes"),
        ("1", "0", "4000000000", "value", "does not fit into 32 bits"),
    ],
)
@pytest.mark.costly(fast_cases=2)
def test_form_highlights_and_explains_an_invalid_field(window, node, key, value, field, words):
    fill(window, node, key, value)
    window.panels.form.submit()

    assert words in window.panels.form.result.text()
    assert window.panels.form.command is None
    assert getattr(window.panels.form, field).property("wrong")
    assert window.panels.form.key.text() == key


@pytest.mark.parametrize("expected", ["x" * 200, "99999999999"])
@pytest.mark.costly(fast_cases=1)
def test_form_highlights_an_expected_value_that_is_too_large(window, expected):
    form = window.panels.form
    form.what.setCurrentText("set if")
    fill(window, 1, "new", 1)
    form.expected.setText(expected)

    form.submit()

    assert form.expected.property("wrong")
    assert not form.value.property("wrong")


@pytest.mark.costly
@pytest.mark.nightly
def test_form_handles_named_keys_strings_and_a_full_store(open_window, qtbot):
    with DemoCluster(bytes_max=100) as cluster:
        window = open_window(cluster)
        qtbot.waitUntil(lambda: window.model.leader() == 1 and 3 in window.model.nodes)
        assert submit(window, qtbot, "set", "lamp", "on").startswith("✓")
        assert submit(window, qtbot, "add", "guests", 2).startswith("✓")

        expected = {"0": "0", "1": "0", "2": "0", "3": "0", "4": "0", "guests": "2", "lamp": "true"}
        for node in range(5):
            qtbot.waitUntil(lambda node=node: column(window, node) == expected)
        # The cluster rejects the next two writes, and the form shows why.
        assert "does not hold an integer" in submit(window, qtbot, "add", "lamp", 1)
        assert "the store is full" in submit(window, qtbot, "set", "third", "x" * 90)
        assert "committed" in submit(window, qtbot, "delete", "lamp")

        # The form itself rejects invalid input, and marks the field that is wrong.
        form = window.panels.form
        form.what.setCurrentText("set")
        for key, value, field, words in (
            ("k" * 33, 1, form.key, "must have 1 to 32 bytes"),
            ("guests", "two", form.value, "must be a number, like the current value (2)"),
        ):
            fill(window, 3, key, value)
            form.submit()
            assert words in form.result.text()
            assert field.property("wrong")


@pytest.mark.costly
def test_retry_of_an_indeterminate_write_is_applied_once(window, qtbot, cluster, monkeypatch):
    # The first write opens a session.
    submit(window, qtbot, "set", 0, 1)
    # The second write is lost on the way, so it times out.
    cluster.network.loses = is_forward
    with monkeypatch.context() as patch:
        patch.setattr(client_module, "COMMAND_TIMEOUT_MS", 600)
        window.panels.form.what.setCurrentText("add")
        fill(window, 3, 2, 4)
        window.panels.form.submit()
        qtbot.waitUntil(lambda: "it is in no log" in window.panels.form.result.text())

    # Once the network works again, the retry commits with the same session and sequence number.
    write_id = window.panels.form.command.session, window.panels.form.command.sequence
    cluster.network.loses = lambda datagram: False
    qtbot.mouseClick(window.panels.form.retry_button, Qt.MouseButton.LeftButton)
    qtbot.waitUntil(lambda: "committed" in window.panels.form.result.text())
    assert (window.panels.form.command.session, window.panels.form.command.sequence) == write_id
    qtbot.waitUntil(lambda: column(window, 3)["2"] == "4")


@pytest.mark.costly
def test_dead_node_is_shown_as_unreachable_with_stale_values(window, qtbot, cluster):
    cluster.kill(1)
    qtbot.waitUntil(lambda: re.search("Node 2 leads.*4 of 5 nodes", window.header.label.text()))
    qtbot.waitUntil(lambda: node_fact(window, 1, "role") == "✕ no reply")
    assert node_fact(window, 2, "role") == "♛ leader"
    assert node_fact(window, 3, "term") == "2"

    # The dead node misses this write. Its column, the first, marks the value as old.
    show_panel(window, "store")
    submit(window, qtbot, "set", 0, 9)
    qtbot.waitUntil(lambda: column(window, 0)["0"] == "0 (old)")

    cell = window.panels.store.item(0, 0)
    assert cell.background().color().name() == theme.DARK.differs
    assert "has 9" in cell.toolTip()

    cluster.revive(1)
    qtbot.waitUntil(lambda: "node 1 has restarted" in [event.text for event in window.model.events])


@pytest.mark.costly
def test_write_after_leader_failure_goes_to_another_node(window, qtbot, cluster):
    # Opening the leader's context menu must not tie later writes to that node.
    at = window.topology.boxes[1].center().toPoint()
    qtbot.mouseClick(window.topology, Qt.MouseButton.RightButton, pos=at)
    QApplication.activePopupWidget().close()
    cluster.kill(1)
    qtbot.waitUntil(lambda: window.model.leader() == 2)

    fill(window, "", 2, 34)
    window.panels.form.submit()
    qtbot.waitUntil(lambda: window.panels.form.command.finished)
    assert window.panels.form.command.state == "committed"
    assert window.panels.form.command.elapsed_ms < 3000


@pytest.mark.slow
def test_error_banner_reports_app_errors_frame_loss_and_version_mismatch(window, qtbot, cluster):
    def set_error_until_shown():
        """Set the error again, since a poll may reset it. Return whether the banner shows it."""
        window.model.nodes[4].app_error = "app.py line 6: OSError"
        return "Node 4: app.py line 6: OSError" in window.error_banner.label.text()

    qtbot.waitUntil(set_error_until_shown)

    window.model.nodes[4].app_error = ""
    qtbot.waitUntil(window.error_banner.isHidden)

    def lose_frames_until_reported():
        for node in cluster.nodes.values():
            # A gap in the frame counter looks like a lost frame.
            node.driver.transport.codec.count += 1
        return "closer to the nodes" in window.error_banner.label.text()

    qtbot.waitUntil(lose_frames_until_reported)
    assert window.error_banner.isVisible()

    # Node 9 sends a frame in protocol version 2.
    batch = protocol.Batch()
    cluster_and_sender = cluster_hash(cluster.name).to_bytes(2, "little") + bytes([9])
    version_and_type = bytes([2, 1])
    frame = version_and_type + cluster_and_sender + bytes(40)
    timestamp = 1
    rssi = -40
    mac = bytes(6)
    batch.add(timestamp, rssi, mac, frame, len(frame))
    cluster.inject(bytes(batch.take()))
    qtbot.waitUntil(lambda: "node 9 uses version 2" in window.error_banner.label.text())


@pytest.mark.costly
def test_error_banner_has_a_line_for_each_problem_and_remedy(window, qtbot, monkeypatch):
    text = "no node:\n  - plug one in\nno collector:\n  - join '<b>a  &amp; b'\n  - wait"
    monkeypatch.setattr(Diagnostics, "explain", lambda _: text)
    qtbot.waitUntil(window.error_banner.isVisible)

    shown = QTextDocument()
    shown.setHtml(window.error_banner.label.text())
    lines = ["No node:", "plug one in", "No collector:", "join '<b>a  &amp; b'", "wait"]
    assert shown.toPlainText().splitlines() == lines


def simulated_status():
    """Return a StatusMonitor for simulated nodes, and its fake subscription."""
    subscription = SimpleNamespace(rejected=0, rejection="slow down", lost=0, dropped=0)
    client = SimpleNamespace(other_versions={}, names={}, subscription=subscription)
    link = SimpleNamespace(
        client=client,
        diagnostics=SimpleNamespace(explain=str),
        transport=SimpleNamespace(is_usb=False),
    )
    return StatusMonitor(link, simulated=True), subscription


def test_rejected_frames_are_reported_for_five_seconds():
    status, subscription = simulated_status()
    reported = []
    for second in range(12):
        if second == 3:
            subscription.rejected += 1
        status.tick(SimpleNamespace(nodes={}), 1000 * second)
        reported.append(status.diagnosis())

    warning = "The collector rejected frames from this host: slow down"
    assert reported == [""] * 3 + [warning] * 5 + [""] * 4


@pytest.mark.parametrize(
    "counter, cause",
    [
        ("lost", "50 % of the nodes' frames are lost. This host is too busy"),
        ("dropped", "The USB link dropped 5 in 5 s"),
    ],
)
def test_frame_loss_is_blamed_on_a_busy_host_or_a_serial_line(counter, cause):
    """Half of the frames are missed. The viewer infers the cause from which `counter` grows."""
    status, subscription = simulated_status()
    node = SimpleNamespace(node_id=1, frames=0, missed=0, app_error="")
    for second in range(10):
        status.tick(SimpleNamespace(nodes={1: node}), 1000 * second)
        node.frames += 1
        node.missed += 1
        setattr(subscription, counter, second)

    assert cause in status.diagnosis()


@pytest.mark.costly
def test_collector_outage_and_recovery_are_reported(window, qtbot, cluster, monkeypatch):
    monkeypatch.setattr(transport, "COLLECTOR_SILENT_MS", 400)
    cluster.network.is_down = True
    qtbot.waitUntil(lambda: "No answer from the collector" in window.error_banner.label.text())

    cluster.network.is_down = False
    qtbot.waitUntil(window.error_banner.isHidden)
    assert any(event.text == "the link works again" for event in window.model.events)


@pytest.mark.costly
def test_viewer_keeps_up_with_a_flood_of_frames(open_window, qtbot, monkeypatch):
    with DemoCluster(nodes=7) as cluster:
        window = open_window(cluster)
        qtbot.waitUntil(lambda: window.model.leader() == 1)

        # Imitate a datagram from the collector with one junk frame.
        frame = bytes(range(200))
        datagram_header = b"RN\1\3\0\0\0\0"
        time_rssi_and_mac = bytes(11)
        junk_datagram = datagram_header + time_rssi_and_mac + bytes([len(frame)]) + frame

        node_frames = []
        cluster.world.add_listener(node_frames.append)
        paint = Mock(wraps=window.topology.paint)
        monkeypatch.setattr(window.topology, "paint", paint)
        frames_before = window.cluster.link.client.frames

        def flood_until_repainted():
            """Inject junk. Return True after more than 20 repaints and 100 real frames."""
            for _ in range(50):
                cluster.inject(junk_datagram)
            return paint.call_count > 20 and len(node_frames) > 100

        qtbot.waitUntil(flood_until_repainted)
        frames_processed = window.cluster.link.client.frames - frames_before
        assert len(node_frames) > 100
        assert frames_processed > 0.8 * len(node_frames)


@pytest.mark.costly
def test_stall_of_the_viewer_does_not_mark_nodes_silent(window, qtbot, cluster):
    count = window.timeline.count
    # The window stops polling for longer than the silence timeout. The cluster keeps running.
    cluster.sleep(1.8)
    # Let the window read the frames that have queued up.
    qtbot.waitUntil(lambda: window.timeline.count > count + 10)

    assert not [event for event in window.timeline.events if event.kind == "unreachable"]


RUN_VIEWER = """
import sys
from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.host_ui.viewer import app
sys.exit(app.run(ClusterConfig.load(sys.argv[1])))
"""


@pytest.mark.parametrize("signal_number", [signal.SIGINT, signal.SIGTERM])
@pytest.mark.slow
def test_a_signal_closes_the_window_with_exit_code_0(tmp_path, signal_number):
    file = tmp_path / "cluster.toml"
    collector = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
    collector.bind(("127.0.0.1", 0))
    collector.settimeout(REAL_WAIT_S)
    ClusterConfig.create("demo", [1], collector_port=collector.getsockname()[1]).save(file)

    command = [sys.executable, "-c", RUN_VIEWER, file]
    child = subprocess.Popen(command, cwd=ROOT, stderr=subprocess.PIPE, text=True)
    try:
        # The first datagram shows that the window has begun to poll.
        collector.recv(1)
        child.send_signal(signal_number)
        _, err = child.communicate(timeout=REAL_WAIT_S)
    finally:
        collector.close()
        child.kill()
        child.wait()

    assert child.returncode == 0, err
    assert "Traceback" not in err, err


@pytest.mark.costly
def test_menu_adds_only_the_missing_integers(window, cluster, qtbot):
    add = window.commands.by_name["integers"]
    assert not add.isEnabled()
    output_of("set", "1", "34", on=cluster)
    output_of("delete", "3", on=cluster)
    qtbot.waitUntil(add.isEnabled)
    assert not window.panels.offer.isVisible()

    add.trigger()

    qtbot.waitUntil(lambda: cluster.world.stores()[1] == dict.fromkeys("0234", 0) | {"1": 34})
