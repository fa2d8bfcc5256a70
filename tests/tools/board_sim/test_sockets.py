"""Simulated nodes in a silent network. tests/firmware/virtual/test_sockets.py has the boards."""

import pytest

from raftnow import LockLost
from raftnow.testing import Simulation, SimulationFailure
from raftnow.tools.board_sim.stack import TOO_DEEP
from tests.rigs.common import lock_apps
from tests.rigs.common.lock_apps import OUTPUT, SILENT_SERVER
from tests.support.app_folder import write

CALLS = """
import asyncio, network, ntptime, requests, socket, time
from umqtt.simple import MQTTClient
def below(calls):
    return below(calls - 1) if calls > 1 else {call}
async def main(cluster):
    network.WLAN().connect("home", "password")
    await asyncio.sleep(3)
    async with cluster.lock("pump"):
        began = time.ticks_ms()
        try:
            result = below({calls})
        except OSError as error:
            result = error
    print(result, "after", time.ticks_diff(time.ticks_ms(), began) // 1000)
"""


def switch_servers_off(sim, source):
    sim.internet_off()
    if SILENT_SERVER in source:
        sim.server_off(SILENT_SERVER)


def output_of(folder, call, prepare=None, calls=1):
    """Return the output of an app that evaluates `call`, nested `calls` functions deep."""
    with Simulation(write(folder, {"a.py": CALLS.format(call=call, calls=calls)}), nodes=1) as sim:
        if prepare:
            prepare(sim)
        else:
            switch_servers_off(sim, call)
        sim.run_until(lambda: "after" in str(sim.nodes[0].console_lines), timeout=20)
    return sim.nodes[0].console_lines


@pytest.mark.costly(fast_cases=1)
@pytest.mark.parametrize(
    "call, error, seconds",
    [
        ("requests.get('http://example.org/', timeout=1)", "-202", 7),
        ("requests.get('http://8.8.8.8/', timeout=1)", "ETIMEDOUT", 1),
        ("requests.get('http://10.0.0.5/')", "ECONNRESET", 0),
        (f"MQTTClient('a', '{SILENT_SERVER}').connect()", "settimeout", 10),
        (f"MQTTClient('a', '{SILENT_SERVER}').connect(timeout=12)", "ETIMEDOUT", 12),
        ("ntptime.settime()", "-202", 7),
    ],
)
def test_call_fails_as_late_as_on_a_board_and_keeps_the_lock(tmp_path, call, error, seconds):
    # The app prints "<error> after <seconds>", but only if it has kept its lock during the call.
    [line] = output_of(tmp_path, call)
    assert error in line
    assert line.endswith(f"after {seconds}")


def test_sendto_takes_an_address_but_no_host_name(tmp_path):
    call = "socket.socket(socket.AF_INET, socket.SOCK_DGRAM).sendto(b'x', ({!r}, 9))"
    assert output_of(tmp_path, call.format("10.0.0.5"), Simulation.internet_on) == ["1 after 0"]

    with pytest.raises(SimulationFailure, match="ValueError.*invalid arguments"):
        output_of(tmp_path, call.format("example.org"), Simulation.internet_on)


def test_lookup_that_only_the_simulator_fails_says_so(tmp_path):
    call = "socket.getaddrinfo('time.example', 123)"
    [offline] = output_of(tmp_path, call, Simulation.router_off)
    assert "-202" in offline
    assert "simulator" not in offline

    source = CALLS.format(call=call, calls=1).replace("except OSError", "except KeyError")
    with pytest.raises(SimulationFailure, match=r"OSError\(-202\). The simulator resolves no"):
        with Simulation(write(tmp_path, {"a.py": source}), nodes=1) as sim:
            sim.run(10)


def test_ntptime_needs_wifi(tmp_path):
    call = "ntptime.settime() or time.gmtime()[:3]"
    assert output_of(tmp_path, call, Simulation.internet_on) == ["(2026, 1, 1) after 0"]
    # On a board, a failed DNS look-up raises OSError -202.
    assert "-202" in output_of(tmp_path, call, Simulation.router_off)[0]


