"""A write from a node's card, and what the form says of a write that it has stopped waiting for."""

import pytest
from PyQt6.QtCore import Qt

from raftnow.client.protocol import client
from raftnow.client.protocol.requests import STATE_INDETERMINATE
from tests.host_ui.viewer.user import LEFT, column, fill, submit

pytestmark = pytest.mark.costly


def click_value(window, qtbot, node, position):
    """Click a value on a card, and return the widget that then has the focus."""
    qtbot.waitUntil(lambda: len(window.topology.editable_values(node)) == 5)
    _, box = window.topology.editable_values(node)[position]
    qtbot.mouseClick(window.topology, LEFT, pos=box.center().toPoint())
    return window.focusWidget()


def test_value_on_a_card_is_written_through_that_node(window, qtbot):
    editor = click_value(window, qtbot, 4, 1)

    qtbot.keyClicks(editor, "23\r")

    assert (window.topology.selected, window.panels.form.command.node) == (4, 4)
    assert window.focusWidget() is window.topology
    qtbot.waitUntil(lambda: [column(window, at)["1"] for at in range(5)] == ["23"] * 5)


@pytest.mark.parametrize(
    ("text", "key"), [("7", Qt.Key.Key_Escape), ("", Qt.Key.Key_Return), ("7", Qt.Key.Key_Tab)]
)
def test_value_that_is_unchanged_or_not_confirmed_is_not_written(window, qtbot, text, key):
    editor = click_value(window, qtbot, 4, 1)

    qtbot.keyClicks(editor, text)
    qtbot.keyClick(editor, key)

    assert editor.isHidden()
    assert window.panels.form.command is None


def test_invalid_value_on_a_card_is_left_in_the_form_with_the_reason(window, qtbot):
    qtbot.keyClicks(click_value(window, qtbot, 4, 1), "many\r")

    assert window.focusWidget().text() == "many"
    assert window.panels.form.result.text().startswith("✕")


def test_value_cannot_be_edited_in_the_past(window, qtbot):
    editor = click_value(window, qtbot, 4, 1)

    window.player.toggle()

    qtbot.waitUntil(editor.isHidden)
    assert window.topology.editable_values(4) == []


def write_in_vain(window, qtbot, monkeypatch, fault, *values):
    """Write through the leader during a `fault`, until the form gives up."""
    form = window.panels.form
    submit(window, qtbot, "set", 0, 1)  # opens the session
    monkeypatch.setattr(client, "COMMAND_TIMEOUT_MS", 200)
    fault()
    form.what.setCurrentText("set if" if len(values) == 2 else "set")
    fill(window, 1, 2, *values)
    form.submit()
    qtbot.waitUntil(lambda: form.command.finished)
    assert form.command.state == STATE_INDETERMINATE
    return form


@pytest.mark.parametrize(
    ("values", "end", "value"),
    [
        ((77,), "✓  set key 2 to 77: committed late, as entry 6", "77"),
        ((5, 77), "rejected late", "0"),
    ],
)
def test_form_tells_of_a_late_commit(window, qtbot, cluster, monkeypatch, values, end, value):
    form = write_in_vain(window, qtbot, monkeypatch, lambda: cluster.kill(3, 4, 5), *values)
    qtbot.waitUntil(lambda: "may still be committed" in form.result.text())

    cluster.revive(3)

    qtbot.waitUntil(lambda: end in form.result.text())
    assert form.retry_button.isHidden()
    qtbot.waitUntil(lambda: column(window, 0)["2"] == value)
    window.model.refusals.clear()  # as after 64 more entries
    form.refresh()
    assert end in form.result.text()


def test_form_tells_of_a_rollback_and_can_send_the_write_again(window, qtbot, cluster, monkeypatch):
    def split():
        window.faults.partition([1, 2], [3, 4, 5])
        qtbot.wait(150)

    window.cluster.feed.may_inject = True
    form = write_in_vain(window, qtbot, monkeypatch, split, 77)
    qtbot.waitUntil(lambda: "lacks entry 6, and will roll it back" in form.result.text())

    window.faults.heal()
    qtbot.waitUntil(lambda: "entry 6 was rolled back" in form.result.text())
    assert column(window, 0)["2"] == "0"

    monkeypatch.setattr(client, "COMMAND_TIMEOUT_MS", 5000)
    form.retry_button.click()
    qtbot.waitUntil(lambda: "committed" in form.result.text() and "✓" in form.result.text())
    qtbot.waitUntil(lambda: column(window, 0)["2"] == "77")
