"""The fuzz runs in which nodes run apps and the MQTT gateway, for longer than their timers last.

Such a run begins like any other (rigs.fuzz.campaign), but apps and settings are pushed and the
gateway is disturbed meanwhile. In its second phase the faults are mild, so that nodes stay up for
minutes, and the gateway suffers one outage after another. In the end, apps and the gateway must
work again.

A timer counts as expired when its effect is seen, not when its time has passed.
"""

import contextlib
import io
from collections.abc import Callable, Iterator
from random import Random

from raftnow.firmware.frame_types import ADMIN_REQUEST
from raftnow.firmware.node.metadata import APP, SETTINGS
from raftnow.firmware.services.gateway import appointer, entities, gateway
from raftnow.firmware.storage import nvs
from raftnow.firmware.store.results import RESULT_TEXTS
from raftnow.raft.message import FORWARD, LEADER
from raftnow.raft.wire import EPOCH_MS
from raftnow.tools.app.packing import pack
from raftnow.tools.sim.board.app_node import AppNode
from raftnow.tools.sim.faults import RandomFaults
from raftnow.tools.sim.histories import recorded
from raftnow.tools.sim.liveness import LIVENESS_MS, demand, settle
from raftnow.tools.sim.observer import Observer
from raftnow.tools.sim.world import CLUSTER, World
from rigs.fuzz.settings_pushes import (
    INVALID,
    demand_no_rollback,
    demand_one_settings,
    push_settings,
)
from rigs.memory_broker import MemoryBroker, MemoryRouter
from rigs.wifi import GATEWAY_SETTINGS

TIMERS = (
    "app_backoff",
    "app_stable",
    "app_grace",
    "app_rollback",
    "app_crash_loop",
    "router_search",
    "gateway_retry",
    "gateway_unreported",
    "gateway_silent",
    "gateway_mute",
    "gateway_without_broker",
    "broker_connect",
    "broker_ping",
    "broker_backlog",
    "broker_resync",
    "late_change",
    "epoch_transfer",
)

# (nodes, the long outage) of successive seeds. A single node has no successor as leader or gateway.
PLANS = ((1, "no_router"), (3, "no_broker"), (3, "no_ping_answers"), (3, ""))
_LONG_OUTAGE_MS = 75_000
_OUTAGES_MS = {"stalled": 8000, "no_forwards": 15_000, "no_reports": 17_000, "isolated": 3000}
_LOST_TYPES = {"no_forwards": bytes([FORWARD]), "no_reports": bytes([ADMIN_REQUEST])}
_PAUSE_MS = 4000  # before each outage
_BLOCKED_PUSHES = 3
_MILD_FAULTS = ("delay", "duplicates", "noise")
_RECOVERY_MS = 100_000  # a gateway pauses for 60 s after a failure, and the leader for 31 s
_TICK_MS = 1000
_MINUTE_MS = 59_000  # as measured by a clock that drifts
_PINGREQ, _SUBSCRIBE = 0xC0, 0x82

_BROKER_KEY = "broker"
_TOPIC = "raftnow/%s/" % CLUSTER
_APP = """
import asyncio, machine, time
async def main(cluster):
    print("started", __name__)
    try:
        await cluster.add("app", 1)
        %s
        await asyncio.sleep(1000)
    except asyncio.CancelledError:
        try:
            await asyncio.sleep(10)
        except asyncio.CancelledError:
            print("cancelled again")
"""
_CRASH = "crashes its node"  # the world does that when an app prints it
_STATEMENTS = {
    "good": "pass",
    "raises": "1 / 0",
    "raises_on_one": "1 / (cluster.node.id - 1)",  # a minority, so there is no rollback
    "sleeps": "time.sleep(20)",
    "blocks": "time.sleep_us(20_000_000)",
    "crashes": "print(%r)" % _CRASH,
    "resets": "machine.reset()",
    "last": "pass",
}
_SIGNS = {"cancelled again": "app_grace", "has crashed repeatedly": "app_crash_loop"}


