"""A deployment: its features, its boards, and the faults that befall them."""

from collections.abc import Callable
from random import Random
from typing import Any, NamedTuple

from raftnow.client.config.chip_id import chip_id_of
from raftnow.client.config.cluster_config import BoardEntry, ClusterConfig
from raftnow.firmware.auth import FrameSealer
from raftnow.firmware.board.crashes import Crashes
from raftnow.firmware.config.values import CHANNELS
from raftnow.firmware.frame_types import POLL, new_codec
from raftnow.firmware.node.admin import FIRMWARE
from raftnow.firmware.node.update_requests import ON_TRIAL
from raftnow.raft.interfaces import Buffer
from raftnow.raft.wire.framing import FRAME_MAX, Codec
from raftnow.raft.wire.message import LEADER, Message
from raftnow.tools.board_sim.app_node import BOOT_MS, AppNode
from raftnow.tools.sim.environment import reader_of
from raftnow.tools.sim.faults.random_faults import AssumedFaults
from raftnow.tools.sim.hardware.memory_storage import MemoryFiles, MemoryIdentity
from raftnow.tools.sim.medium.air import Frame, Station
from raftnow.tools.sim.medium.wifi_driver import AccessPoint
from raftnow.tools.sim.observer import Observer
from raftnow.tools.sim.world import CLUSTER, SECRET_HEX, World
from tests.rigs.fuzz.deployment import apps, firmware
from tests.rigs.network.second_cluster import add_second_cluster
from tests.rigs.network.wifi import GATEWAY_SETTINGS, Wifi

# Maps the name of each feature to the share of the runs that have it.
FEATURES = {
    "row": 0.4,  # A board's radio reaches only its own room and the adjacent rooms.
    "weak_links": 0.3,  # Every link is lossy, especially for long frames.
    # The deployment has an extra board that sleeps.
    "battery": 0.4,
    # The deployment has an extra board that may become a voter.
    "spare": 0.2,
    "gateway": 0.35,
    "locks": 0.6,
    "ephemeral": 0.4,
    "expiring": 0.4,
    "full": 0.3,  # The apps fill the store.
    "time": 0.5,  # The cluster knows the time of day.
    "files": 0.4,  # The apps have files, and write to them.
    "wifi": 0.3,  # The apps join the router's network.
    "useless_access_point": 0.3,  # It has the router's name, and stays on while the router is off.
    "access_rules": 0.3,  # The broker denies some topics, until `status` tells the operator.
    "real_timers": 0.03,  # see run.SHORT_TIMERS
    "mistakes": 0.5,  # The operator names a wrong node, repeats a command, or swaps two steps.
    "stuck_standby": 0.15,  # At times, the tasks of an app that waits for a lock stand still.
    "second_cluster": 0.15,  # Another cluster uses the same channel.
    "far_spare": 0.12,  # The spare hears only one voter, and stands in for another for a while.
}
# Features that include others.
IMPLIED = {"stuck_standby": ["locks"], "far_spare": ["row", "spare"]}
ROOMS = 3
_SHORT_SETTINGS = {"promote_ms": 3000, "replace_ms": 30_000}
# Even the small store must hold all keys except the apps' log. Each of six nodes needs 60 bytes,
# and the shared keys need another 60.
_SMALL_STORE = 450
# The time between two turns of an app. At 10 ms, a run would take twice as long.
_TURN_US = 50_000
_WEAK_LOSS = 0.3  # The weakest link loses this share of the longest frames.
_REPEATER_SHARE = 0.3  # The share of deployments with a second access point.
_MISSED_PROBES = 0.3
_ADDRESS_MAX_MS = 10_000
_NEVER_MS = 10**9
ALL_TOPICS = ("",)
# Each of these access rules is (readable prefixes, writable prefixes).
_WRONG_RULES = (
    ((), ()),
    (ALL_TOPICS, ("raftnow/",)),
    (ALL_TOPICS, ("homeassistant/",)),
    (("homeassistant/",), ALL_TOPICS),
)


