"""The terminal UI at 80x24 characters, and plain output to pipes."""

import asyncio
import fcntl
import inspect
import os
import pty
import select
import struct
import subprocess
import sys
import termios
import time
from unittest import mock

import pytest
from textual.app import App
from textual.events import AppBlur

from raftnow.firmware.store.kvstore import delete_command
from raftnow.host_ui.client.link import Link
from raftnow.host_ui.client.simulation_control import SimulationControl
from raftnow.host_ui.model.watch import Watch
from raftnow.host_ui.terminal import Terminal
from raftnow.tools.build import ROOT
from raftnow.tools.demo.demo import Demo
from raftnow.tools.demo.live import example_app
from tests.harness import waiting
from tests.harness.waiting import REAL_WAIT_S
from tests.support.demo_cluster import DemoCluster

RAFTNOW = [sys.executable, "-m", "raftnow"]


def screen_lines(app):
    """Return the lines on the screen."""
    screen = app.screen._compositor.render_strips(app.screen.size)
    return ["".join(segment.text for segment in strip).rstrip() for strip in screen]


def on_screen(nodes, hints=(), **settings):
    """Decorate an `async def test(pilot, app, cluster)`, to run it for a cluster of `nodes`."""

    async def main(test):
        with (
            DemoCluster(nodes=nodes, **settings) as cluster,
            # Without this patch, Textual waits after each key press until the CPU is idle.
            mock.patch("textual._wait.process_time", lambda: 0.0),
            Watch(cluster.cluster) as watching,
        ):
            app = Terminal(watching, hints=hints)
            async with app.run_test(size=(80, 24)) as pilot:
                await until(pilot, lambda: "leads term 1" in screen_lines(app)[0])
                await test(pilot, app, cluster)

    def decorate(test):
        def run():
            asyncio.run(main(test))

        return run

    return decorate


async def until(pilot, condition):
    end_s = time.monotonic() + waiting.CONDITION_S
    while not condition():
        assert time.monotonic() < end_s, "timed out:\n" + "\n".join(screen_lines(pilot.app))
        await pilot.pause(0.05)


@pytest.mark.costly
@on_screen(3)
async def test_no_widget_hides_a_method_of_textual(pilot, app, cluster):
    hidden_methods = [name for name in vars(app) if inspect.isfunction(getattr(App, name, None))]
    assert hidden_methods == []


@pytest.mark.costly
@on_screen(1, hints=["try this"])
async def test_hints_of_the_demo_appear_among_the_events(pilot, app, cluster):
    await until(pilot, lambda: any("try this" in line for line in screen_lines(app)))


@pytest.mark.costly
@on_screen(2, names=["fan", "shed"])
async def test_node_with_an_app_error_does_not_look_healthy(pilot, app, cluster):
    await until(pilot, lambda: "2 of 2 nodes follow" in screen_lines(app)[0])
    # The app divides by zero only on node 2, "shed".
    cluster.world.own_app = {"app": b"async def main(c):\n  1 / (2 - c.node.id)"}
    await until(pilot, lambda: "⚠ app error on shed" in screen_lines(app)[0])

    row_of_node_2 = screen_lines(app)[3]
    assert row_of_node_2.split()[:3] == ["⚠", "shed", "(2)"]


@pytest.mark.costly
@on_screen(3)
async def test_free_memory_is_shown_once_a_node_reports_it(pilot, app, cluster):
    # Node 2 has 9000 bytes free now, and its minimum was 2100. The screen shows whole KB.
    cluster.nodes[2].driver.transport._status._free_heap = lambda: (9000, 2100)
    await until(pilot, lambda: any("8/2 ⚠" in line for line in screen_lines(app)))
    await until(pilot, lambda: any("node 2 is low on memory" in line for line in screen_lines(app)))


@pytest.mark.costly
@on_screen(5)
async def test_everything_fits_in_80_by_24_characters(pilot, app, cluster):
    # Line 0 is the summary, line 1 the table's header, and one line per node follows.
    # Wait until node 1 shows its five values, which are all 0.
    await until(pilot, lambda: screen_lines(app)[2].count(" 0") >= 5)
    await until(pilot, lambda: "5 of 5 nodes follow" in screen_lines(app)[0])
    # A node's first frame does not always reveal its role.
    await until(pilot, lambda: " ".join(screen_lines(app)[3:7]).count("follower") == 4)
    shown = screen_lines(app)
    assert len(shown) == 24
    assert "♛ node 1 leads term 1  ·  5 of 5 nodes follow" in shown[0]
    headers = "node role term vote last flash commit apply [0] [1] [2] [3] [4]"
    assert shown[1].split() == headers.split()
    assert [row.split()[:3] for row in shown[2:4]] == [
        ["♛", "1", "leader"],
        ["●", "2", "follower"],
    ]
    assert any("node 1 leads term 1" in row for row in shown[1:])
    assert "quit" in shown[-1]

    app.post_message(AppBlur())
    await pilot.pause()
    # The app must keep its focus, or the key bindings would vanish when it runs in a browser.
    assert app.app_focus