@pytest.mark.costly(fast_cases=1)
@pytest.mark.parametrize(
    "call, calls",
    [
        ("time.sleep_ms(200)", 7),
        ("time.sleep(0.2)", 6),
        (f"(s := socket.socket()).settimeout(0.2) or s.connect(('{SILENT_SERVER}', 80))", 5),
        (f"requests.get('http://{SILENT_SERVER}/', timeout=0.2)", 3),
    ],
)
@pytest.mark.filterwarnings("ignore:.*blocked this node")
def test_node_keeps_running_in_a_wait_up_to_the_documented_call_depth_and_warns_beyond_it(
    tmp_path, call, calls
):
    assert len(output_of(tmp_path, call, calls=calls)) == 1, "the app's own line, and no warning"
    assert output_of(tmp_path, call, calls=calls + 1)[0] == f"a.py line 5 {TOO_DEEP}"


WAITS_BESIDE_A_LOCK = """
import asyncio, network, requests, time
async def hold(cluster):
    async with cluster.lock("pump"):
        print("entered")
        await asyncio.Event().wait()
async def main(cluster):
    wlan = network.WLAN()
    wlan.connect("home", "password")
    asyncio.create_task(hold(cluster))
    await asyncio.sleep(3)
    %s
"""


@pytest.mark.parametrize(
    "statement, call",
    [
        ("await asyncio.wait_for(asyncio.open_connection('example.org', 80), 1)", "a name lookup"),
        (f"requests.get('http://{SILENT_SERVER}/')", "a socket call"),
        ("wlan.disconnect()\n    while not wlan.isconnected(): pass", "a WLAN call"),
        ("time.sleep(10)", "time.sleep"),
    ],
    ids=["lookup", "socket", "wlan", "sleep"],
)
@pytest.mark.costly
def test_lock_that_is_lost_while_another_task_waits_names_the_call(tmp_path, statement, call):
    app = write(tmp_path, {"a.py": WAITS_BESIDE_A_LOCK % statement})
    with Simulation(app, allow=LockLost) as sim:
        switch_servers_off(sim, statement)
        sim.run(4)
        [holder] = [node for node in sim.nodes if "entered" in node.console_lines]
        sim.partition([holder])

        sim.run(3)

    assert f"the lock 'pump' was lost during {call}" in str(holder.console_lines)


def test_sleep_in_a_nested_import_is_too_deep(tmp_path):
    files = {
        "a.py": "import b\nasync def main(cluster): pass",
        "b.py": "import time\ntime.sleep(0.2)\nimport c",
        "c.py": "import time\ntime.sleep(0.2)",
    }

    with Simulation(write(tmp_path, files), nodes=1) as sim:
        sim.run(1)

    # The sleep in b.py is allowed. Only the sleep in c.py, one import deeper, is reported.
    assert sim.nodes[0].console_lines == [f"c.py line 2 {TOO_DEEP}"]


@pytest.mark.parametrize("body", lock_apps.CALLERS)
@pytest.mark.costly
def test_output_of_a_waiting_holder_is_off_before_the_next_enters(tmp_path, body):
    # A body that waits too deep in the call stack is ended by force.
    allow = BaseException if "too deep" in body else ()
    with Simulation(write(tmp_path, {"a.py": lock_apps.source(body)}), allow=allow) as sim:

        def active_nodes():
            return [node for node in sim.nodes if node.pin(OUTPUT)]

        switch_servers_off(sim, lock_apps.source(body))
        sim.always(lambda: len(active_nodes()) <= 1)
        sim.run(5)
        sim.run_until(active_nodes)
        [holder] = active_nodes()

        # Cut the holder off, and wait until another node has taken over.
        sim.partition([holder], [node for node in sim.nodes if node != holder])
        sim.run_until(lambda: active_nodes() not in ([], [holder]))