class BadSetting(NamedTuple):
    """A setting that is valid, but that breaks the boards of a deployment."""

    name: str
    value: int


# DeploymentNode simulates the effects: with CRASHING a node crashes at boot, and with UNHEARD no
# other node receives its frames.
CRASHING = BadSetting("led", 6)
UNHEARD = BadSetting("txpower", 2)


class Board:
    """A board, with or without firmware.

    Attributes:
        mac: Its address, as in the cluster file.
        node: The simulated node, once it has been flashed as one.
    """

    def __init__(self, number: int, room: int = 0, is_on_battery: bool = False) -> None:
        self.mac = f"{number:012x}"
        self.room = room
        self.is_on_battery = is_on_battery
        self.node: DeploymentNode | None = None
        self.erase()

    def erase(self) -> None:
        """Erase the whole flash."""
        self.slots = firmware.SimulatedSlots()
        self.files = MemoryFiles()
        self.identity = MemoryIdentity(chip_id_of(bytes.fromhex(self.mac)))
        if self.node is not None:
            self.node.wipe()


class DeploymentNode(AppNode):
    """The node on a `board`. It does not boot while it `is_halted`: lost, or stopped by USB."""

    deployment: Deployment
    board: Board
    read: Callable[[bytes], Message | None]
    is_halted = False
    has_crashed = False
    is_in_safe_mode = False

    def install(self, board: Board, settings: dict) -> None:
        """Move this node to `board`, whose config is `settings`. This applies at the next boot."""
        # A new board gets its own random stream. Otherwise it could draw the same epoch as an
        # earlier board with this node id.
        is_new_board = board.node is None
        if is_new_board:
            self.random = Random(f"{self.world.seed}/board {board.mac}")
        self.board = board
        board.node = self
        self.files = board.files
        self.identity = board.identity
        self.crashes = Crashes(board.identity.numbers)
        if "real_timers" not in self.deployment.features:
            settings = settings | _SHORT_SETTINGS
        self.flash(settings)
        self.set_input(apps.ON_BATTERY, board.is_on_battery)
        self.set_input(apps.IS_LOGGING, self.deployment.is_logging)

    def stop(self) -> None:
        self.is_halted = True
        self.kill()

    def power_on(self) -> None:
        if not self.is_halted:
            super().power_on()

    def boot(self) -> None:
        """Boot, and simulate the effect of a bad setting if the node has one.

        The setting UNHEARD mutes the radio, and the setting CRASHING crashes the firmware.
        So do most kinds of faulty firmware, sooner or later.
        """
        slots = self.board.slots
        slots.node = self
        slots.boot()
        self.open_slots = lambda: slots
        self.is_on_trial = slots.state == ON_TRIAL
        self.is_in_safe_mode = False
        self._fault = fault = slots.running.fault
        super().boot()
        if seconds := firmware.LATE.get(fault):
            self.world.after(self.random.randrange(seconds * 10**6), self._crash, self.boots)
        self.radio.is_mute = lambda: getattr(self.config, UNHEARD.name) == UNHEARD.value
        if getattr(self.config, CRASHING.name) == CRASHING.value or fault == firmware.CRASHES:
            self.crash_soon()

    def crash_soon(self) -> None:
        """Let the firmware crash after the present step."""
        self.world.after(0, self._crash, self.boots)

    def _crash(self, boots: int) -> None:
        if self.alive and self.boots == boots:
            self.has_crashed = True
            self.reset("by a crash", is_crash=True)

    def crash_if_faulty(self) -> None:
        """Crash if the last step has set off the fault of this node's firmware."""
        if self._fault == firmware.AS_LEADER and self.raft.role == LEADER:
            self.crash_soon()
        if self._fault == firmware.AT_WRITE:
            fuse = self.running.state_machine.get(firmware.FUSE)
            if fuse == self.board.slots.running.number:
                self.crash_soon()

    def enter_safe_mode(self) -> None:
        if self.board.slots.go_back():
            self.power_on_after(1000 * BOOT_MS)
        else:
            self.is_in_safe_mode = True
            super().enter_safe_mode()

    def restart(self, reason: str) -> None:
        """Restart at the firmware's request. Only `Deployment.restart_reasons` justify that."""
        is_on_trial = self.board.slots.state == ON_TRIAL  # The host may end that by a restart.
        if not is_on_trial and not any(word in reason for word in self.deployment.restart_reasons):
            facts = f"node {self.id} restarts, because {reason}"
            raise self.world.violation("needless restart", facts)
        super().restart(reason)

    def give_app_a_turn(self) -> None:
        """Run the app only every _TURN_US. Skipping the other turns makes a run faster."""
        if self.world.now_us % _TURN_US == 0:
            super().give_app_a_turn()

    def _decode(self, frame: Buffer, length: int, message: Message) -> str | None:
        """Decode a received frame.

        To save time, the world decodes each frame once for all nodes. That shared result is valid
        for this node only if the frame has this node's cluster hash and secret.
        """
        if (decoded := self.read(self.radio.original)) is not None:
            is_request = (decoded.type, decoded.dst, decoded.part) == (POLL, self.id, FIRMWARE)
            if is_request and decoded.data and self.board.slots.crashes_in(decoded.data[0]):
                self.crash_soon()
                return "crash"
            return super()._decode(frame, length, message)
        return Codec.decode(self.running.transport.codec, frame, length, message)


