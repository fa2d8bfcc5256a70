"""A simulated cluster for the demo: without checks, and a node that fails restarts.

    world = LiveWorld(cluster)
    world.advance(time.monotonic())      # call this again and again: its clock follows yours

It also runs in a browser, so it has no threads, sockets or files.
"""

from collections import Counter, deque
from collections.abc import Callable
from io import BytesIO
from random import Random

from raftnow.firmware.health.crashes import Crashes
from raftnow.firmware.health.housekeeping import HEALTHY_MS
from raftnow.host_ui.client.cluster_config import ClusterConfig
from raftnow.tools.demo.apps import STEP_MS, SimulatedPlatform
from raftnow.tools.demo.fake_chip import RTC_BYTES
from raftnow.tools.sim.node import SimulatedNode
from raftnow.tools.sim.world import BOOT_SPREAD_MS, OUTSIDER, World

BOOT_MS = 500  # from power or a reset to the first step
SPEED_MAX = 10.0
CLICK_MS = 150  # a button stays pressed for at least this time
STEP_MAX_MS = 50  # if the computer is too slow for that, the world's clock goes slower
_OWN = ("id", "voters")  # settings that are different on each node


class LiveNode(SimulatedNode):
    """`random_range`: (0.2, 0.4) means that random numbers of its driver are between 20 and 40 % of
    the largest possible one. `hands`: {pin: what a person has set there}. `rtc`: memory that
    survives a restart. `crashes` counts its crashes in a row. `apps` runs its app."""

    random_range = (0.0, 1.0)

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.hands: dict[int, float] = {}
        self.rtc = BytesIO(bytes(RTC_BYTES))
        self.crashes = Crashes(self.identity.numbers)
        self.platform = SimulatedPlatform(self)

    def new_router(self):
        if self.config.gateway is None:
            return None
        from raftnow.tools.demo.gateway import SimulatedRouter

        return SimulatedRouter(self)

    def run_app(self, driver):
        """Run the app for a moment, and the connection to the MQTT broker."""
        if driver.gateway is not None:
            driver.gateway.poll(driver.replica.now_ms())
        if driver.replica.now_ms() - driver.replica.started_ms >= HEALTHY_MS:
            self.crashes.forget()
        self.platform.step(self.world.own_app)

    def power_off(self):
        self.platform.power_off()
        super().power_off()

    def random_below(self, n):
        low, high = self.random_range
        return int((low + (high - low) * self.random.random()) * n)


class Unchecked:
    """Instead of `tools.sim.checks.Checks`, which need more and more memory. Here the viewer checks
    what it hears."""

    told_index = 0

    def __init__(self, world):
        self.counts = Counter()

    def after(self, node):
        node.durable.fresh.clear()

    def __getattr__(self, name):
        return lambda *facts: None


def random_ranges(count: int, seed: int | None) -> list[tuple[float, float]]:
    """A range of random numbers for each of `count` nodes. They depend on `seed`, so the same
    nodes have short election timeouts each time, and lead in the same order."""
    if seed is None:
        return []
    # There are gaps between the ranges, as a node that stands only a moment later may win.
    parts = [(position / count, (position + 0.5) / count) for position in range(count)]
    Random(seed).shuffle(parts)
    return parts


class AppWorld(World):
    """A World whose nodes run their apps and the MQTT gateway.

    Args:
        say: Called as `on_output(node id, text)` with what apps print, and with errors.
        arguments, options: Those of World.
    """

    nodes: dict[int, LiveNode]

    def __init__(self, on_output: Callable[[int, str], object], *arguments, **options):
        self.on_output = on_output
        self._returns: dict[int, int] = {}  # node without power -> when it gets power again, us
        self._rebooting: set[int] = set()  # nodes that restart or sleep: they have power
        # The app of all nodes until one comes by radio: {module: source}, first the one with
        # `main`.
        self.own_app: dict[str, bytes] = {}
        super().__init__(*arguments, **options)
        self._run_apps()

    def node_class(self, number):
        return LiveNode

    def _run_apps(self, _=None):
        self.at(self.now_us + 1000 * STEP_MS, self._run_apps, None)
        for node in list(self.nodes.values()):
            if node.alive and node.busy_until_us <= self.now_us:
                node.wake_up(self.now_us)
                try:
                    node.run_app(node.driver)
                except (Exception, SystemExit) as error:  # it ends this node, not the demo
                    self._fails(node, error)
                if node.alive:  # the app may have restarted the node, or put it to sleep
                    self._wake(node)

    # Power

    def kill(self, node_id: int, lasts_s: float = 0) -> None:
        """Cut the node's power for this time; 0: until start()."""
        self._returns.pop(node_id, None)
        self._rebooting.discard(node_id)
        self.crash(node_id)
        self.nodes[node_id].rtc = BytesIO(bytes(RTC_BYTES))
        if lasts_s:
            self._return_after(node_id, 1000 * lasts_s)

    def start(self, node_id: int) -> None:
        """Switch the node on again."""
        self._returns.pop(node_id, None)
        self._rebooting.discard(node_id)
        self.restart(node_id)

    def reset(self, node_id: int, why: str = "") -> None:
        self.on_output(node_id, "restarts " + why)
        self.sleep(node_id, 0)

    def reset_after_crash(self, node_id: int, why: str) -> None:
        """Restart the node, and count that as a crash, as firmware.health.supervisor does."""
        self.nodes[node_id].crashes.crashed()
        self.reset(node_id, why)

    def sleep(self, node_id: int, ms: float) -> None:
        """The node sleeps for this time, and then restarts."""
        self.crash(node_id)
        self._rebooting.add(node_id)
        self._return_after(node_id, BOOT_MS + ms)

    def _return_after(self, node_id, ms):
        at_us = self._returns[node_id] = self.now_us + round(1000 * ms)
        self.at(at_us, self._return, node_id)

    def _return(self, node_id):
        if self._returns.get(node_id) == self.now_us:
            self.start(node_id)