def _after(target, name: str, watch: Callable) -> None:
    """Call `watch(result, *arguments)` after each call of the method `name` of `target`."""
    method = getattr(target, name)

    def watched(*arguments):
        result = method(*arguments)
        watch(result, *arguments)
        return result

    setattr(target, name, watched)


class _ObservedBroker(MemoryBroker):
    """A broker with the outages of `run`."""

    def __init__(self, run: "AppRun"):
        super().__init__(lambda: run.world.now_ms)
        self.run = run
        self._subscriptions = 0  # of the present connection

    def let_in(self, stream) -> None:
        super().let_in(stream)
        self._subscriptions = 0

    def handle_packet(self, stream, kind: int, body: bytes) -> None:
        if kind == _PINGREQ and self.run.outage == "no_ping_answers":
            stream.sent_ms = self.clock()
            return
        if kind == _SUBSCRIBE and stream is self.connection:
            self._subscriptions += 1
            # One is for commands, and each resync has two. Only the third waits for the timer.
            self.run.note("broker_resync", self._subscriptions > 1 + 2 * 2)
        super().handle_packet(stream, kind, body)


class _Node(AppNode):
    """A node with an in-memory router. It reports expired timers to its `run`."""

    def attach(self, run: "AppRun") -> None:
        self.run, self.new_router = run, self._new_router

    def _new_router(self) -> MemoryRouter:
        router = MemoryRouter(self.run.broker, lambda: self.world.now_ms)
        router.channel = self.run.broker.channel = self.config.channel
        _after(router, "connect", self._on_connect)
        self.radio.misses = lambda frame: (
            not router.listens() or frame[1:2] == _LOST_TYPES.get(self.run.outage)
        )
        return router

    def boot(self) -> None:
        super().boot()
        self._has_waited = False  # as leader, for almost a minute after the end of its epoch
        self._gateway = self.service(gateway.Gateway)
        self._gateway.replica = self._gateway.writer.replica = recorded(self.world, self)
        _after(self._gateway, "is_appointee_healthy", self._on_verdict)
        _after(self._gateway, "set_report", self._on_report)
        _after(self._gateway, "run", self._on_attempt)

    def give_app_a_turn(self) -> None:
        note, driver = self.run.note, self.running
        overdue_ms = driver.transport.codec.clock(self.clock_ms()) - EPOCH_MS
        note("epoch_transfer", self._has_waited and overdue_ms < 0)
        self._has_waited = overdue_ms > _MINUTE_MS and driver.raft.role == LEADER
        note("app_rollback", self.apps.rollback_error)
        super().give_app_a_turn()

    def is_gateway(self) -> bool:
        """True if the node is up, and believes that it is appointed."""
        return self.alive and self._gateway.is_appointed()

    def _on_verdict(self, is_healthy: bool, now_ms: int) -> None:
        """Observe the leader's decision whether to keep the active gateway."""
        leader, note = self._gateway, self.run.note
        if is_healthy or not leader.appointee:
            return
        if leader.last_report is None:
            note("gateway_unreported")
        elif appointer.kind_of(leader.last_report) == appointer.ACTIVE:
            note("gateway_mute" if leader.last_contact_ms == now_ms else "gateway_silent")
        elif appointer.kind_of(leader.last_report) == appointer.NO_BROKER:
            note("gateway_without_broker", now_ms - leader.reported_ms < appointer.SILENT_MS)

    def _on_report(self, _, kind: int, number: int = 0) -> None:
        if kind == appointer.FAILED:
            self.run.failed_gateway = self.id
        self.run.note("router_search", kind == appointer.NO_ROUTER and not self._has_connected)

    def _on_attempt(self, _) -> None:
        self._has_connected = False
        self.run.note("gateway_retry", self._gateway.retry_at_ms)

    def _on_connect(self, stream, *address) -> None:
        run = self.run
        self._has_connected = True

        def on_close(_) -> None:
            # In these outages the peer does not close the connection, so the gateway has timed out.
            if self.alive and self._gateway.own_report == appointer.NO_BROKER:
                run.note("broker_connect", not stream.sent_ms)
                run.note("broker_ping", stream.is_stalled)
                run.note("broker_backlog", run.outage == "no_ping_answers")

        stream.is_open = lambda: run.outage != "no_broker"
        _after(stream, "close", on_close)


