"""The end of a deployment run. All boards have power, and the router works.

Once the operator has finished each recipe, the cluster must elect, run what was last pushed and
proven, and hand every lock on. It must do so again after a restart of all nodes. Then `raftnow
status` may name only sleeping nodes and weak links. Otherwise the run violates *liveness*. Finally,
`healthy` checks what a report of "healthy" promises.
"""

from collections.abc import Callable
from functools import partial

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.text.printing import node_label
from raftnow.firmware.flash import nvs
from raftnow.firmware.node.admin import ADMIN_FAILS, ADMIN_MOVE
from raftnow.firmware.node.driver import Driver
from raftnow.firmware.node.metadata import (
    APP,
    ON_TRIAL,
    PREVIOUS_APP,
    PREVIOUS_SETTINGS,
    SETTINGS,
    TURN,
)
from raftnow.firmware.store.kvstore import delete_command, update_command
from raftnow.raft.wire.message import COMMITTED
from raftnow.tools.admin import Problem, status
from raftnow.tools.sim.workloads.liveness import demand
from raftnow.tools.sim.world import CLUSTER
from tests.rigs.fuzz.deployment import apps, healthy
from tests.rigs.fuzz.deployment.actions import Operator
from tests.rigs.fuzz.deployment.deployment import ALL_TOPICS, Deployment, DeploymentNode
from tests.rigs.fuzz.deployment.invariants import Invariants

# When the nodes stand in a row, an election takes about 10 s, and may need several attempts.
_LIMIT_MS = 40_000
# The time limit for anything that waits for one of the firmware's long timers.
_PATIENT_MS = 200_000
# With the real timers, a useless access point may keep the cluster from the router for this long.
_ROUTER_MS = 1_200_000
_POLL_MS = 100
# The bits of metadata[TURN] that hold a node id.
_TURN_NODE_MASK = 0xFF
_CHORES_MAX = 12
# `raftnow status` gets several tries, because on weak links it may happen to see an election.
_STATUS_TRIES = 3
_STATUS_PAUSE_MS = 5000
_TIME_ERROR_S = 2
_WEAK_LINK = "has a weak signal", "do not reach this host"


