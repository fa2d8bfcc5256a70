"""Apps on virtual boards: the examples, and apps that fail, block or exhaust memory."""

import re

import pytest

from raftnow.client.connection.link import Link, clock_ms
from raftnow.client.connection.tasks import complete
from raftnow.client.operations import admin
from raftnow.client.operations.logs import LogFollower
from raftnow.client.paths import ROOT
from raftnow.client.protocol import queries
from raftnow.client.usb.port_record import Port
from raftnow.firmware.apps.run import BLOCKED_MS
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.wire.message import ACK, STALE
from raftnow.tools.admin.status import collect
from raftnow.tools.build import modules, start_files
from raftnow.tools.flasher.hardware.provision import logs
from tests.rigs.virtual.cluster import VirtualCluster
from tests.support.harness.waiting import WAIT_S, wait_until
from tests.support.stores import stores_read_by

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]

EXAMPLES = ROOT / "examples"


class ClusterWithApp(VirtualCluster):
    """Virtual boards with the app `source`."""

    def __init__(self, source, nodes=1, **options):
        super().__init__("test-apps", nodes=nodes, app=source, **options)

    def link(self):
        """Return a new Link. A shared one would lose frames whenever nobody polls it."""
        return Link.to(self.cluster)

    def wait_for_leader(self):
        with self.link() as link:
            return complete(link.wait_leader(WAIT_S))

    def wait_for(self, node, text, start=0):
        return self.boards.wait_for(self.board(node), text, WAIT_S, start)

    def crash_log(self, node):
        return logs(Port(self.boards.port(self.board(node))))["/raftnow-logs/crash.log"]

    def assert_write_commits(self, node, key, value):
        with self.link() as link:
            command = complete(link.propose(node, set_command(key, value), WAIT_S))
        assert command.state == "committed", command.text


@pytest.mark.nightly
def test_sleeping_node_sees_values_written_during_its_sleep():
    # Node 4 runs the example, with a sleep of one second instead of a minute.
    source = (EXAMPLES / "sleeper.py").read_text().replace("60_000", "1000")
    with ClusterWithApp("async def main(cluster):\n    pass\n", nodes=3) as running:
        running.wait_for_leader()
        # Without a list of voters, node 4 joins as a learner, which may sleep.
        config = running.cluster.node_config(4) | {"voters": []}
        files = start_files() | {"/app.py": source}
        running.boards.add("node4", config, files=files, modules=modules())
        running.boards.start("node4")

        for value in (20, 21, 22):
            running.assert_write_commits(1, "goal", value)
            running.wait_for(4, f"set-point {value}")

        assert running.boards.boots("node4") >= 3, "the node boots each time that it wakes"
        assert "crash" not in running.console(4)


def test_app_that_raises_is_restarted():
    """The error arises inside the firmware, but the traceback has only the app's frame."""
    with ClusterWithApp("async def main(cluster):\n    await cluster.set('', 1)\n") as running:
        # By the time the node prints "restarts in 4 s", its crash log is on flash.
        console = running.wait_for(1, "restarts in 4 s")
        assert 'File "app.py", line 2, in main' in console
        assert "app.py line 2: ValueError: a key must have 1 to 32 bytes" in console
        assert set(re.findall(r'File "(.*)"', console)) == {"app.py"}

        running.assert_write_commits(node=1, key=2, value=34)
        assert running.boots() == [1]

        log = running.crash_log(1)
        assert "app.py (the flashed version): ValueError(" in log
        assert set(re.findall(r'File "(.*)"', log)) == {"app.py"}
        assert 'File "app.py", line 2, in main' in log
        assert running.console(1).count(", up") == 2, "reading the log has restarted the node"


def test_ctrl_c_reaches_the_repl_while_the_app_blocks():
    source = "import time\nprint('LOADING')\ntime.sleep(20)\n"
    with VirtualCluster("ctrl-c", nodes=1, app=source) as running:
        running.boards.wait_for("node1", "LOADING", 30)
        running.boards.type("node1", "\x03")
        running.boards.wait_for("node1", "stopped from the keyboard", 30)


def test_node_draws_no_number_from_the_apps_random():
    source = """
import asyncio, random
async def main(cluster):
    random.seed(7)
    expected = random.random()
    random.seed(7)
    await cluster.set("goal", 1)
    await asyncio.sleep(0.5)
    print(random.random() == expected, "DRAWN")
"""
    with ClusterWithApp(source, nodes=2) as running:
        assert "True DRAWN" in running.wait_for(1, "DRAWN")
        assert "True DRAWN" in running.wait_for(2, "DRAWN")


