"""Take the viewer's screenshots for docs/, by driving it with simulated input."""

import contextlib
import functools
import pathlib
import time
from collections.abc import Callable, Iterator

from PyQt6.QtCore import Qt
from PyQt6.QtTest import QTest
from PyQt6.QtWidgets import QApplication

from raftnow.host_ui.client.errors import UserError
from raftnow.host_ui.client.link import Link
from raftnow.host_ui.model.examples import FIRST
from raftnow.host_ui.model.journeys import HOP_MS
from raftnow.host_ui.viewer import qt, theme
from raftnow.host_ui.viewer.window import FRAME_MS, Window
from raftnow.tools.build import DATA, ROOT
from raftnow.tools.demo.demo import Demo
from raftnow.tools.sim.scenario.scenario import run_scenario
from rigs.demo_clock import demos_in_simulated_time

FOLDER = ROOT / "docs" / "screenshots"
SIZE = 1366, 768  # the screen of a small laptop
HOUSE = ROOT / "examples" / "house.py"
LESSON = "one_write"
WAIT_MS = 20000
STEP_MS = 30  # the simulated time between two repaints
_BUTTON_PIN = 0


def take(folder: pathlib.Path) -> None:
    """Save all screenshots in `folder`. Raises UserError."""
    with window_of() as (_, window):
        wait_until_calm(window)
        press(window)
        wait_until_calm(window)
        press(window)
        # After this pause, the entry is on its way to the followers.
        pause(round(1.3 * HOP_MS))
        save(window, folder / "demo.png")
        kill_leader(window)
        photograph(window, folder / "leader-died.png")
        partition_cluster(window)
        photograph(window, folder / "split.png")

    with window_of(app={HOUSE.stem: HOUSE.read_bytes()}) as (_, window):
        window.docks.show("plot")
        window.docks.docks["logs"].hide()
        write(window, "door", "open")
        write(window, "goal", 23)
        # Wait until all five nodes show that the coldest room has reached the goal.
        wait(lambda: cells_of(window, "room 3") == ["23"] * 5, "the coldest room")
        window.panels.plot.choose("room 3")
        photograph(window, folder / "map.png")

    take_lesson(folder / "lesson.png")


@functools.cache
def _start_qt() -> QApplication:
    """Return the Qt application. The cache keeps it from being garbage-collected."""
    application = qt.application() if QApplication.instance() else QApplication(["raftnow demo"])
    application.setStyle("Fusion")
    return application


def take_lesson(path: pathlib.Path) -> None:
    """Save a screenshot of the first lesson, at the step that shows the commit."""
    _start_qt()
    window = Window(None, "", theme.DARK, replay=run_scenario(LESSON), lesson=LESSON)
    lesson = qt.not_null(window.lesson).lesson
    window.resize(*SIZE)
    window.show()
    # Step through the lesson until its text reaches the commit.
    while "result is in flight" not in lesson.text[1]:
        if lesson.asks:
            lesson.guess("Yes")
        else:
            lesson.resume()
        wait(lambda: not window.player.playing, "the next step")
    photograph(window, path)
    window.close()


@contextlib.contextmanager
def window_of(
    look: theme.Theme = theme.DARK,
    size: tuple[int, int] = SIZE,
    app: dict[str, bytes] | None = None,
) -> Iterator[tuple[Demo, Window]]:
    """Run the demo and a viewer window. Wait for a leader before the `with` block starts.

    The nodes run `app`, or else the demo's first example. Time is simulated, and passes only in
    `pause` and `wait`.
    """
    _start_qt()
    with demos_in_simulated_time():
        yield from _open_window(look, size, app)


def _open_window(
    look: theme.Theme, size: tuple[int, int], app: dict[str, bytes] | None
) -> Iterator[tuple[Demo, Window]]:
    """Yield the demo and its window once, as the body of `window_of`."""
    demo = Demo(app=app, file=DATA / "screenshots" / "cluster.toml", awaits_client=True)
    if app is None:
        demo.live.run_example(FIRST)
    with demo, Link.to(demo.cluster) as link:
        window = Window(link, "raftnow demo", look, offers_examples=True, run_scenario=run_scenario)
        window.resize(*size)
        window.show()
        window.activateWindow()
        wait(lambda: window.model.leader() is not None, "a leader")
        wait(lambda: len(window.model.node_ids()) == len(demo.cluster.nodes), "all nodes")
        # A caller's `app` may never write a key, so wait for keys only with the default app.
        wait(lambda: app or window.model.keys(), "the first values")
        yield demo, window
        window.close()


def photograph(window: Window, path: pathlib.Path) -> None:
    """Save a screenshot of the viewer once it has painted the latest state."""
    # The labels appear only after a few more repaints.
    frames_before = window.topology.painted
    wait(lambda: window.topology.painted > frames_before + 15, "the newest state")
    # Let the animation of the last write finish.
    pause(4 * HOP_MS)
    save(window, path)