class AppRun(Observer[_Node]):
    """A world with apps and a broker, and the last phase of its run. It takes World's options.

    Attributes:
        expired: Those of TIMERS that were seen to expire.
        outage: What is wrong with the gateway's surroundings now; "": nothing.
        failed_gateway: A node whose gateway has caught an unexpected exception, or 0.
    """

    def __init__(self, seed: int, **options):
        self.expired: set[str] = set()
        self.outage = ""
        self.failed_gateway = 0
        self.broker = _ObservedBroker(self)
        self._draws = Random("%d/apps" % seed)
        self._said: dict[int, str] = {}  # node id -> the last line on its console
        self._changes = self._revision = 0
        self._is_disturbed = False
        options["settings"] = GATEWAY_SETTINGS
        self.world = World(seed, kind=_Node, observers=[self], **options)
        self._tick()

    def added(self, node: _Node) -> None:
        node.attach(self)

    def note(self, timer: str, has_expired: object = True) -> None:
        """Add `timer` to `expired`, if it `has_expired`."""
        if has_expired:
            self.expired.add(timer)

    def disturb_for(self, seconds: float) -> None:
        """Push random apps and settings, and cause random outages during the next `seconds`."""
        self._is_disturbed = True
        end_us = self.world.now_us + int(seconds * 1_000_000)
        for _ in range(int(seconds / 5)):
            app = self._draws.choice(("good", "raises", "sleeps", "blocks", "resets", "crashes"))
            outage = self._draws.choice(("", "no_router", "no_broker", "stalled"))
            self.world.at(self._draws.randrange(self.world.now_us, end_us), self._push_app, app)
            self.world.at(
                self._draws.randrange(self.world.now_us, end_us), self._begin_outage, outage
            )
        for _ in range(int(seconds / 10)):
            node_id = self._draws.choice(list(self.world.nodes))
            self.world.at(
                self._draws.randrange(self.world.now_us, end_us), self._push_settings, node_id
            )

    def repaired(self) -> None:
        """End the outage. After the first phase, an app that blocks or resets is a fault too."""
        self._begin_outage("")
        if not self._is_disturbed:
            return
        self._is_disturbed = False
        self.world.run(LIVENESS_MS)  # pending admin requests from the first phase finish
        # Nodes that block in turn can lack a quorum until their backoff has grown.
        for _ in range(_BLOCKED_PUSHES):
            if any("blocks" in text or "reset" in text for text in self._said.values()):
                self._push_app("good")
                self.world.run(LIVENESS_MS)

    def play(self) -> None:
        """Play the second phase in a repaired cluster. Raises Violation."""
        for app in ("raises", "crashes"):
            self._demand_app("good")
            demand_one_settings(self.world)
            if app == "raises":  # both change, or roll back, at the same time
                self._push_settings(self._draws.choice(list(self.world.nodes)))
            self._push_app(app)
            self.world.run(2 * _PAUSE_MS)
        for node_id in self.world.nodes:
            self.world.age(node_id, LIVENESS_MS)
            self.world.reset(node_id)
        self._demand_app("good")
        self._demand_gateway()
        self._push_app("raises_on_one" if len(self.world.nodes) > 1 else "good")
        outages = [*_OUTAGES_MS.items(), (PLANS[self.world.seed % len(PLANS)][1], _LONG_OUTAGE_MS)]
        self._draws.shuffle(outages)
        seconds = sum(_PAUSE_MS + ms for _, ms in outages) / 1000
        RandomFaults(self.world, seconds, self._draws.choice(_MILD_FAULTS))
        for outage, ms in outages:
            self.world.run(_PAUSE_MS)
            self._begin_outage(outage)
            self.world.run(ms)
            self._begin_outage("")
            self.world.heal()
        self.note(
            "app_stable", any(b.identity.numbers.get(nvs.GOOD_APP) for b in self.world.alive())
        )
        settle(self.world)
        for field in APP, SETTINGS:
            demand_no_rollback(self.world, field)
        self._demand_app("last")
        self._demand_gateway()
        settle(self.world)

    def printed(self, node: _Node, text: str) -> None:
        before, self._said[node.id] = self._said.get(node.id, ""), text
        self.note(
            "app_backoff", before.endswith("restarts in 60 s") and text == "started raises_on_one"
        )
        if text == _CRASH:
            self.world.at(self.world.now_us, self._crash_firmware, node)
        for sign, timer in _SIGNS.items():
            self.note(timer, sign in text)

    def _crash_firmware(self, node: _Node) -> None:
        if node.alive:
            node.reset("because of its app", is_crash=True)

    def _push_app(self, name: str) -> None:
        self.world.push(pack(name, {name: (_APP % _STATEMENTS[name]).encode()}).bundle)

    def _push_settings(self, node_id: int) -> None:
        """Push settings, which may be invalid for the node `node_id`."""
        self._revision += 1
        push_settings(self.world, self._revision, {node_id: self._draws.choice(({}, {}, INVALID))})

    def _begin_outage(self, outage: str) -> None:
        self.outage = outage
        self.broker.has_router = outage != "no_router"
        connection = self.broker.connection
        if connection is not None and outage == "stalled":
            connection.is_stalled = True
        elif connection is not None and outage == "no_broker":
            self.broker.disconnect(0x8B)  # the server is shutting down
        elif outage == "isolated":
            named = [node_id for node_id, node in self.world.nodes.items() if node.is_gateway()]
            self.world.partition(
                [named, [node_id for node_id in self.world.nodes if node_id not in named]]
            )

    def _tick(self, _=None) -> None:
        """Publish what the broker's other clients send each second."""
        self.world.at(self.world.now_us + 1000 * _TICK_MS, self._tick, None)
        if self.failed_gateway:
            facts = "the gateway of node %d has raised an exception" % self.failed_gateway
            raise self.world.violation("no node fails", facts)
        broker = self.broker
        given_up = tuple(RESULT_TEXTS[code] for code in entities.RETRYABLE)
        for topic, text in broker.said:
            self.note("late_change", topic == _TOPIC + "result" and text.endswith(given_up))
        broker.said.clear()
        if broker.connection is not None and not broker.connection.is_stalled:
            broker.publish_to_client("homeassistant/status", "online")
        if not broker.unacknowledged():
            self._changes += 1
            broker.want(_TOPIC + "store/%s/set" % _BROKER_KEY, str(self._changes))

    def _demand_app(self, name: str) -> None:
        """Push an app; every node has to start it."""
        demand(
            self.world, lambda: len(self.world.alive()) == len(self.world.nodes), "every node is up"
        )
        self._push_app(name)
        started = dict.fromkeys(self.world.nodes, "started " + name)
        demand(self.world, lambda: self._said == started, "the app %r runs on every node" % name)

    def _demand_gateway(self) -> None:
        """A gateway has to be active: a new change is committed, and published."""
        topic, before = _TOPIC + "store/" + _BROKER_KEY, self._changes

        def is_committed() -> bool:
            return int(self.broker.kept.get(topic, 0)) > before

        demand(self.world, is_committed, "a change from the broker", _RECOVERY_MS)


@contextlib.contextmanager
def last_phase(world: World, faults_s: float) -> Iterator[AppRun]:
    """Enclose a run, and disturb its apps and its gateway while the faults last."""
    world.find(AppRun).disturb_for(faults_s)
    with contextlib.redirect_stdout(io.StringIO()):  # the gateway prints its state
        yield world.find(AppRun)
