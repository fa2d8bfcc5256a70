"""The demo's simulated cluster. It checks no invariants, and restarts a node that crashes.

    world = LiveWorld(cluster)
    world.advance(time.monotonic())      # call repeatedly: simulated time follows this clock

It also runs in a browser, so it uses no threads or sockets.
"""

import time
from collections import Counter, deque
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from io import BytesIO
from random import Random
from typing import Any

from raftnow.firmware.services.time_of_day import END_S, FIRST_S
from raftnow.firmware.storage.settings_files import give_up
from raftnow.firmware.store.kvstore import update_command
from raftnow.host_ui.client.cluster_config import ClusterConfig
from raftnow.host_ui.client.node_settings import digests
from raftnow.host_ui.client.simulated import ASLEEP
from raftnow.host_ui.model.examples import EXAMPLES, NO_APP
from raftnow.raft.membership import VOTERS_MAX
from raftnow.raft.message import COMMITTED, FIRST_CLIENT_ID
from raftnow.tools.build import ROOT
from raftnow.tools.sim.board.apps import STEP_MS, SimulatedPlatform
from raftnow.tools.sim.board.circuit import (
    DEEPSLEEP_RESET,
    HARD_RESET,
    PWRON_RESET,
    TIMER_WAKE,
    Circuit,
)
from raftnow.tools.sim.board.fake_chip import RTC_BYTES
from raftnow.tools.sim.node import SimulatedNode
from raftnow.tools.sim.world import BOOT_SPREAD_MS, OUTSIDER, World

BOOT_MS = 500  # from power-on or reset to the first step
SPEED_MAX = 10.0
CLICK_MS = 150  # a button stays pressed for at least this time
STEP_MAX_MS = 50  # most real time simulated per call; on a slower host, simulated time lags
_RETRY_MS = 500
_POLL_MS = 10  # of the inputs that the user's hardware drives
_NEW_YEAR_S = 1_767_225_600  # 2026-01-01
_STOPS_MS = 100  # ample time for an app to stop, and for its last write to be committed


def example_app(name: str) -> dict[str, bytes]:
    """Return the app of a key of EXAMPLES, as {module name: source}. It is empty for NO_APP."""
    return {} if name == NO_APP else {name: (ROOT / "examples" / (name + ".py")).read_bytes()}


class LiveNode(SimulatedNode):
    """A simulated node that runs an app.

    Attributes:
        random_range: Restricts the driver's random numbers: (0.2, 0.4) means 20 to 40 % of the
            requested range.
        circuit: The pins, and the user's hardware.
        outputs: Maps a pin to its last output (FakeChip.tell). As on an ESP32, that outlasts the
            app and a reset, but not deep sleep or a power cut.
        ending: The reset cause for which `power_off` stands.
        is_asleep: True in deep sleep.
        woke_us: When the chip last began to boot. At power-on, a boot takes no time.
        boot_message: What to print at the next boot. A node that sleeps cannot send its output.
        app_random: The source of the app's random numbers.
        rtc: The RTC memory, which survives a reset.
        rtc_time: The RTC's time (FakeChip), which does too.
        platform: Runs the app.
        stream: The gateway's latest HostStream to its broker, if any.
    """

    random_range = (0.0, 1.0)
    ending = PWRON_RESET
    is_asleep = False
    woke_us = 0
    boot_message = ""
    stream: Any = None
    _awake_us = 0  # the total before `woke_us`
    _is_awake = False
    _is_polled = False

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.circuit = Circuit()
        self.outputs: dict[int, dict] = {}
        self.app_random = Random("%d/app %d" % (self.world.seed, self.id))
        self.rtc = BytesIO(bytes(RTC_BYTES))
        self.rtc_time: dict[str, int] = {}
        self.platform = SimulatedPlatform(self)

    def new_router(self):
        if self.config.gateway is None:
            return None
        from raftnow.tools.demo.gateway import SimulatedRouter

        return SimulatedRouter(self)

    def set_rtc(self, ms: int) -> None:
        self.rtc_time["offset_us"] = 1000 * ms - self.time_us

    def run_app(self, driver):
        """Run one step of the app."""
        self.platform.step(self.world.own_app)

    def set_input(self, pin: int, value: float) -> None:
        self.circuit.hands[pin] = float(value)
        self.check_inputs()

    def check_inputs(self) -> None:
        """Trigger the interrupts, or the wake-up, that the levels of the pins call for."""
        try:
            self.circuit.settle()
            if self.is_asleep and (reason := self.circuit.pin_wake_reason()):
                self.world.end_sleep(self.id, reason)
        except Exception as error:
            self.circuit.drivers.clear()  # or it would fail again at every poll
            self.world.hardware_failed(self, error)

    def poll_inputs(self) -> None:
        """Check the inputs periodically from now on: the user's hardware may depend on anything."""

        def poll(_):
            self.world.at(self.world.now_us + 1000 * _POLL_MS, poll, None)
            self.check_inputs()

        if not self._is_polled:
            self._is_polled = True
            self.world.at(self.world.now_us, poll, None)

    def set_output(self, message: dict) -> None:
        self.outputs[message["pin"]] = message
        self.world.outputs_changed()

    def boot(self, now_us):
        self.wake_chip()
        self.rtc_time.setdefault("offset_us", -now_us)
        super().boot(now_us)
        if self.boot_message:
            self.platform.print_line(self.boot_message)
            self.boot_message = ""

    def power_off(self):
        self.platform.power_off()
        self.stop_chip(self.ending)
        super().power_off()

    def wake_chip(self) -> None:
        """Begin a boot, unless it has begun."""
        if not self._is_awake:
            self._is_awake, self.is_asleep, self.woke_us = True, False, self.world.now_us
            self.circuit.wake_sources.clear()

    def stop_chip(self, cause: int) -> None:
        """Forget what a chip forgets before a boot with this reset `cause`."""
        self._awake_us, self._is_awake = self.awake_us(), False
        self.is_asleep = cause == DEEPSLEEP_RESET
        self.circuit.stop(cause)
        if cause != HARD_RESET:
            self.outputs.clear()
        if cause == PWRON_RESET:
            self.rtc = BytesIO(bytes(RTC_BYTES))
            self.rtc_time.clear()

    def awake_us(self) -> int:
        """Return the total time for which the chip has had power, and has not been asleep."""
        return self._awake_us + (self.world.now_us - self.woke_us if self._is_awake else 0)

    def random_below(self, n):
        low, high = self.random_range
        return int((low + (high - low) * self.random.random()) * n)


