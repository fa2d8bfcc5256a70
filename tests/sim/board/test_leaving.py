"""However a lock's body, its app or the firmware ends, two outputs are never on together."""

import pytest

from raftnow.firmware.api.runner import Runner
from raftnow.raft.message import LEARNER, REMOVED
from raftnow.tools.demo.world import AppWorld, Unchecked
from rigs import lock_apps
from rigs.lock_apps import BODIES, LEFT_ON, OUTPUT
from tests.sim.board.test_app_life_cycle import IDLE, boots, push, reports, texts
from tests.sim.board.test_apps import runs
from tests.support import app_endings
from tests.support.sleeping_apps import HANDLER_SLEEPS

_LATE = "did not leave the lock 'pump' in time"


class Pumps(AppWorld):
    """Three nodes that run `source`, one of which has switched its output on."""

    checks_class = Unchecked

    def __init__(self, source: str):
        self.lines: list[str] = []
        self.overlaps: list[list[int]] = []
        super().__init__(lambda node_id, text: self.lines.append(text), 1, 3)
        self.own_app = {"app": source.encode()}
        [self.first] = self.run_until_true(self.on, 5000)

    def on(self) -> list[int]:
        """Return the nodes whose output is on, whether or not their firmware runs."""
        return [n.id for n in self.nodes.values() if n.outputs.get(OUTPUT, {}).get("level")]

    def outputs_changed(self) -> None:
        if len(self.on()) > 1:
            self.overlaps.append(self.on())

    def cut_off(self) -> None:
        self.partition([[self.first], [n for n in self.nodes if n != self.first]])

    def await_next_holder(self) -> None:
        assert self.run_until_true(lambda: set(self.on()) - {self.first}, 8000), self.lines
        assert not self.overlaps and LEFT_ON not in self.lines, self.lines

    def report(self) -> str:
        """Return what the first holder tells a client, once it has had time to restart."""
        self.run(600)
        return reports(self)[self.first - 1].error


ENDINGS = {
    "cut off": lambda world: None,
    "restarted": lambda world: world.reset(world.first),
    "crashed": lambda world: world.reset_after_crash(world.first, "after an error"),
}
ENTERING = [name for name in BODIES if not name.startswith("enters")]
WAITING = [name for name in ENTERING if "asyncio.sleep(2)" not in BODIES[name]]


@pytest.mark.parametrize("ending", ENDINGS)
@pytest.mark.parametrize("body", WAITING)
def test_output_is_off_before_the_next_holder_enters(body, ending):
    world = Pumps(lock_apps.source(body, ttl=1))
    world.cut_off()  # or it would be the next holder itself
    ENDINGS[ending](world)
    world.await_next_holder()


@pytest.mark.parametrize("body", [name for name in ENTERING if name not in WAITING])
def test_output_is_off_when_the_body_ends_its_app(body):
    world = Pumps(lock_apps.source(body, ttl=1))
    world.await_next_holder()


@pytest.mark.parametrize("body", WAITING)
def test_output_is_off_when_the_app_is_replaced(body):
    world = Pumps(lock_apps.source(body))
    push(world, "idle", IDLE)
    assert world.run_until_true(lambda: world.lines.count("idle") == 3, 8000), world.lines
    assert not world.on() and not world.overlaps
    assert [report.error for report in reports(world)] == 3 * [""]


def test_holder_that_is_removed_returns_as_a_learner_and_stays_the_only_one():
    world = Pumps(lock_apps.source("careful"))
    assert world.change(REMOVED, world.first)
    world.run(4000)
    assert world.nodes[world.first].raft.configuration.find(world.first)[1] == LEARNER
    assert len(world.on()) == 1 and not world.overlaps


@pytest.mark.parametrize(
    "body", ["careful", "short finally", "sleeps", "sleeps briefly", "sleeps in a child"]
)
def test_body_that_leaves_in_time_causes_no_restart(body):
    world = Pumps(lock_apps.source(body))
    world.cut_off()
    world.await_next_holder()
    assert world.lines == ["lost"] and boots(world) == [1, 1, 1]