def test_app_may_change_the_working_directory():
    source = """
import os
async def main(cluster):
    os.mkdir("/elsewhere")
    os.chdir("/elsewhere")
    raise ValueError("lost")
"""
    with ClusterWithApp(source) as running:
        # A new node first writes the files that reserve flash space, and then its crash log. Wait
        # until the app has failed several times, so that the node has written them all.
        running.wait_for(1, "restarts in 4 s")
        with running.link() as link:
            # To answer this read, the node must import a module.
            assert complete(link.read(1, 10, STALE, queries.WEAR)).values

        assert running.boots()[0] == 1
        assert "lost" in running.crash_log(1)


IMPORT_UNGUARDED_NETWORK = "from raftnow.firmware.board.espnow import network\n"


@pytest.mark.parametrize(
    "source, expected",
    [
        ("async def main(cluster:\n", "SyntaxError"),
        # Three resets in a row must not lead to safe mode.
        ("import machine\nmachine.reset()\n", "app.py restarts in 4 s"),
        # An app that switches off the radio, so the node restarts itself.
        (
            IMPORT_UNGUARDED_NETWORK + "network.WLAN(0).active(False)\n",
            "app.py is disabled for 10 min",
        ),
    ],
)
@pytest.mark.nightly
def test_an_app_that_cannot_start_does_not_stop_the_node(source, expected):
    with ClusterWithApp(source) as running:
        running.wait_for(1, expected)
        running.assert_write_commits(node=1, key=2, value=34)


def test_files_of_an_app_do_not_collide_with_those_of_the_node():
    source = """
import machine, os
async def main(cluster):
    print("found", sorted(name for name in os.listdir() if not name.startswith("raftnow-")))
    with open("config.json", "w") as file:
        file.write('{"goal": 21}')
    machine.reset()
"""
    with VirtualCluster("own-files", nodes=1, app=source) as running:
        running.boards.wait_for("node1", "found ['app.py', 'boot.py', 'main.py']")
        # After the reset, the node starts as before, and the app finds its own config.json.
        running.boards.wait_for("node1", "found ['app.py', 'boot.py', 'config.json', 'main.py']")


def test_flash_for_the_next_app_is_reserved_before_an_app_can_fill_it():
    source = """
import os
async def main(cluster):
    print("FOUND", len(os.listdir("raftnow-reserve")), "BLOCKS")
"""
    with ClusterWithApp(source) as running:
        running.wait_for(1, "FOUND 16 BLOCKS")
        assert "restarts" not in running.console(1)


def test_firmware_imports_nothing_from_the_folders_of_its_app():
    source = """
for name in "array", "binascii", "errno", "hashlib", "io", "json", "struct":
    with open(name + ".py", "w") as file:
        file.write("print('SEARCHED', __name__)")
async def main(cluster):
    try:
        await cluster.set("key", 1, ttl=5)
        async with cluster.lock("pump"):
            pass
    finally:
        print("ENDS")
"""
    with ClusterWithApp(source) as running:
        assert "SEARCHED" not in running.wait_for(1, "ENDS")


def test_app_that_fills_nvs_and_crashes_the_board_is_disabled():
    source = """
import esp32, machine
try:
    for number in range(1000):
        esp32.NVS("log").set_i32(str(number), number)
except OSError:
    machine.reset()
"""
    with VirtualCluster("full-nvs", nodes=1, app=source) as running:
        running.boards.wait_for("node1", "app.py is disabled for 10 minutes", 15)


def test_an_app_that_blocks_for_a_moment_gets_a_warning():
    source = """
import asyncio, time
async def main(cluster):
    while True:
        time.sleep_us(400_000)
        await asyncio.sleep(1)
"""
    with ClusterWithApp(source) as running:
        running.wait_for_leader()
        console = running.wait_for(1, "a loop without await")
        held_ms = int(re.search(r"app.py blocked this node for (\d+) ms", console).group(1))
        assert held_ms >= 400
        running.assert_write_commits(node=1, key=2, value=34)


BLOCKS = """
import asyncio, time
async def main(cluster):
    while await cluster.get(0, stale=True) != cluster.node.id:
        await asyncio.sleep(0.01)
    print("BLOCKS")
    time.sleep_us(20_000_000)
"""
BLOCKED_ERROR = "app.py line 7 blocked this node for too long and was stopped: use await"


def is_ack_of(node, received):
    message = received.message
    return message is not None and (message.type, message.src) == (ACK, node)