class Unchecked:
    """A no-op replacement for `Checks`, whose memory use grows without bound.

    In the demo, the viewer's trace checker checks the invariants instead.
    """

    known_commit_index = 0

    def __init__(self, world):
        self.counts = Counter()

    def after(self, node):
        node.durable.fresh.clear()

    def __getattr__(self, name):
        return lambda *facts: None


def random_ranges(count: int, seed: int | None) -> list[tuple[float, float]]:
    """Return a disjoint `random_range` for each of `count` nodes, or [] without a seed.

    The same `seed` gives the same nodes the shortest election timeouts, so that they become leader
    in the same order in every run.
    """
    if seed is None:
        return []
    # Leave gaps between the ranges, because a node that campaigns only slightly later can still
    # win.
    parts = [(position / count, (position + 0.5) / count) for position in range(count)]
    Random(seed).shuffle(parts)
    return parts


class AppWorld(World):
    """A World whose nodes run their apps and the MQTT gateway.

    Args:
        on_output: Called as `on_output(node id, text)` with app output and with errors.
        *arguments, **options: Passed to World.
    """

    nodes: dict[int, LiveNode]

    def __init__(self, on_output: Callable[[int, str], object], *arguments, **options):
        self.on_output = on_output
        self._returns: dict[int, int] = {}  # node id -> when it starts again, in us
        self._rebooting: set[int] = set()  # nodes that are rebooting or asleep, but powered
        # The built-in app of all nodes, used until one is deployed by radio: {module name: source}.
        # Its first module defines `main`.
        self.own_app: dict[str, bytes] = {}
        self.unix_offset_us = 1_000_000 * _NEW_YEAR_S  # the time of an NTP server, minus `now_us`
        super().__init__(*arguments, **options)
        self._run_apps()

    def node_class(self, number):
        return LiveNode

    def app_failed(self, node: LiveNode, error: BaseException) -> None:
        """Called when the app on `node` has raised `error`, has blocked, or is ended by force."""

    def hardware_failed(self, node: LiveNode, error: Exception) -> None:
        """Called when a function of Board.drive has raised `error` outside the app."""
        text = "its simulated inputs are disconnected: one raised %r" % error
        if node.alive:
            node.platform.print_line(text)
        else:
            node.boot_message = text

    def outputs_changed(self) -> None:
        """Called from within an app that has changed an output pin."""

    def _run_apps(self, _=None):
        self.at(self.now_us + 1000 * STEP_MS, self._run_apps, None)
        for node in list(self.nodes.values()):
            if node.alive and node.busy_until_us <= self.now_us and not self._is_idle(node):
                node.wake_up(self.now_us)
                try:
                    node.run_app(node.driver)
                except (Exception, SystemExit) as error:  # crash this node, not the demo
                    self._fails(node, error)
                if node.alive:  # the app may have restarted the node, or put it to sleep
                    self._wake(node)

    def _is_idle(self, node: LiveNode) -> bool:
        """Return True if nothing would happen in a step of the app, and then one of its node."""
        replica = node.running.replica
        has_work = node.has_input() or replica.jobs or replica.is_dirty
        return not has_work and node.platform.is_idle(self.own_app, self.now_us)

    def set_time(self, unix_s: int) -> None:
        """Set the time of day of all running nodes, as a host that reaches each of them would."""
        self.unix_offset_us = 1_000_000 * unix_s - self.now_us
        for node in self.alive():
            set_time = partial(node.time_of_day.set, FIRST_CLIENT_ID, unix_s - FIRST_S)
            self._call(node, lambda driver, call=set_time: call())

    def _set_time_of_host(self, _=None) -> None:
        if FIRST_S <= time.time() < END_S:
            self.set_time(round(time.time()))

    def close(self) -> None:
        """Free the event loops and threads of all apps, and the gateways' sockets."""
        for node in self.nodes.values():
            node.platform.power_off()
            if node.stream is not None:
                node.stream.close()

    # Power

    def kill(self, node_id: int, lasts_s: float = 0) -> None:
        """Cut the node's power for `lasts_s` seconds, or until start() if that is 0."""
        self._returns.pop(node_id, None)
        self._rebooting.discard(node_id)
        self.nodes[node_id].stop_chip(PWRON_RESET)  # it may be asleep, or in the middle of a reset
        self._power_off(self.nodes[node_id])
        if lasts_s:
            self._return_after(node_id, 1000 * lasts_s)

    def start(self, node_id: int) -> None:
        """Power the node on. If it is asleep, cut its power first."""
        if self.nodes[node_id].is_asleep:
            self.kill(node_id)
        self._returns.pop(node_id, None)
        self._rebooting.discard(node_id)
        self.restart(node_id)

    def crash(self, node_id: int) -> None:
        """As in World, but a sleeping node has power to lose too."""
        if self.nodes[node_id].is_asleep:
            self.kill(node_id)
        super().crash(node_id)

    def restart(self, node_id: int) -> None:
        """As in World, but a sleeping node is not off, so it sleeps on."""
        if not self.nodes[node_id].is_asleep:
            super().restart(node_id)

    def reset(self, node_id: int, why: str = "", is_crash: bool = False) -> None:
        """Restart the node as its firmware does: stop the app, and then reset the chip."""
        node, was_alive = self.nodes[node_id], self.nodes[node_id].alive
        self.on_output(node_id, "restarts " + why)
        node.platform.halt(RuntimeError(why) if is_crash else None)
        if was_alive and not node.alive:
            return  # by force
        node.platform.log_line("restarts " + why)
        if is_crash:
            node.crashes.crashed()
        self._stop(node, HARD_RESET)
        if node.crashes.limit_reached() and not give_up(node.files, node.crashes):
            self.on_output(node_id, "stays in safe mode after its crashes: switch it on again")
            self._rebooting.discard(node_id)
        else:
            self._reboot(node)

    def reset_after_crash(self, node_id: int, why: str) -> None:
        """Restart the node, and count that as a crash, as firmware.board.supervisor does."""
        self.reset(node_id, why, is_crash=True)

    def sleep(self, node_id: int, ms: float | None) -> None:
        """Put the node into deep sleep until a pin wakes it, or for `ms` unless that is None."""
        node = self.nodes[node_id]
        self._stop(node, DEEPSLEEP_RESET)
        if ms == 0:
            self.end_sleep(node_id, TIMER_WAKE)
        elif ms is not None:
            self._return_after(node_id, ms)
        node.check_inputs()

    def end_sleep(self, node_id: int, reason: int) -> None:
        """Wake the node, whose machine.wake_reason() is then `reason`."""
        self.nodes[node_id].circuit.wake_reason = reason
        self._reboot(self.nodes[node_id])

    def _stop(self, node: LiveNode, cause: int) -> None:
        self._returns.pop(node.id, None)
        self._rebooting.add(node.id)
        node.ending = cause
        self._power_off(node)
        node.ending = PWRON_RESET

    def _reboot(self, node: LiveNode) -> None:
        node.wake_chip()
        self._return_after(node.id, BOOT_MS)

    def _return_after(self, node_id, ms):
        at_us = self._returns[node_id] = self.now_us + round(1000 * ms)
        self.at(at_us, self._return, node_id)

    def _return(self, node_id):
        if self._returns.get(node_id) != self.now_us:
            return
        if self.nodes[node_id].is_asleep:
            self.end_sleep(node_id, TIMER_WAKE)
        else:
            self.start(node_id)