@pytest.mark.parametrize(
    "body, statement",
    [
        ("bare except", "asyncio.sleep(1)"),
        ("slow finally", "asyncio.sleep(3)"),
        ("sleeping finally", "time.sleep(3)"),
        ("sleeps in a bare except", "time.sleep(1)"),
        ("blocking finally", lock_apps.BLOCK),
        ("busy when cancelled", "while True: pass"),
    ],
)
def test_body_that_stays_is_reported_with_its_line(body, statement):
    world = Pumps(lock_apps.source(body))
    world.cut_off()
    world.await_next_holder()
    line = lock_apps.line_of(statement, body)
    assert world.report().startswith("app.py line %d %s" % (line, _LATE))


@pytest.mark.parametrize("ending", ENDINGS)
@pytest.mark.parametrize("body", ["bare except", "busy when cancelled"])
def test_output_is_off_even_without_memory_for_the_report(monkeypatch, body, ending):
    def fail(runner, frames):
        raise MemoryError

    monkeypatch.setattr(Runner, "_line_of", fail)
    world = Pumps(lock_apps.source(body, ttl=1))
    world.cut_off()
    ENDINGS[ending](world)
    world.await_next_holder()


def test_app_runs_again_however_often_an_outage_ends_it_by_force():
    world = Pumps(lock_apps.source("bare except", ttl=1))
    for _ in range(3):
        world.partition([[1], [2], [3]])
        assert world.run_until_true(lambda: not world.on(), 2000)
        world.heal()
        assert world.run_until_true(world.on, 8000)
    assert sum(boots(world)) == 6 and not any("disabled" in line for line in world.lines)


def test_handler_that_blocks_causes_the_overlap_that_a_board_would_have():
    world = Pumps(HANDLER_SLEEPS.replace("time.sleep(10)", "time.sleep_us(5_000_000)"))
    assert world.run_until_true(lambda: world.overlaps, 8000), world.lines


def test_handler_that_sleeps_is_ended_by_force_in_time():
    world = Pumps(HANDLER_SLEEPS)
    world.await_next_holder()


def test_entering_with_wait_for_is_refused():
    world, output = runs(lock_apps.source("enters with wait_for"))
    world.run(500)
    line = lock_apps.line_of("wait_for", "enters with wait_for")
    assert "line %d: RuntimeError: a lock must be" % line in texts(output)[0]
    assert boots(world) == [1]


def test_task_that_ends_inside_a_lock_restarts_its_node_with_backoff():
    world, output = runs(lock_apps.source("enters in a helper task"))
    world.run(6000)
    assert "app.py has a task that ended inside the lock 'pump'" in str(texts(output))
    assert "app.py restarts in 2 s" in texts(output)
    assert boots(world) == [4] and not world.nodes[1].outputs.get(OUTPUT, {}).get("level")


def test_app_that_is_being_stopped_cannot_enter_again():
    source = lock_apps.source("careful").replace("except raftnow.Error", "except")
    world = Pumps(source)
    push(world, "idle", IDLE)
    world.run(3000)
    assert not world.on() and boots(world) == [1, 1, 1]


def test_body_is_not_cancelled_twice_if_it_loses_its_lock_while_its_app_is_stopped():
    source = lock_apps.source("short finally", ttl=1)
    for delay_ms in range(200, 500, 50):
        world = Pumps(source)
        world.cut_off()
        world.run(delay_ms)
        world.own_app = {"app": IDLE.encode()}
        world.run(700)
        assert not world.on() and boots(world) == [1, 1, 1]


def test_every_finally_runs_before_the_firmware_restarts():
    world, output = runs(app_endings.SOURCE % "pass")
    world.run(500)
    world.reset(1)
    assert app_endings.cleaned_up(texts(output)) == app_endings.TASKS


def test_a_pin_stays_high_through_a_reset_but_not_through_deep_sleep():
    source = """
import machine
pin = machine.Pin(%d, machine.Pin.OUT)
async def main(cluster):
    print(pin.value())
    if cluster.node.id == 1:
        pin.on()
"""
    world = Pumps(source % OUTPUT)
    for restart, on in ((lambda: world.reset(1), [1]), (lambda: world.sleep(1, 0), [])):
        restart()
        assert world.on() == on
        world.run(1000)
        assert world.lines[-1] == str(len(on))