@pytest.mark.nightly
def test_an_app_that_blocks_for_long_is_stopped():
    with ClusterWithApp(BLOCKS, nodes=3) as running:
        received = []
        with Link.to(running.cluster, received.append) as link:
            leader = complete(link.wait_leader(WAIT_S))
            # Key 0 names the node whose app is to block.
            complete(link.propose(leader, set_command(0, leader), WAIT_S))
            running.wait_for(leader, "BLOCKS")

            began_ms = clock_ms()
            running.wait_for(leader, BLOCKED_ERROR)
            stopped_after_ms = clock_ms() - began_ms
            assert abs(stopped_after_ms - BLOCKED_MS) < 200

            # The node soon takes part again, now as a follower.
            frames_before_stop = len(received)
            assert complete(
                link.until(
                    lambda: any(
                        is_ack_of(leader, frame) for frame in received[frames_before_stop:]
                    ),
                    WAIT_S,
                )
            )
            assert clock_ms() - began_ms < BLOCKED_MS + 1200
            assert complete(link.propose(leader, set_command(1, 5), WAIT_S)).state == "committed"

        # The status reports the blocked app, and the board has not restarted.
        problems = [problem["message"] for problem in collect(running.cluster)["problems"]]
        assert problems == [f"node {leader}: {BLOCKED_ERROR}"]
        assert running.boots()[leader - 1] == 1


HOARDS = """
import asyncio
from raftnow.raft.wire import message
async def main(cluster):
    while await cluster.get(0, stale=True) != cluster.node.id:
        await asyncio.sleep(0.01)
    message.hoard = hoard = []
    # Allocate everything at once, because an app that grows slowly would be stopped earlier.
    for _ in range(36):
        hoard.append(bytes(5000))
"""


SENDS = """
import asyncio, gc, time
from raftnow.firmware.board.espnow import espnow
radio = espnow.ESPNow()
async def main(cluster):
    hoard = [bytes(3000) for _ in range(30)]
    gc.collect()
    for _ in range(8):
        for _ in range(30):
            radio.send(b"\\xff" * 6, bytes(250), False)
        time.sleep_ms(5)
        await asyncio.sleep(0.2)
    print("WELL")
"""


def test_queued_frames_do_not_count_as_app_memory():
    """Queued frames take 13 of the 41 KB that are left for Wi-Fi."""
    with ClusterWithApp(SENDS) as running:
        assert "out of memory" not in running.wait_for(1, "WELL")


def test_packets_that_take_most_of_the_memory_of_wifi_do_not_stop_the_app():
    source = """
import esp32, time
async def main(cluster):
    esp32._chip.in_frames += 32_000
    time.sleep(1)
    print("WELL")
"""
    with ClusterWithApp(source) as running:
        assert "out of memory" not in running.wait_for(1, "WELL")


def test_app_that_imports_espnow_fails_and_its_node_goes_on():
    with ClusterWithApp("import espnow") as running:
        running.wait_for(1, "app.py line 1: ImportError")
        running.assert_write_commits(node=1, key=0, value=1)


def test_task_that_would_outlive_its_lock_is_named():
    source = """
import asyncio
async def heat():
    await asyncio.sleep(100)
async def main(cluster):
    async with cluster.lock("heater"):
        asyncio.create_task(heat())
"""
    with ClusterWithApp(source) as running:
        running.wait_for(1, "the task of heat() ends with the lock 'heater'")


def test_wlan_is_a_class_and_an_access_point_can_be_named_before_it_is_on():
    source = """
from network import WLAN
async def main(cluster):
    ap = WLAN(WLAN.IF_AP)
    ap.config(ssid="setup")
    ap.active(True)
    print(isinstance(ap, WLAN), WLAN(1).active(), ap.config("ssid"), "DONE")
"""
    with ClusterWithApp(source, settings={"app_wifi": True}) as running:
        assert "True True setup DONE" in running.wait_for(1, "DONE")


def test_app_that_leaks_the_memory_of_wifi_restarts_its_node():
    """The memory cannot be freed, because a firmware module references it."""
    with ClusterWithApp(HOARDS) as running, running.link() as link:
        leader = complete(link.wait_leader(WAIT_S))
        # Key 0 names the node whose app is to leak.
        complete(link.propose(leader, set_command(0, leader), WAIT_S))
        running.wait_for(leader, "ran out of memory and could not be stopped")
        wait_until(lambda: running.boots()[leader - 1] == 2)

        # Set key 0 to 0, which names no node, so that the app does not leak again.
        complete(link.propose(None, set_command(0, 0), WAIT_S))
        running.wait_for(leader, "app.py restarts in 1 s")


JOINS = """
from network import *
async def main(cluster):
    wlan = WLAN(STA_IF)
    wlan.active(False)
    wlan.active(True)
    wlan.connect("home", "eight letters")
    while not wlan.isconnected():
        pass
    print("JOINED", wlan.config("channel"), wlan.config("pm"))
"""