def replace_store(cluster, **values):
    """Replace the store's contents with `values`, so that all columns fit on a line."""
    with cluster.link() as link:
        # The demo's store begins with the keys 0 to 4.
        for key in range(5):
            assert link.change(1, delete_command(key), 10).state == "committed"
        for name, value in values.items():
            assert link.set(None, name, value, 10).state == "committed"


@pytest.mark.slow
@on_screen(5)
async def test_each_key_has_a_column(pilot, app, cluster):
    values = {"lamp": "on", "a very long name": "x" * 40}
    replace_store(cluster, **values)
    # Line 1 is the table's header, and line 2 is the row of node 1.
    await until(pilot, lambda: screen_lines(app)[1].endswith("[a very long…] [lamp]"))
    await until(pilot, lambda: screen_lines(app)[2].split()[-1] == "on")


@pytest.mark.costly
@on_screen(5)
async def test_control_characters_from_nodes_are_escaped(pilot, app, cluster):
    # Put an escape sequence into a note, a key and a value. Line 1 shows keys, and line 2 values.
    app._watching.live.note(app._watching.link.now_ms(), None, "a note \x1b[2J")
    replace_store(cluster, **{"\x1b[31m": "\x9b2J"})
    await until(pilot, lambda: "[\\u001b[31m]" in screen_lines(app)[1])
    await until(pilot, lambda: "\\u009b2J" in screen_lines(app)[2])
    await until(pilot, lambda: any("a note \\u001b[2J" in row for row in screen_lines(app)))

    assert all(map(str.isprintable, screen_lines(app)))


def test_keys_press_a_button_and_switch_a_node_off_and_on(tmp_path, simulated_time, monkeypatch):
    """A digit or an arrow selects a node, "b" presses its button, and "k" toggles its power."""

    async def main(watching):
        app = Terminal(watching)

        def lamps():
            """Return the last column, the key "lamp", of the rows of the three nodes."""
            return [row.rpartition(" ")[2] for row in screen_lines(app)[2:5]]

        async with app.run_test(size=(80, 24)) as pilot:
            await until(pilot, lambda: lamps() == ["true"] * 3)
            assert "b button  k off/on" in screen_lines(app)[-1]

            await pilot.press("3", "b")
            await until(pilot, lambda: lamps() == ["false"] * 3)

            await pilot.press("up", "k")
            await until(pilot, lambda: screen_lines(app)[3].split()[:3] == ["✕", "2", "off"])
            assert [node.id for node in demo.world.alive()] == [1, 3]

            # Node 2 is off, so it misses this change.
            await pilot.press("1", "b")
            await until(pilot, lambda: screen_lines(app)[3].endswith("false (old)"))

            # Select node 2. Its button has no effect while it is off, and "k" switches it on.
            await pilot.press("down", "b", "k")
            await until(
                pilot, lambda: any("node 2 has restarted" in row for row in screen_lines(app))
            )

            # In the filter field, the same keys are only text.
            await pilot.press("slash", "k", "1")
            assert app._filter_input.value == "k1"
            assert len(demo.world.alive()) == 3

    # Without this patch, Textual waits after each key press until the CPU is idle.
    monkeypatch.setattr("textual._wait.process_time", lambda: 0.0)
    demo = Demo(3, file=tmp_path / "cluster.toml")
    demo.live.run_example("lamp")
    with demo, Watch(demo.cluster) as watching:
        asyncio.run(main(watching))


@pytest.mark.costly
@on_screen(1)
async def test_real_boards_are_offered_no_power_switch(pilot, app, cluster):
    # These nodes look real to a client, so the demo's keys "k" (power) and "b" (button) do nothing.
    await pilot.press("k", "b")

    assert "off/on" not in screen_lines(app)[-1]
    assert cluster.nodes[1].alive


@pytest.mark.costly
def test_simulated_node_in_deep_sleep_is_shown_as_asleep(tmp_path, simulated_time):
    async def main(watching):
        app = Terminal(watching)
        async with app.run_test(size=(80, 24)) as pilot:
            await until(pilot, lambda: any("battery (2)" in row for row in screen_lines(app)))
            await until(pilot, lambda: any(" asleep " in row for row in screen_lines(app)))

    file = tmp_path / "cluster.toml"
    with (
        Demo(1, app=example_app("sleeper"), file=file, learners=["battery"]) as demo,
        Watch(demo.cluster) as watching,
    ):
        asyncio.run(main(watching))