class Ending:
    """The ending of the run in `deployment`. It calls `note(text)` for each thing that it does."""

    def __init__(
        self,
        deployment: Deployment,
        invariants: Invariants,
        operator: Operator,
        note: Callable[[str], object],
    ) -> None:
        self._deployment = deployment
        self._world = deployment.world
        self._invariants = invariants
        self._operator = operator
        self._note = note
        self._router_ms = _ROUTER_MS if "real_timers" in deployment.features else _PATIENT_MS

    def play(self) -> bool:
        """End the faults, and check that every feature recovers. Raises Violation otherwise.

        Returns:
            False if the recovery could not be checked, because no majority is left.
        """
        self._deployment.await_calm()
        self._world.repair()
        self._note("the faults are over")
        if not self._invariants.checks.have_majority(self._deployment.nodes(with_battery=True)):
            # A node broke just as it became a voter. Only a rebuild helps: see provisioning_run.py.
            self._note("no majority is left, so the run is cut short")
            self._invariants.check_history()
            return False
        self._finish_recipes()
        self._report_late_failures()
        self._demand_time()
        self._fail_over_locks()
        self._free_store_space()
        self._correct_access_rules()
        self._demand_gateway()
        # The features must also recover after all nodes have lost power together.
        self._note("all nodes restart")
        for node in self._deployment.nodes(with_battery=True):
            node.kill(lasts_s=0.5)

        self._demand_write()
        self._demand_holders()
        self._demand_keys()
        self._demand_gateway()
        self._demand_wifi()
        self._check_status()
        healthy.check_all(self._deployment, self._invariants, self._ask_status, self._note)
        self._invariants.check_history()
        return True

    def _demand(self, what: str, is_done: Callable[[], object], limit_ms: int = _LIMIT_MS) -> None:
        """Run until `is_done()` is true, or raise Violation after `limit_ms`.

        This is cheaper than `demand` alone, because it calls `is_done` only every _POLL_MS.
        """
        end_ms = self._world.now_ms + limit_ms
        while not is_done() and self._world.now_ms < end_ms:
            self._world.run(_POLL_MS)
        # With a limit of 0, `demand` does not wait. It raises Violation if `is_done()` is false.
        demand(self._world, is_done, f"{what}, after {limit_ms // 1000} s", limit_ms=0)

    def _finish_recipes(self) -> None:
        """Let the operator complete every procedure that is still unfinished."""
        for _ in range(_CHORES_MAX):
            # Even if nothing is left to do, a new chore may come up while the cluster settles.
            if not self._operator.next_chore():
                self._demand_write()
                self._demand(
                    "the cluster's app and settings on all nodes, and the end of their trials",
                    lambda: self._is_settled() or self._operator.must_push_settings(),
                    _PATIENT_MS,
                )
            chore = self._operator.next_chore()
            if chore is None:
                return
            chore()
            self._world.run(1000)
        raise self._world.violation("liveness", "the operator cannot finish a recipe")

    def _is_settled(self) -> bool:
        """Return True if no trial or restart is pending, and all nodes run what was committed."""
        metadata = self._world.checks.metadata
        members = self._world.checks.configuration
        is_on_trial = metadata[PREVIOUS_APP] >= ON_TRIAL or metadata[PREVIOUS_SETTINGS] >= ON_TRIAL
        restarting_node = metadata[TURN] & _TURN_NODE_MASK
        if is_on_trial or restarting_node:
            return False

        for node in self._deployment.nodes(with_battery=True):
            if node.apps.running_app != metadata[APP] or node.config.pushed != metadata[SETTINGS]:
                return False
            has_own_trial = node.identity.numbers.get(nvs.TRIAL) > 0
            if has_own_trial or not members.contains(node.durable.identity):
                return False
            if not node.alive and not node.board.is_on_battery:
                return False
        return True

    def _demand_write(self) -> None:
        """Demand that each node can commit a write. Nodes on a battery are exempt."""
        for node in self._deployment.nodes():
            self._demand_write_of(node)

    def _demand_write_of(self, node: DeploymentNode) -> None:
        """Demand that `node` commits a write. Use a delete, which works even in a full store."""
        boots = node.boots
        write = self._world.propose(node.id, delete_command("nothing"))

        def is_written() -> bool:
            nonlocal boots, write
            if write.code == COMMITTED:
                return True
            has_failed = bool(write.code)  # `code` is None while the write is pending.
            has_restarted = node.boots != boots  # Then the write gets no result.
            if has_failed or has_restarted:
                boots = node.boots
                write = self._world.propose(node.id, delete_command("nothing"))
            return False

        self._demand(f"a write of node {node.id}", is_written)

    def _report_late_failures(self) -> None:
        """Let all nodes falsely report that the current app and settings fail.

        Both have passed their trials, so the leader must ignore the reports. If it rolls back
        anyway, an invariant fails.
        """

        def report_failure(number: int, driver: Driver) -> None:
            driver.replica.send_admin(driver.raft.leader, ADMIN_FAILS, number)

        metadata = self._world.checks.metadata
        for node in self._world.alive():
            # Each pushed app or set of settings has a number. Skip 0: it means none is in use.
            for number in filter(None, (metadata[APP], metadata[SETTINGS])):
                node.call(partial(report_failure, number))
        self._world.run(300)  # time for the reports to reach the leader

    def _demand_time(self) -> None:
        """If any node knows the time of day, demand that all nodes have the right time."""

        def has_spread() -> bool:
            nodes = self._deployment.nodes()
            times_ms = [node.time_of_day.unix_ms() if node.alive else None for node in nodes]
            is_time_known = any(times_ms)
            if not is_time_known:
                return True
            true_s = self._operator.host.unix_s()
            return all(ms and abs(ms / 1000 - true_s) < _TIME_ERROR_S for ms in times_ms)

        self._demand("the right time of day on all nodes, if one knows it", has_spread)

    def _locks(self) -> list[str]:
        return list(apps.LOCKS) if "locks" in self._deployment.features else []

    def _demand_holders(self) -> None:
        for lock in self._locks():
            self._demand("a holder of the " + lock, partial(self._invariants.holders, lock))

    def _fail_over_locks(self) -> None:
        """Cut the power of each lock's holder, and demand that the lock is taken again.

        The node stays off until then, unless the other nodes cannot work without it.
        """
        for lock in self._locks():
            self._demand_holders()
            for holder in self._invariants.holders(lock):
                self._note(f"node {holder.id}, which holds the {lock}, loses power")
                holder.kill()
                # The leader may still promote the dead holder to a voter. So wait before
                # `_can_spare` counts the voters.
                self._world.run(3000)
                if not self._can_spare(holder):
                    holder.start()
                self._demand_holders()
                holder.start()  # in case it is still off

    def _can_spare(self, holder: DeploymentNode) -> bool:
        """Return True if the other nodes are connected, and include a majority of the voters."""
        others = [node for node in self._deployment.nodes() if node is not holder]
        rooms = {node.board.room for node in others}
        # Without a node in the middle room, the two outer rooms cannot reach each other.
        is_split = "row" in self._deployment.features and rooms == {0, 2}
        return self._invariants.checks.have_majority(others) and not is_split

    def _free_store_space(self) -> None:
        """Stop the apps from filling the store with "log/" keys, and delete those keys."""
        self._deployment.is_logging = False
        for node in self._deployment.nodes(with_battery=True):
            node.set_input(apps.IS_LOGGING, False)

        def delete_log() -> bool:
            """Request the deletion of up to eight log keys. Return True once none is left."""
            keys = [key for key, _ in self._world.checks.store.items("log/")]
            if keys and (leader := self._world.leader()):
                deletions = dict.fromkeys(keys[:8], None)
                self._world.propose(leader, update_command(deletions, {}))
            return not keys

        self._demand("room in the store", delete_log)

    def _demand_keys(self) -> None:
        """Demand that every mains-powered node has its ephemeral key and its expiring key.

        A node on a battery may have such keys too, but a node that is gone must have none.
        """
        awake = {node.id for node in self._deployment.nodes()}
        present = {node.id for node in self._deployment.nodes(with_battery=True)}

        def are_keys_right(prefix: str) -> bool:
            pairs = self._world.checks.store.items(prefix)
            writers = {int(key.removeprefix(prefix)) for key, _ in pairs}
            return writers.issuperset(awake) and writers.issubset(present)

        for feature, prefix in ("ephemeral", "here/"), ("expiring", "seen/"):
            if feature in self._deployment.features:
                self._demand(f"the right {feature} keys", partial(are_keys_right, prefix))

    def _correct_access_rules(self) -> None:
        """Demand that `raftnow status` points at the broker's wrong rules, and correct them."""
        deployment = self._deployment
        if "gateway" not in deployment.features or "access_rules" not in deployment.features:
            return
        # While a gateway is replaced, `status` names another problem. So all its answers count.
        problems: list[Problem] = []

        def is_told() -> bool:
            self._follow_router_advice()
            # A fixed pause can fall into step with the replacements, which short timers hasten.
            self._world.run(self._world.random.randrange(2 * _STATUS_PAUSE_MS))
            if report := self._ask_status():
                problems.extend(report["problems"])
            return any("access rules" in problem["message"] for problem in problems)

        self._demand("a word from 'raftnow status' on the access rules", is_told, self._router_ms)
        self._note("the broker's access rules are corrected")
        deployment.wifi.broker.readable = ALL_TOPICS
        deployment.wifi.broker.writable = ALL_TOPICS

    def _demand_gateway(self) -> None:
        """Demand that a change from the broker is committed, and published."""
        broker = self._deployment.wifi.broker
        topic = f"raftnow/{CLUSTER}/store/goal"
        goal = str(int(self._world.now_ms))

        def is_published() -> bool:
            """Return True once the gateway has published the goal. Until then, request it."""
            self._follow_router_advice()
            if broker.retained.get(topic) != goal and not broker.unacknowledged():
                broker.publish_qos_1(topic + "/set", goal)
            return broker.retained.get(topic) == goal

        if "gateway" in self._deployment.features:
            self._demand("a change from the broker", is_published, self._router_ms)

    def _router_channels(self, node: DeploymentNode) -> list[int]:
        """Return the channels of the working access points that reach `node`."""
        network = self._deployment.wifi.broker
        in_range = network.in_range_of(node.id)
        return [each.channel for each in in_range if each not in network.neighbours]

    def _follow_router_advice(self) -> None:
        """Follow the advice of `status` if no follower is in range of the router."""
        near = [node for node in self._deployment.nodes() if self._router_channels(node)]
        if not near:
            self._note("the router is moved nearer")
            self._deployment.wifi.broker.out_of_range.clear()
        elif [node.id for node in near] == [self._world.leader()]:
            (leader,) = near
            channels = self._router_channels(leader)
            if leader.channels.home not in channels and len(self._deployment.boards) > 1:
                # Move the cluster to the router's channel.
                leader.call(
                    lambda driver: driver.replica.send_admin(leader.id, ADMIN_MOVE, channels[0])
                )

    def _demand_wifi(self) -> None:
        """Demand that the apps get Wi-Fi.

        The cluster must be on the channel of an access point, and every node in range of that
        access point must be connected.
        """
        deployment = self._deployment

        def have_joined() -> bool:
            self._follow_router_advice()
            if not all(node.alive for node in deployment.nodes()):
                return False
            near = [n for n in deployment.nodes() if n.channels.home in self._router_channels(n)]
            stations = [node.apps.station for node in near]
            return bool(near) and all(station and station.is_connected() for station in stations)

        if "wifi" in deployment.features:
            self._demand("Wi-Fi for the apps", have_joined, self._router_ms)

    def _ask_status(self) -> status.Report | None:
        """Return the report of `raftnow status`, or None if the command fails."""
        reports = []
        file = ClusterConfig.load(self._operator.file)
        self._operator.command("status", lambda: reports.append(status.collect(file)))
        return reports[-1] if reports else None

    def _check_status(self) -> None:
        """Require that `raftnow status` reports no problems, apart from those that are excused."""
        problems: list[Problem] = []
        for _ in range(_STATUS_TRIES):
            if report := self._ask_status():
                problems = [
                    each for each in report["problems"] if not self._is_excused(each, report)
                ]
                if not problems:
                    return
            # Stop retrying if `status` reports a bug, because waiting will not fix it.
            if any("bug" in problem["hint"] for problem in problems):
                break
            self._world.run(_STATUS_PAUSE_MS)
        facts = "; ".join(f"{problem['message']}: {problem['hint']}" for problem in problems)
        raise self._world.violation("liveness", "'raftnow status' says: " + facts)

    def _is_excused(self, problem: Problem, report: status.Report) -> bool:
        """Return True if `raftnow status` may report this `problem` in a healthy deployment."""
        what = problem["message"]
        if "everything depends on it" in what:
            assert report["leader"] is not None
            return self._may_be_only_voter(self._world.nodes[report["leader"]])
        if what.startswith(healthy.STORE_IS_FULL):
            return "full" in self._deployment.features
        if any(text in what for text in _WEAK_LINK):
            return True
        if "did not answer every query" in what:
            return any(node.loss for node in report["nodes"])

        nodes = self._deployment.nodes(with_battery=True)
        if "restarts often" in what:
            # This warning stays for minutes after a bad push has crashed a node.
            excused = [node for node in nodes if node.has_crashed]
        else:
            # A node on a battery sleeps, so `status` may find it missing or behind.
            excused = [node for node in nodes if node.board.is_on_battery]
        # The text of a problem begins with the label of the node that it concerns.
        labels = tuple(node_label(node.id, node.config.name) + " " for node in excused)
        return what.startswith(labels)

    def _may_be_only_voter(self, leader: DeploymentNode) -> bool:
        """Return True if `leader` has a good reason for still being the only voter."""
        deployment = self._deployment
        followers = [node for node in deployment.nodes() if node is not leader]
        eligible = [node for node in followers if node.config.settings.vote]
        is_one_in_range = any(deployment.are_in_range(node, leader) for node in eligible)
        wants_voters = leader.config.settings.planned_voters > 1
        # The number of voters is kept odd, so the leader must promote two followers or none.
        could_promote = wants_voters and is_one_in_range and len(eligible) >= 2
        # With the real timers, the promotions may not be due yet.
        return not could_promote or "real_timers" in deployment.features