@pytest.mark.nightly
def test_apps_join_the_router_and_take_the_cluster_to_its_channel():
    router = {"ssid": "home", "key": "eight letters", "channel": 3}
    with ClusterWithApp(JOINS, nodes=3, wifi=router, settings={"app_wifi": True}) as running:
        # Each app prints its channel, and its power-saving mode: 0 is off.
        for node in 1, 2, 3:
            running.wait_for(node, "JOINED 3 0")

        assert running.boots() == [1, 1, 1]
        assert "blocked" not in running.console(1)


def test_connect_names_the_setting_that_it_needs():
    with ClusterWithApp(JOINS) as running:
        running.wait_for(1, "app.py line 7: OSError: Wi-Fi needs memory: write app_wifi = true")
        running.assert_write_commits(node=1, key=0, value=1)


EXAMPLE_NAMES = (
    "blink buzzer counter greenhouse house lamp pump rainbow standby thermostat wall_switch"
)


@pytest.mark.parametrize("name", EXAMPLE_NAMES.split())
def test_examples_run_on_micropython(name):
    """This looks only for errors. The examples' behaviour is tested on simulated nodes."""
    with ClusterWithApp(EXAMPLES / (name + ".py")) as running, running.link() as link:
        complete(link.wait_leader(WAIT_S))
        # Let the example run for 2.5 s.
        complete(link.sleep(2.5))
        console = running.console(1)

    assert ", up" in console
    assert "Error" not in console


def test_time_from_the_host_reaches_the_app_and_the_rtc():
    source = """
import asyncio, time

async def main(cluster):
    while cluster.time() is None:
        await asyncio.sleep(0.05)
    print("epochs", (cluster.time() - time.time() + 1) // 10)
    try:
        time.localtime(cluster.time())
    except ValueError as error:
        await cluster.set("error", str(error))
"""
    with ClusterWithApp(source) as running, running.link() as link:
        complete(admin.set_time(link, WAIT_S))

        def store():
            """Return node 1's store, or {} while it is unknown."""
            _, values = stores_read_by(link.client).get(1, (0, {}))
            return values

        assert complete(link.until(lambda: "error" in store(), WAIT_S))
        assert "use cluster.localtime" in store()["error"]
        # One clock counts from 1970, the other from 2000. The app prints the difference in units of
        # 10 s.
        assert "epochs 94668480" in running.console(1)


def test_crash_log_is_dated_by_the_node_and_not_by_an_rtc_that_the_app_has_set():
    source = """
import asyncio, machine

async def main(cluster):
    while cluster.time() is None:
        await asyncio.sleep(0.05)
    machine.RTC().datetime((2040, 1, 1, 0, 0, 0, 0, 0))
    raise ValueError(cluster.time())
"""
    with ClusterWithApp(source) as running, running.link() as link:
        complete(admin.set_time(link, WAIT_S))
        assert complete(link.until(lambda: "ValueError" in running.console(1), WAIT_S))
        complete(link.until(lambda: False, 0.5))
        follower = LogFollower(link.client, with_old_crashes=True, with_output=False)
        lines = []

        assert complete(
            link.until(lambda: lines.extend(follower.tick(link.now_ms())) or lines, WAIT_S)
        )

        failed_s = int(lines[0].text.rpartition("(")[2].rstrip(",)"))
        assert lines[0].logged_s == pytest.approx(failed_s, abs=2)


def test_old_board_survives_a_deadline_that_dates_from_its_boot():
    """The time of day is first due at 0 ms, and `ticks_add` takes at most 6.2 days.

    The app does what the gateway does with the time server's answer, in a step that has no time
    left for the new deadline.
    """
    source = """
import asyncio
from raftnow.firmware.board.supervisor import clock

async def main(cluster):
    clock._total_ms += 7 * 24 * 3600 * 1000
    await asyncio.sleep(2)
    cluster._time_of_day().set(1, 1000)
    try:
        await asyncio.sleep(1)
        print("the node has waited")
    finally:
        print("the app ends")
"""
    with ClusterWithApp(source) as running:
        running.wait_for(1, "the app ends")

        assert "the node has waited" in running.console(1)


def test_slow_step_of_the_node_is_not_blamed_on_an_app_that_has_just_started():
    # The app patches the firmware so that the node's next step, and only that one, takes 1.5 s.
    source = """
import asyncio, time
from raftnow.firmware.board.loop import MainLoop

step = MainLoop.step

def slow_step(self, wait_ms):
    MainLoop.step = step
    time.sleep(1.5)

async def main(cluster):
    MainLoop.step = slow_step
    for _ in range(3):
        await asyncio.sleep(0.5)
    print("VERDICT: still running")
"""
    with VirtualCluster("slow-step", nodes=1, app=source) as running:
        wait_until(lambda: re.search("VERDICT|blocked", running.console(1)))
        assert "VERDICT" in running.console(1)