@pytest.mark.slow
@on_screen(5)
async def test_silent_node_is_shown_and_filter_and_pause_work(pilot, app, cluster):
    await until(pilot, lambda: any("● 4" in row for row in screen_lines(app)))
    cluster.kill(4)
    await until(pilot, lambda: any("✕ 4" in row and "silent" in row for row in screen_lines(app)))

    # The slash key opens the filter.
    await pilot.press("slash")
    app._filter_input.value = "node:4"
    await pilot.press("enter")
    # The events are listed between the table and the footer.
    shown = [row for row in screen_lines(app)[8:-1] if "node" in row]
    assert shown
    assert all("node 4" in row for row in shown)

    await pilot.press("slash")
    app._filter_input.value = "x:4"
    await pilot.press("enter")
    assert app._filter_input.display, "a wrong filter can be corrected"

    app._filter_input.value = ""
    # Space pauses the screen, so it does not show the node's return until the next Space.
    await pilot.press("enter", "space")
    cluster.revive(4)
    await until(pilot, lambda: "paused" in screen_lines(app)[0])
    await until(pilot, lambda: not app._watching.live.model.nodes[4].silent)
    assert any("✕ 4" in row for row in screen_lines(app))

    await pilot.press("space")
    await until(pilot, lambda: any("● 4" in row for row in screen_lines(app)))


@pytest.mark.slow
@on_screen(3)
async def test_filtering_during_a_pause_shows_no_event_twice(pilot, app, cluster):
    await until(pilot, lambda: any("● 3" in row for row in screen_lines(app)))
    await pilot.press("space")
    cluster.kill(3)
    await until(pilot, lambda: app._watching.live.model.nodes[3].silent)

    await pilot.press("slash", "enter", "space")
    await until(pilot, lambda: any("✕ 3" in row for row in screen_lines(app)))
    await until(pilot, lambda: not app._events)
    await pilot.pause()

    assert "\n".join(screen_lines(app)).count("node 3 is silent") == 1


@pytest.fixture
def demo(tmp_path):
    """Run a demo in real time, for a command in another process."""
    with Demo(file=tmp_path / "cluster.toml") as demo:
        yield demo


@pytest.mark.parametrize("key", [b"q", b"\x03"], ids=["q", "ctrl+c"])
@pytest.mark.slow
def test_watch_shows_the_terminal_ui_until_a_quit_key(demo, key):
    # Run `raftnow watch` on a pseudo-terminal of 24 rows and 80 columns.
    controller, child_tty = pty.openpty()
    fcntl.ioctl(child_tty, termios.TIOCSWINSZ, struct.pack("HHHH", 24, 80, 0, 0))
    environment = {**os.environ, "TERM": "xterm-256color"}
    command = [*RAFTNOW, "watch", "--cluster", demo.cluster.path]
    child = subprocess.Popen(
        command, cwd=ROOT, env=environment, stdin=child_tty, stdout=child_tty, stderr=child_tty
    )
    os.close(child_tty)

    # Read the output until it shows a leader.
    shown = b""
    end = time.monotonic() + REAL_WAIT_S
    while b"leads term" not in shown and time.monotonic() < end:
        if select.select([controller], [], [], 0.2)[0]:
            shown += os.read(controller, 65536)

    # Press the key, and keep reading. The child would block if its output filled the buffer.
    os.write(controller, key)
    while child.poll() is None and time.monotonic() < end:
        if select.select([controller], [], [], 0.2)[0]:
            try:
                os.read(controller, 65536)
            except OSError:
                # The child has closed the terminal.
                break

    assert child.wait(REAL_WAIT_S) == 0
    assert b"leads term" in shown
    assert b"\x1b[" in shown, "the output is the UI, not plain text"
    os.close(controller)


@pytest.mark.slow
def test_closed_pipe_is_not_an_error(demo):
    child = subprocess.Popen(
        [*RAFTNOW, "watch", "--plain", "--cluster", demo.cluster.path],
        cwd=ROOT,
        stdout=subprocess.PIPE,
        stderr=subprocess.PIPE,
    )
    assert child.stdout.readline().endswith(b"\n")

    child.stdout.close()
    # Make the command print another line, now that its output pipe is closed.
    with Link.to(demo.cluster) as link:
        leader = link.wait_leader(REAL_WAIT_S)
        SimulationControl(link).kill(leader)
    with child.stderr:
        assert (child.wait(REAL_WAIT_S), child.stderr.read()) == (0, b"")


def test_only_the_viewer_needs_qt():
    modules = [path.stem for path in (ROOT / "host_ui" / "model").glob("[a-z]*.py")]

    # The child process exits with 1 if any of its imports has loaded Qt.
    imports = ", ".join(f"raftnow.host_ui.model.{name}" for name in modules)
    code = f"import sys, raftnow.host_ui.watch, {imports}; sys.exit('PyQt6' in str(sys.modules))"
    assert subprocess.run([sys.executable, "-c", code], cwd=ROOT).returncode == 0