def save(window: Window, path: pathlib.Path) -> None:
    """Save a screenshot of the viewer as it is now."""
    if not window.grab().save(str(path)):
        raise UserError(f"could not save {path}")


def pause(ms: int) -> None:
    """Let the viewer run for `ms`."""
    for _ in range(ms // STEP_MS):
        time.sleep(STEP_MS / 1000)
        # The sleep advanced simulated time. The viewer's timer needs real time to pass as well.
        # Pyright objects only because PyQt's stubs declare QTest's functions as methods.
        QTest.qWait(FRAME_MS + 5)  # pyright: ignore[reportCallIssue]


def wait_until_calm(window: Window) -> None:
    """Let the viewer run until its animation shows no radio frame in flight."""
    pause(HOP_MS)
    wait(lambda: not any(window.topology.marks_in_flight()), "the last mark")


def wait(condition: Callable[[], object], what: str) -> None:
    """Let the viewer run until `condition()`."""
    for _ in range(WAIT_MS // STEP_MS):
        if condition():
            return
        pause(STEP_MS)
    raise UserError(f"the demo took too long: waited for {what}. Try again")


def click_button(window: Window, node: int) -> None:
    """Press and release the button of `node`."""
    window.topology.touched.emit(node, _BUTTON_PIN, 1)
    window.topology.touched.emit(node, _BUTTON_PIN, 0)


def press(window: Window) -> None:
    """Press the button of a follower, and wait until the store of the leader has changed."""
    model = window.model
    leader = model.nodes[qt.not_null(model.leader())]
    before = qt.not_null(leader.store).values
    node = max(set(model.followers()) - {leader.node_id})
    click_button(window, node)
    wait(lambda: qt.not_null(leader.store).values != before, "the lamps")


def write(window: Window, key: str, value: object) -> None:
    """Use the viewer's form to write at a follower. Wait until all reachable nodes show `value`."""
    form = qt.not_null(window.panels.form)
    model = window.model
    window.commands.by_name["write"].trigger()
    reachable = [
        node for node in model.node_ids() if not window.topology.is_gone(model.nodes[node])
    ]
    follower = next(node for node in reachable if node != model.leader())

    for field, text in ((form.node, follower), (form.key, key), (form.value, value)):
        QTest.mouseClick(field, Qt.MouseButton.LeftButton)  # pyright: ignore[reportCallIssue]
        field.clear()
        QTest.keyClicks(field, str(text))  # pyright: ignore[reportCallIssue]
    QTest.keyClick(form.value, Qt.Key.Key_Return)  # pyright: ignore[reportCallIssue]

    wait(lambda: qt.not_null(form.command).finished, "the result")
    # If the form offers to retry the write, retry once.
    if form.retry_button.isVisible():
        form.retry_button.click()
        wait(lambda: qt.not_null(form.command).finished, "the second result")
    command = qt.not_null(form.command)
    if command.state != "committed":
        raise UserError(command.text)

    columns = [model.node_ids().index(node) for node in reachable]

    def is_shown_everywhere() -> bool:
        cells = cells_of(window, key)
        return all(cells[column] == str(value) for column in columns)

    wait(is_shown_everywhere, "all columns")
    pause(1200)


def kill_leader(window: Window) -> None:
    """Switch off the leader, wait for the next one, and write again."""
    leader = window.model.leader()
    window.faults.inject(f"kill {leader}")
    wait(lambda: window.model.leader() not in (None, leader), "the next leader")
    pause(1000)
    press(window)


def partition_cluster(window: Window) -> None:
    """Restart the dead node, then partition the cluster with the leader in the minority."""
    model = window.model
    dead = next(node_id for node_id, node in model.nodes.items() if window.topology.is_gone(node))
    window.faults.inject(f"start {dead}")
    wait(lambda: model.nodes[dead].role_name == "follower", "the dead node")
    leader = model.leader()
    companion, *majority = (str(node_id) for node_id in model.node_ids() if node_id != leader)
    window.faults.inject(f"partition {leader} {companion} / {' '.join(majority)}")
    wait(lambda: model.leader() not in (None, leader), "the next leader")
    pause(1000)
    # This button press switches only the lamps of the majority.
    press(window)


def cells_of(window: Window, key: str) -> list[str | None]:
    """Return each node's value of `key` as the store table shows it, or None for no cell."""
    keys = window.model.keys()
    # For an unknown key, use row -1, in which Qt finds no cells.
    row = keys.index(str(key)) if str(key) in keys else -1
    items = [window.panels.store.item(row, column) for column in range(len(window.model.nodes))]
    return [item.text() if item else None for item in items]