class Deployment(Observer[DeploymentNode]):
    """A new cluster with these `features`, and this many `voters`. `options` are those of World.

    Attributes:
        first_file: The cluster file with which the boards were flashed.
        boards: The nodes' boards that the operator has.
        boards_ever: All boards so far, including the collector and the lost ones.
        is_logging: True while the apps fill the store.
        has_weak_links: True while the links lose frames.
    """

    restart_reasons: tuple[str, ...] = "settings", "repair"

    def __init__(self, seed: int, voters: int, features: list[str], **options: Any) -> None:
        self.features = features
        self.is_logging = "full" in features
        self.has_weak_links = "weak_links" in features
        self.wifi = Wifi()
        self._random = Random(f"{seed}/house")
        self.boards_ever: list[Board] = []
        self._length_max = FRAME_MAX  # Longer frames are lost.
        self._calm_ms = 0.0  # the time at which the last fault ends
        self._nodes: dict[bytes, DeploymentNode] = {}  # MAC -> node
        self._link_losses: dict[frozenset[bytes], float] = {}
        self._readers: dict[tuple[int, bytes], Callable[[bytes], Message | None]] = {}

        self.collector = self.new_board()
        self.boards: list[Board] = []
        self._place_boards(voters)
        file = self._new_file(voters)
        self.first_file = file

        configs = {entry.id: dict(file.node_config(entry.id)) for entry in file.boards if entry.id}
        self.world = World(
            seed,
            voters,
            kind=DeploymentNode,
            own_settings=configs,
            observers=[self, self.wifi],
            joined=False,
            **options,
        )
        self._set_up_router(Random(f"{seed}/router"))
        if "useless_access_point" in features:
            self._add_useless_access_point(Random(f"{seed}/access point"))
        if "access_rules" in features:
            broker = self.wifi.broker
            broker.readable, broker.writable = Random(f"{seed}/rules").choice(_WRONG_RULES)
        self.world.own_app = apps.modules("plain", 0, features)
        self.world.air.reach = self._receivers_of
        self.world.message_of = self._message_of
        # World has created only the voters. The nodes of the extra boards are added here.
        for node_id, board in enumerate(self.boards, 1):
            node = self.world.nodes.get(node_id) or self.world.add_node(node_id, voters=[])
            node.install(board, configs[node_id])
            if node_id > voters:
                self.world.after(0, node.power_on)
        if "second_cluster" in features:
            add_second_cluster(self.world, self._channel)

    def _channel(self) -> int:
        """Return the channel of a running node."""
        return next((node.channels.home for node in self.world.alive()), 1)

    def _place_boards(self, voters: int) -> None:
        """Spread the voters over the rooms, and add the boards that the features call for."""
        shuffled_positions = self._random.sample(range(voters), voters)
        for position in shuffled_positions:
            # Five voters get the rooms 0, 0, 1, 1 and 2. Two voters get the rooms 0 and 1.
            room = ROOMS * position // max(ROOMS, voters)
            if "far_spare" in self.features:
                room = 1 if position == 0 else 0  # Only one voter is next to the last room.
            self.boards.append(self.new_board(room))
        for feature in ("battery", "spare"):
            if feature in self.features and self.has_space():
                room = self._random.randrange(ROOMS)
                if "far_spare" in self.features:
                    room = ROOMS - 1
                self.boards.append(self.new_board(room, is_on_battery=feature == "battery"))
        self.close_gaps()

    def _set_up_router(self, random: Random) -> None:
        """Give the router a random channel and random flaws.

        The possible flaws are slow DHCP, missed probes, and nodes that are out of range.

        Sometimes a repeater on another channel is added, with flaws of its own.
        """
        router = self.wifi.broker
        router.channel = random.choice((1, random.randint(1, CHANNELS)))
        if random.random() < _REPEATER_SHARE:
            channels = [each for each in range(1, CHANNELS + 1) if each != router.channel]
            router.repeaters.append(AccessPoint(random.choice(channels)))
        missed_share = random.choice((0, _MISSED_PROBES))
        for access_point in router, *router.repeaters:
            access_point.address_ms = random.choice((0, random.randint(0, _ADDRESS_MAX_MS)))
            access_point.misses_probe = lambda: random.random() < missed_share
            node_ids = range(1, len(self.boards) + 1)
            far_node_count = random.choice((0, random.randrange(len(node_ids))))
            access_point.out_of_range = set(random.sample(node_ids, far_node_count))

    def _add_useless_access_point(self, random: Random) -> None:
        """Add an access point with an old password or without DHCP, often on the first channel."""
        access_point = AccessPoint(random.choice((1, random.randint(1, CHANNELS))))
        if random.random() < 0.5:
            access_point.key = "an old password"
        else:
            access_point.address_ms = _NEVER_MS
        self.wifi.broker.neighbours.append(access_point)

    def _new_file(self, voters: int) -> ClusterConfig:
        file = ClusterConfig(CLUSTER, bytes.fromhex(SECRET_HEX), [], cluster_id=1, timezone="UTC")
        odd_voters = voters + 1 if voters % 2 == 0 else voters
        file.settings = {"planned_voters": odd_voters, "ephemeral_s": 3}
        if "full" in self.features:
            file.settings["bytes_max"] = _SMALL_STORE
        if "wifi" in self.features:
            file.settings["app_wifi"] = True

        file.gateway = GATEWAY_SETTINGS["gateway"] if "gateway" in self.features else {}
        file.boards = [BoardEntry(self.collector.mac, "collector", 0, is_ready=True)]
        for node_id, board in enumerate(self.boards, 1):
            entry = BoardEntry(board.mac, "node", node_id, is_ready=True)
            entry.vote = not board.is_on_battery
            entry.may_be_offline = board.is_on_battery
            file.boards.append(entry)
        file.begin(list(range(1, voters + 1)))
        return file

    # Boards

    def new_board(self, room: int = 0, is_on_battery: bool = False) -> Board:
        board = Board(len(self.boards_ever) + 1, room, is_on_battery)
        self.boards_ever.append(board)
        return board

    def new_node(self, settings: dict) -> DeploymentNode:
        """Return a node for a board that boots as one for the first time, with `settings`."""
        return self.world.add_node(settings["id"], voters=[])

    def erase_journal(self, board: Board) -> None:
        """Called when a command erases the journal of `board`. No recipe does that to a node."""
        assert board.node is None, "a command erases the journal of a node"

    def has_space(self) -> bool:
        """Return True if another board may be added.

        A deployment with rooms in a row is limited to five boards, because six may need minutes to
        elect a leader.
        """
        return len(self.boards) < (5 if "row" in self.features else 6)

    def nodes(self, with_battery: bool = False) -> list[DeploymentNode]:
        """Return the deployment's nodes. Those on a battery are left out, unless `with_battery`."""
        boards = [board for board in self.boards if with_battery or not board.is_on_battery]
        return [board.node for board in boards if board.node]

    def close_gaps(self) -> None:
        """Renumber the rooms, so that the mains-powered boards are in consecutive rooms.

        A gap between those rooms would split the cluster.

        A board on a battery ends up at most one room beyond the last mains-powered board.
        """
        rooms = sorted({board.room for board in self.boards if not board.is_on_battery})
        for board in self.boards:
            if board.is_on_battery:
                board.room = min(board.room, len(rooms))
            else:
                board.room = rooms.index(board.room)

    def are_in_range(self, one: DeploymentNode, other: DeploymentNode) -> bool:
        return "row" not in self.features or abs(one.board.room - other.board.room) <= 1

    def _receivers_of(self, frame: Frame, stations: list[Station]) -> list[Station]:
        """Return the `stations` that receive `frame`, given the rooms and the present faults."""
        if frame.length > self._length_max:
            return []
        sender = self._nodes.get(frame.sender.mac)
        return [
            each for each in stations if self._is_received(sender, self._nodes.get(each.mac), frame)
        ]

    def _is_received(
        self, sender: DeploymentNode | None, receiver: DeploymentNode | None, frame: Frame
    ) -> bool:
        """Decide whether `frame` gets from `sender` to `receiver`. None means the collector."""
        if sender is None or receiver is None:  # The collector is in range of every node.
            return True
        if receiver.board.slots.running.fault == firmware.DEAF:  # It hears only the host.
            return False
        if self.has_weak_links:
            # A link's loss rate is drawn once, on first use. Longer frames are lost more often.
            link = frozenset((sender.mac, receiver.mac))
            random = self._random.random
            full_frame_loss = self._link_losses.setdefault(link, _WEAK_LOSS * random())
            loss = full_frame_loss * frame.length / FRAME_MAX
            if random() < loss:
                return False
        return self.are_in_range(sender, receiver)

    # The world's events

    def added(self, node: DeploymentNode) -> None:
        node.deployment = self
        self._nodes[node.mac] = node

    def booted(self, node: DeploymentNode) -> None:
        """Give `node` the decoder for its cluster hash and secret, which other nodes may share."""
        cluster = node.running.transport.codec.cluster
        secret = node.config.secret
        if (cluster, secret) not in self._readers:
            self._readers[cluster, secret] = reader_of(
                new_codec(cluster, FrameSealer(secret), 0, 0)
            )
        node.read = self._readers[cluster, secret]

    def _message_of(self, frame: bytes) -> Message | None:
        """Decode a frame with any cluster hash and secret that a node has had."""
        messages = (read(frame) for read in reversed(self._readers.values()))
        return next(filter(None, messages), None)

    def stepped(self, node: DeploymentNode) -> None:
        node.crash_if_faulty()

    def printed(self, node: DeploymentNode, text: str) -> None:
        if text == apps.CRASH:
            node.crash_soon()
        elif text == apps.WRONG_FILES:
            # Defer the violation. If it were raised here, the app could catch it.
            self.world.after(0, self.world.checks.fail, "own files", f"node {node.id} {text}")

    def repaired(self) -> None:
        """End the deployment's own faults. The world calls this when it ends all faults."""
        self._length_max = FRAME_MAX
        broker = self.wifi.broker
        broker.reason = 0  # the MQTT reason code for an accepted connection
        broker.has_internet = True
        broker.silent_servers.clear()
        if not broker.has_router:
            self.wifi.set_router(broker.channel)
        for node in self.world.nodes.values():
            node.set_input(apps.IS_BROKEN, False)
            node.set_input(apps.IS_STUCK, False)

    # Faults. Each `fault_` method returns a description, or "" if it does not apply here.

    def schedule_fault(self, fault: Callable[[], object], delay_s: float, seconds: float) -> None:
        """Call `fault()` after `delay_s`, and end all faults `seconds` later."""
        self.world.after(round(1e6 * delay_s), fault)
        end_us = self.world.now_us + round(1e6 * (delay_s + seconds))
        self.world.at(end_us, self.world.repair)
        self._calm_ms = max(self._calm_ms, end_us / 1000)

    def await_calm(self) -> None:
        """Run until the last fault has ended."""
        self.world.run_until(max(self._calm_ms, self.world.now_ms))

    def _choose_victim(self, random: Random) -> DeploymentNode:
        """Choose a node for a fault. Half of the time, choose the leader if there is one."""
        nodes = self.nodes(with_battery=True)
        leaders = [node for node in nodes if node.id == self.world.leader()]
        candidates = random.choice((nodes, leaders or nodes))
        return random.choice(candidates)

    def fault_power(self, random: Random, seconds: float) -> str:
        """Cut the power of one node, of all nodes, or of all but one. Return a description."""
        victim = self._choose_victim(random)
        nodes = self.nodes(with_battery=True)
        others = [node for node in nodes if node is not victim]
        chosen = random.choice(([victim], [victim], nodes, others))
        for node in chosen:
            node.kill()
        node_ids = [node.id for node in chosen]
        return f"nodes {node_ids} lose power" if chosen else ""

    def fault_isolation(self, random: Random, seconds: float) -> str:
        victim = self._choose_victim(random)
        self.world.air.partition([[victim.mac]])  # from the collector too
        return f"node {victim.id} is cut off"

    def fault_long_frames(self, random: Random, seconds: float) -> str:
        self._length_max = random.choice((60, 90, 150))
        return f"frames of over {self._length_max} bytes are lost"

    def fault_storm(self, random: Random, seconds: float) -> str:
        """Begin a random mix of the simulator's faults. Return a description."""
        faults = AssumedFaults(self.world, seconds, random.getrandbits(20))
        return "there are " + ", ".join(faults.kinds)

    def fault_sensors(self, random: Random, seconds: float) -> str:
        for node in self.nodes(with_battery=True):
            node.set_input(apps.IS_BROKEN, True)
        return "all sensors fail, so the apps raise"

    def fault_stuck_apps(self, random: Random, seconds: float) -> str:
        if "stuck_standby" not in self.features:
            return ""
        for node in self.nodes():
            node.set_input(apps.IS_STUCK, True)
        return "the tasks of all standbys stand still"

    def fault_router(self, random: Random, seconds: float) -> str:
        """Switch the router off, or restart it, possibly on another channel.

        Returns a description, or "" if this deployment does not use Wi-Fi.
        """
        if "gateway" not in self.features and "wifi" not in self.features:
            return ""
        broker = self.wifi.broker
        # Channel 0 switches the router off.
        channel = random.choice((0, broker.channel, random.randint(1, CHANNELS)))
        self.wifi.set_router(channel)
        if channel and random.random() < 0.3:
            broker.reason = 0x88  # The broker rejects connections: "server unavailable".
        # Add one more failure: of DNS, or of the server that the apps call. `channel % 2` merely
        # serves as a coin toss.
        if channel % 2:
            broker.has_internet = False
        else:
            broker.silent_servers.add(apps.SERVER)

        text = f"the router restarts on channel {channel}" if channel else "the router is off"
        if broker.reason:
            text += ", and the broker is down"
        return text