class LiveWorld(AppWorld):
    """A simulated cluster that follows real time. It starts with the host's time of day.

    Args:
        cluster: The cluster's configuration.
        seed: With the same seed, the nodes become leader in the same order. None is random.
        on_output: Called as `on_output(node id, text)` with app output and with errors.
        special: Maps a node id to (class, settings) for nodes that differ from the rest.

    Attributes:
        speed: Simulated seconds per real second. 0 stops time.
    """

    checks_class = Unchecked

    def __init__(
        self,
        cluster: ClusterConfig,
        seed: int | None = None,
        on_output: Callable[[int, str], object] = lambda node_id, text: None,
        special: dict[int, tuple[type[LiveNode], dict]] | None = None,
    ):
        settings = replace(cluster, boards=[]).node_config(cluster.nodes[0])
        del settings["id"], settings["voters"]
        self._special = special or {}
        own = {
            node_id: cluster.own_settings(node_id) | digests(cluster.node_config(node_id))
            for node_id in cluster.nodes + cluster.sleepers
        }
        for node_id, (_, differences) in self._special.items():
            own[node_id] = own.get(node_id, {}) | differences
        self.speed = 1.0
        self._followed_s: float | None = None  # the caller's clock at the last call of advance()
        # (node id, pin) -> token of the latest input.
        self._input_tokens: dict[tuple[int, int], object] = {}
        self.on_transmit: Callable[[SimulatedNode, bytes], object] = lambda node, frame: None
        # With a seed, all nodes start at once, so that only their random ranges decide who leads.
        spread_ms = BOOT_SPREAD_MS if seed is None else 0
        any_seed = Random().getrandbits(30) if seed is None else seed
        options = {"settings": settings, "own_settings": own}
        options["voters"] = min(len(cluster.nodes), VOTERS_MAX)
        super().__init__(on_output, any_seed, len(own), spread_ms, **options)
        self.sent = deque(maxlen=1)  # only the simulator's replay attacks need old frames
        self._channel = cluster.channel
        self.air.station(OUTSIDER, cluster.channel)
        for node, random_range in zip(
            self.nodes.values(), random_ranges(len(self.nodes), seed), strict=False
        ):
            node.random_range = random_range
        self._example: tuple[str, dict[str, bytes]] = NO_APP, {}  # the last one chosen
        self.at(self.now_us, self._write_first_values, NO_APP)
        self.at(1000 * spread_ms, self._set_time_of_host, None)

    @property
    def example(self) -> str:
        """The key of EXAMPLES that the nodes run, or "" if they run another app."""
        is_deployed = any(node.apps.running_app for node in self.alive())
        name, app = self._example
        return name if self.own_app == app and not is_deployed else ""

    def run_example(self, name: str, app: dict[str, bytes] | None = None) -> None:
        """Make an example the built-in app, and start it with nothing but its first values.

        Args:
            name: A key of EXAMPLES.
            app: The user's version of its app. Editing the running example keeps the store.
        """
        if name not in EXAMPLES:
            raise KeyError(name)
        original = example_app(name)
        self.own_app = original if app is None else app
        is_edit = name == self._example[0] and [*self.own_app.values()] != [*original.values()]
        self._example = name, self.own_app
        if not is_edit:
            self.at(self.now_us + 1000 * _STOPS_MS, self._clear_store, name)

    def _clear_store(self, name: str) -> None:
        """Delete what the previous app has left, if there is a leader, and write first values."""
        leader = self.leader()
        if leader is not None:
            for key in self.stores()[leader].keys() - EXAMPLES[name].values.keys():
                self._propose(leader, update_command({key: None}))
        self._write_first_values(name)

    def _write_first_values(self, name: str, codes: Sequence[int] = ()) -> None:
        """Write the example's values, unless a user has been quicker to set one of them.

        `codes` has the result of the last attempt, because a user may have deleted its keys since.
        """
        values, leader = EXAMPLES[name].values, self.leader()
        is_written = not values or any(values.keys() & store for store in self.stores().values())
        if is_written or COMMITTED in codes:
            return
        if name != self._example[0] or self.own_app != self._example[1]:
            return
        wait_ms, codes = STEP_MS, []
        if leader is not None:
            codes = self._propose(leader, update_command(values, expect=dict.fromkeys(values)))
            wait_ms = _RETRY_MS
        self.at(self.now_us + 1000 * wait_ms, partial(self._write_first_values, codes=codes), name)

    def _propose(self, node_id: int, command: bytes) -> list[int]:
        """Propose `command`, and return a list that later receives its result code."""
        codes: list[int] = []
        self.nodes[node_id].running.replica.propose(command, lambda code, *_: codes.append(code))
        self._wake(self.nodes[node_id])
        return codes

    def node_class(self, number):
        return self._special.get(number, (LiveNode, {}))[0]

    def recorded(self, node):
        return node.running.replica  # a history would grow without bound

    # Time

    def advance(self, now_s: float) -> None:
        """Simulate the real time elapsed since the previous call, up to STEP_MAX_MS."""
        if self._followed_s is not None:
            passed_ms = min(1000 * (now_s - self._followed_s), STEP_MAX_MS)
            self.run(max(0, passed_ms) * self.speed)
        self._followed_s = now_s

    def sleep(self, node_id: int, ms: float | None) -> None:
        if ms != 0:
            node = self.nodes[node_id]
            ends = ["for %g s" % (ms / 1000)] if ms else []
            ends += ["until pin %d wakes it" % pin for pin in node.circuit.wake_pins()]
            text = "was awake for %.1f s, and then slept " % ((self.now_us - node.woke_us) / 1e6)
            node.boot_message = text + " or ".join(ends)
        super().sleep(node_id, ms)

    # Peripherals and user controls

    def parts(self) -> dict[int, list[dict] | None]:
        """Return {node id: its peripherals, or None if it is powered off}."""
        return {node_id: self._parts_of(node) for node_id, node in self.nodes.items()}

    def _parts_of(self, node: LiveNode) -> list[dict] | None:
        if node.is_asleep:
            return [*node.platform.parts(), {"kind": ASLEEP, "name": node.config.name}]
        return node.platform.parts() if node.alive or node.id in self._rebooting else None

    def set_input(self, node_id: int, pin: int, value: float) -> None:
        """Press a button (1), release it (0), or move a slider."""
        self._input_tokens[node_id, pin] = token = object()
        node = self.nodes[node_id]
        if node.circuit.controls.get(pin, {}).get("latching"):
            if value:
                node.set_input(pin, not node.circuit.hands[pin])
        elif value or not node.circuit.hands.get(pin):
            node.set_input(pin, value)
        else:  # delay the release, so that an app that polls its button sees the click
            self.at(self.now_us + 1000 * CLICK_MS, self._release, (node_id, pin, token))

    def _release(self, click):
        node_id, pin, token = click
        if self._input_tokens[node_id, pin] is token:
            self.nodes[node_id].set_input(pin, 0)

    def run_at(self, speed: float) -> None:
        """Set the simulated seconds per real second, at most SPEED_MAX. 0 stops time."""
        self.speed = min(max(0.0, float(speed)), SPEED_MAX)

    def _fails(self, node, error):
        where = error.__traceback__
        while where.tb_next:
            where = where.tb_next
        function = where.tb_frame.f_code.co_name
        why = "after %s in %s: %s" % (type(error).__name__, function, error)
        self.reset_after_crash(node.id, why)

    # Radio, with the collector

    def part(self, groups: list[list[int]]) -> None:
        """Partition the nodes into `groups`. The collector still reaches all of them."""
        stations = [[self.nodes[node_id].mac for node_id in group] for group in groups]
        self.air.partition([[OUTSIDER, *group] for group in stations])

    def channel(self) -> int:
        """Return the cluster's channel, and so the collector's. A node may be visiting another."""
        if newest := max(self.alive(), key=lambda one: one.running.raft.commit_index, default=None):
            self._channel = newest.channels.home
        return self._channel

    def send_from_outside(self, frame):
        self.air.station(OUTSIDER, self.channel())
        super().send_from_outside(frame)

    def _on_air(self, node, frame):
        self.on_transmit(node, frame)
        super()._on_air(node, frame)