class LiveWorld(AppWorld):
    """The nodes of `cluster`. In one real second, `speed` seconds pass for them; 0: time stands
    still.

    `seed`: with the same number, the nodes lead in the same order each time. `on_output(node,
    text)` is called with what apps print, and with errors. `special`: {id: (class, settings)} of
    nodes that are different from the others."""

    checks_class = Unchecked

    def __init__(
        self,
        cluster: ClusterConfig,
        seed: int | None = None,
        on_output: Callable[[int, str], object] = print,
        special: dict[int, tuple[type[LiveNode], dict]] | None = None,
    ):
        settings = cluster.node_config(cluster.nodes[0])
        for name in _OWN:
            del settings[name]
        self._special = special or {}
        self.speed = 1.0
        self._followed_s: float | None = None  # the caller's clock at the last call of advance()
        self._turns: dict[tuple[int, int], object] = {}  # (node, pin) -> mark of the last change
        self.on_transmit: Callable[[SimulatedNode, bytes], object] = lambda node, frame: None
        # With a seed, all nodes start at once, so that only their random ranges decide who leads.
        spread_ms = BOOT_SPREAD_MS if seed is None else 0
        any_seed = Random().getrandbits(30) if seed is None else seed
        super().__init__(on_output, any_seed, len(cluster.nodes), spread_ms, settings=settings)
        self.sent = deque(maxlen=1)  # here, no attacker needs old frames
        self.air.station(OUTSIDER, cluster.channel)
        for node, random_range in zip(
            self.nodes.values(), random_ranges(len(self.nodes), seed), strict=False
        ):
            node.random_range = random_range

    def node_class(self, number):
        return self._special.get(number, (LiveNode, {}))[0]

    def _new_node(self, number, joined=False, **settings):
        own = self._special.get(number, (None, {}))[1]
        return super()._new_node(number, joined, **settings, **own)

    # Time

    def advance(self, now_s: float) -> None:
        """Let the time pass that has passed since the last call, but at most STEP_MAX_MS."""
        if self._followed_s is not None:
            passed_ms = min(1000 * (now_s - self._followed_s), STEP_MAX_MS)
            self.run(max(0, passed_ms) * self.speed)
        self._followed_s = now_s

    # What people see and touch

    def parts(self) -> dict[int, list[dict] | None]:
        """{id: the lamps, buttons and the like at the node's pins}; None if it has no power."""
        return {
            node_id: node.platform.parts() if node.alive or node_id in self._rebooting else None
            for node_id, node in self.nodes.items()
        }

    def set_input(self, node_id: int, pin: int, value: float) -> None:
        """Press a button (1), release it (0), or move a slider."""
        self._turns[node_id, pin] = turn = object()
        node = self.nodes[node_id]
        if value or not node.hands.get(pin):
            node.hands[pin] = float(value)
            node.platform.touched(pin)
        else:  # a click may be too short for an app that looks at its button now and then
            self.at(self.now_us + 1000 * CLICK_MS, self._let_go, (node_id, pin, turn))

    def _let_go(self, click):
        node_id, pin, turn = click
        if self._turns[node_id, pin] is turn:
            self.nodes[node_id].hands[pin] = 0.0
            self.nodes[node_id].platform.touched(pin)

    def run_at(self, speed: float) -> None:
        """Let `speed` seconds pass in a real second; 0: time stands still."""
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
        """Nodes hear each other only within a group. The collector hears all."""
        stations = [[self.nodes[node_id].mac for node_id in group] for group in groups]
        self.air.partition([[OUTSIDER, *group] for group in stations])

    def tuned(self, node):
        super().tuned(node)
        self.air.station(OUTSIDER, node.channel)  # the collector changes to the same channel

    def _on_air(self, node, frame):
        self.on_transmit(node, frame)
        super()._on_air(node, frame)
