"""Watches the nodes of a `raftnow.testing.Simulation` for the first failure."""

from collections.abc import Callable, Iterator, Sequence
from os.path import isabs
from typing import Protocol

from raftnow.firmware.apps.run import BLOCKED
from raftnow.firmware.flash.records import WearCounters
from raftnow.firmware.store.kvstore import KeyValueStore
from raftnow.tools.board_sim.app_node import AppNode
from raftnow.tools.board_sim.app_scheduler import AppDisabled
from raftnow.tools.board_sim.circuit import Circuit
from raftnow.tools.board_sim.conditions import Invariant
from raftnow.tools.board_sim.cpython_errors import simulator_limit
from raftnow.tools.board_sim.display_text import read_text
from raftnow.tools.board_sim.fake_chip import Blocked, Reset
from raftnow.tools.board_sim.networking import NO_NAMES
from raftnow.tools.sim.environment import Violation
from raftnow.tools.sim.faults.fault_log import FaultLog
from raftnow.tools.sim.observer import Observer

_LINES_SHOWN = 10
_STATE_WIDTH = 400  # characters for the store, and for each display


class _Node(Protocol):
    @property
    def name(self) -> str: ...

    @property
    def console_lines(self) -> list[str]: ...

    def display(self) -> list[str]: ...


class _Simulation(Protocol):
    seed: int

    @property
    def now(self) -> float: ...

    @property
    def nodes(self) -> Sequence[_Node]: ...

    def node(self, node: int, /) -> _Node: ...


class FailureMonitor(Observer[AppNode]):
    """Collects the output of a simulation's nodes, and finds its first failure.

    Failures are recorded where they occur and raised later, so that no app can catch them.
    """

    def __init__(
        self,
        simulation: _Simulation,
        store: Callable[[], KeyValueStore],
        allow: type[BaseException] | tuple[type[BaseException], ...],
        failure_type: type[AssertionError],
    ) -> None:
        self._failure_type = failure_type
        self._simulation = simulation
        self._store = store
        self._allow = allow
        self._console: list[str] = []
        self._circuits: dict[int, Circuit] = {}  # by node id
        self.invariants: list[Invariant] = []  # from `Simulation.always`
        # Once the test is over, the app fails only by these errors, which it had raised by then.
        self.last_errors: list[BaseException] | None = None
        self.faults: FaultLog | None = None  # since the first call of `Simulation.chaos`
        self.failure: AssertionError | None = None
        self.warnings: set[str] = set()
        self.applied: dict[int, int] = {}  # node id -> its applied index
        self.storages: dict[int, set[WearCounters]] = {}  # node id -> the storage of each boot

    def new_failure(self, reason: str, shows_state: bool = False) -> AssertionError:
        """Return a failure with `reason`, the seed, the time, and the latest output and faults.

        With `shows_state`, it also has what a condition may have read: the store and the outputs.
        """
        head = f"{reason} (seed {self._simulation.seed}, at {self._simulation.now:.3f} s)"
        faults = [str(self.faults)] if self.faults else []
        state = map(_shorten, self._state()) if shows_state else []
        lines = [head, *state, *self._console[-_LINES_SHOWN:], *faults]
        return self._failure_type("\n  ".join(lines))

    def _state(self) -> Iterator[str]:
        yield f"the store: {dict(self._store().items())}"
        for node in self._simulation.nodes:
            if rows := node.display():
                yield f"the display of {node.name}: {read_text(rows) or 'no text is recognized'}"
        for node_id, circuit in sorted(self._circuits.items()):
            high = [(pin, part.name) for pin, part in circuit.outputs.items() if part.level]
            if pins := [f"pin {pin} ({name})" if name else f"pin {pin}" for pin, name in high]:
                yield f"high on {self._simulation.node(node_id).name}: {', '.join(pins)}"

    def record(self, reason: str, cause: BaseException | None = None) -> None:
        """Record a failure with `reason`. Only the first failure of a simulation is kept."""
        if self.failure is None:
            self.failure = self.new_failure(reason)
            self.failure.__cause__ = cause and _from_the_app_on(cause)

    def check_invariants(self) -> None:
        """Record a failure if one of `invariants` is violated or raises."""
        for invariant in self.invariants:
            try:
                if violation := invariant.violation(self._simulation.now):
                    self.failure = self.failure or self.new_failure(violation, shows_state=True)
            except KeyboardInterrupt:
                raise
            except BaseException as error:  # `pytest.fail` raises no Exception.
                self.record(f"{invariant} raised {error!r}", error)

    def app_failed(self, node: AppNode, error: BaseException) -> None:
        """Record a failure, unless the test allows this kind of `error` from the app."""
        if isinstance(error, Violation):  # A bug in raftnow, which no test can allow.
            self.record(bug_report(error), error)
        elif not isinstance(error, self._allow) and self._is_from_the_test(error):
            what = f"raised {error!r}"
            if isinstance(error, Blocked):
                what = BLOCKED + ": use `await asyncio.sleep(0)` in long loops"
            elif isinstance(error, AppDisabled):
                what = f"was disabled: {error}"
            elif isinstance(error, Reset):
                what = f"had to be forcibly restarted: {error}"
            elif isinstance(error, OSError) and error.strerror == NO_NAMES:
                what += f". {NO_NAMES}"
            elif limit := simulator_limit(error):
                what += f". {limit}"
            self.record(f"the app on {self._simulation.node(node.id).name} {what}", error)

    def _is_from_the_test(self, error: BaseException) -> bool:
        errors = self.last_errors
        return errors is None or error in errors or error.__context__ in errors

    def app_warned(self, node: AppNode, text: str) -> None:
        self.warnings.add(text)

    def printed(self, node: AppNode, text: str) -> None:
        printer = self._simulation.node(node.id)
        for line in text.split("\n"):
            printer.console_lines.append(line)
            self._console.append(f"{self._simulation.now:.3f} s {printer.name}: {line}")

    def hardware_failed(self, node: AppNode, error: BaseException) -> None:
        if self._is_from_the_test(error):
            name = self._simulation.node(node.id).name
            self.record(f"the hardware of {name} raised {error!r}", error)

    fake_failed = hardware_failed

    def stepped(self, node: AppNode) -> None:
        """If the node's applied index has changed, note its storage."""
        if self.applied.get(node.id) != node.raft.applied_index:
            self.applied[node.id] = node.raft.applied_index
            self.storages.setdefault(node.id, set()).add(node.storage)

    def output_changed(self, node: AppNode) -> None:
        self._circuits[node.id] = node.circuit
        self.check_invariants()


def _from_the_app_on(error: BaseException) -> BaseException:
    """Cut off the calls that lead to the app, whose files have relative paths, from a traceback."""
    trace = error.__traceback__
    while trace and isabs(trace.tb_frame.f_code.co_filename):
        trace = trace.tb_next
    return error.with_traceback(trace or error.__traceback__)


def _shorten(line: str) -> str:
    return line if len(line) <= _STATE_WIDTH else line[:_STATE_WIDTH] + "..."


def bug_report(violation: Violation) -> str:
    return f"a bug in raftnow, please report it: {violation.property}: {violation.facts}"
