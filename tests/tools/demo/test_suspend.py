"""The demo after its process was suspended: a laptop's sleep, or a frozen browser tab."""

import json
from types import SimpleNamespace

import pytest

from raftnow.host_ui.client.connection import link
from raftnow.host_ui.client.protocol.simulated import SimulationClock, SimulationState
from raftnow.host_ui.web_ui import presenter
from raftnow.tools.demo import browser_demo

STEP_MS = 10


@pytest.mark.parametrize("suspended_ms", [4_000, 3_600_000])
@pytest.mark.parametrize("monotonic_stops", [False, True])
@pytest.mark.costly
def test_demo_resumes_after_a_suspension(monkeypatch, suspended_ms, monotonic_stops):
    """On Linux, time.monotonic() stops while the computer sleeps. The client's clock runs on."""
    clock = SimpleNamespace(client_ms=1000, monotonic_ms=1000)
    monkeypatch.setattr(link, "clock_ms", lambda: clock.client_ms)
    monotonic = SimpleNamespace(monotonic=lambda: clock.monotonic_ms / 1000)
    monkeypatch.setattr(browser_demo, "time", monotonic)
    demo = browser_demo.BrowserDemo()

    def run(duration_ms):
        for _ in range(duration_ms // STEP_MS):
            clock.client_ms += STEP_MS
            clock.monotonic_ms += STEP_MS
            demo.step()

    run(2000)
    # The computer sleeps: time passes, but the demo takes no step.
    clock.client_ms += suspended_ms
    if not monotonic_stops:
        clock.monotonic_ms += suspended_ms
    run(1500)
    before_ms = demo._link.now_ms()
    first_leader = demo._link.leader()
    assert first_leader is not None

    # After waking, the demo runs at normal speed, replaces a killed leader and commits a write.
    demo.execute(json.dumps(["fault", f"kill {first_leader}"]))
    command = demo._link.client.set(None, "lamp", 1, before_ms)
    run(2000)
    assert demo._link.now_ms() - before_ms == pytest.approx(2000, abs=200)
    assert command.state == "committed"
    assert demo._link.leader() not in (first_leader, None)


@pytest.mark.parametrize("step_ms", [700, 1600, 2600])
@pytest.mark.costly(fast_cases=1)
def test_slow_device_shows_no_error_and_sees_the_first_write(monkeypatch, step_ms):
    clock = SimpleNamespace(ms=1000)
    monkeypatch.setattr(link, "clock_ms", lambda: clock.ms)
    monkeypatch.setattr(presenter, "clock_ms", lambda: clock.ms)
    monkeypatch.setattr(browser_demo, "time", SimpleNamespace(monotonic=lambda: clock.ms / 1000))
    demo = browser_demo.BrowserDemo()
    state = {}

    demo.execute(json.dumps(["run", "lamp", ""]))
    while demo.world.now_ms < 3000:
        # `step_ms` is how long the slow device takes for each step of the demo.
        clock.ms += step_ms
        state = json.loads(demo.step())
        assert state["title"] != "No connection"

    # The first write appears once in the log of each node.
    assert str(state["logs"]).count("'text': 'lamp = true'") == browser_demo.NODES


def test_clock_does_not_jump_after_a_script_has_paused():
    """After a pause of 30 s, the script first reads a stale state, from second 4.

    The next state is current, so the simulated time seems to jump by 26 s.
    """
    host = SimpleNamespace(ms=0)
    clock = SimulationClock(lambda: host.ms)

    def synchronize(host_ms, simulated_ms):
        host.ms = host_ms
        clock.synchronize(SimulationState(simulated_ms, 1, {}, ""))
        return clock.now_ms()

    synchronize(host_ms=0, simulated_ms=0)
    after_pause_ms = synchronize(host_ms=30_000, simulated_ms=4000)
    synchronize(host_ms=30_010, simulated_ms=30_010)
    end_ms = synchronize(host_ms=30_210, simulated_ms=30_210)

    assert end_ms - after_pause_ms == 210, "the clock advances as much as the host's"
