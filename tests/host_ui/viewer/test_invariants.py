"""The viewer shows an alarm if, and only if, a Raft invariant is violated."""

import pytest
from PyQt6.QtCore import QPoint, QPointF, Qt
from PyQt6.QtWidgets import QLabel, QToolTip

from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.wire.message import COMMAND
from tests.host_ui.viewer.user import column, fill, message_boxes
from tests.support.frame_sequence import FrameSequence, append_frame, digest_ack


def deliver(window, frames):
    """Deliver `frames`, made by `append_frame` or `digest_ack`, to the viewer at once."""
    sequence = FrameSequence()
    sequence.now_ms = window.timeline.last_ms
    window.timeline.take([sequence.says(*header, **fields) for *header, fields in frames])
    window.invariants.refresh()


def test_missed_frame_raises_no_alarm(window):
    # Node 6 sends heartbeats in term 90, of which the viewer misses one.
    deliver(window, [append_frame(6, 90), append_frame(6, 90, lost=1)])

    assert "not examined" in window.invariants.summary.text()
    assert "✔</td><td><b>election safety" in window.invariants.table()
    assert "–</td><td><b>durability" in window.invariants.table()
    assert window.invariants.isHidden()


@pytest.mark.costly
def test_each_alarm_shows_both_conflicting_claims_until_dismissed(window):
    # Nodes 6 and 7 both lead term 90, and nodes 8 and 9 have different stores at index 9.
    deliver(
        window,
        [
            append_frame(6, 90),
            append_frame(7, 90),
            digest_ack(8, 90, 9, 1),
            digest_ack(9, 90, 9, 2),
        ],
    )
    # The first alarm is about the two leaders.
    invariants = window.invariants
    show_button, close_button = invariants.buttons.values()
    text = invariants.label.text()
    assert invariants.isVisible()
    assert "node 6 leads term 90, and node 7 leads term 90" in text
    assert "node 6</b>" in text
    assert "node 7</b>" in text

    # A click on `show_button` ends live mode and pauses the player.
    show_button.click()
    assert not window.player.live
    assert not window.player.playing

    # Dismissing the first alarm reveals the second.
    window.player.go_live()
    close_button.click()
    assert "node 8 has store" in invariants.label.text()

    close_button.click()
    assert invariants.isHidden()
    assert "violated: election safety" in invariants.summary.text()

    # Both alarms are dismissed, but a click on the summary still shows the details.
    invariants.summary.click()
    assert "node 7 leads term 90" in message_boxes(window)[0]
    assert "a confirmed change is never lost" in message_boxes(window)[0]


@pytest.mark.costly
def test_strings_from_nodes_are_not_interpreted_as_html(window, qtbot):
    """Otherwise Qt would load images from local files or from other computers."""
    evil = '<img src="//elsewhere/x.png">'
    fill(window, 3, "lamp", evil)
    window.panels.form.submit()
    qtbot.waitUntil(lambda: "<img" in column(window, 0).get("lamp", ""))

    window.messages.show_error(f"there is no {evil}")

    # Two made-up leaders of term 90, nodes 6 and 7, send conflicting entries. The alarm about
    # these entries quotes the text.
    entry_a = (90, COMMAND, set_command("lamp", evil + "a"))
    entry_b = (90, COMMAND, set_command("lamp", evil + "b"))
    deliver(window, [append_frame(6, 90, 0, 0, [entry_a]), append_frame(7, 90, 0, 0, [entry_b])])
    while window.invariants.isVisible() and "elsewhere" not in window.invariants.label.text():
        # Dismiss the alarms that precede the one about the entries.
        window.invariants.buttons["Close"].click()

    # Collect every label and tooltip that shows the text. "lamp" is in row 5 of the store.
    labels = [label for label in window.findChildren(QLabel) if "elsewhere" in label.text()]
    texts = [label.text() for label in labels] + [window.panels.store.item(5, 0).toolTip()]
    qtbot.waitUntil(lambda: any("<img" in event.text for event in window.panels.events.model.rows))

    events = window.panels.events.model.rows
    row = next(row for row, event in enumerate(events) if "<img" in event.text)
    texts.append(window.panels.events.model.index(row, 1).data(Qt.ItemDataRole.ToolTipRole))

    def hover():
        """Hover over node 1, and return whether its tooltip shows `evil` as the app.

        An attempt can fail, because the node may move or a poll may reset `app`.
        """
        qtbot.mouseMove(window.topology, QPoint(1, 1))
        window.model.nodes[1].app = evil
        card = window.topology.boxes[1]
        title = card.center() - QPointF(0, card.height() / 4)  # A value has a tooltip of its own.
        qtbot.mouseMove(window.topology, title.toPoint())
        return "elsewhere" in QToolTip.text()

    qtbot.waitUntil(hover)

    texts.append(QToolTip.text())
    assert message_boxes(window)
    assert {window.panels.form.result, window.invariants.label} <= set(labels)
    for text in texts:
        assert "&lt;img" in text
        assert "<img" not in text
