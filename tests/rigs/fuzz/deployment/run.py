"""The steps of a deployment run, which its seed determines."""

import contextlib
import io
import math
import tempfile
from collections import Counter
from pathlib import Path
from random import Random
from unittest.mock import patch

from raftnow.firmware.apps import runner, settings_rollout, trial_and_rollback
from raftnow.firmware.board import housekeeping
from raftnow.firmware.home_assistant import gateway, gateway_appointer
from raftnow.firmware.node import metadata
from raftnow.firmware.node.driver import Driver
from raftnow.firmware.services import update
from raftnow.firmware.store.kvstore import update_command
from raftnow.firmware.wifi import station
from raftnow.raft.core import Busy, NotLeader
from raftnow.raft.wire.message import COUNTER_LIMIT
from raftnow.tools.admin import firmware_trial
from raftnow.tools.sim.workloads.liveness import demand
from tests.rigs.fuzz.deployment.actions import Operator
from tests.rigs.fuzz.deployment.deployment import FEATURES, IMPLIED, ROOMS, Deployment
from tests.rigs.fuzz.deployment.ending import Ending
from tests.rigs.fuzz.deployment.invariants import SERIAL, Invariants
from tests.rigs.fuzz.runs import Plan

ACTIONS = [name.removeprefix("do_") for name in vars(Operator) if name.startswith("do_")]
FAULTS = [name.removeprefix("fault_") for name in vars(Deployment) if name.startswith("fault_")]
# Most runs shorten the firmware's long timers, because the simulator cannot skip over idle time.
SHORT_TIMERS: dict[object, dict] = {
    trial_and_rollback: {"_APP_TRIAL_MS": 8000, "_APP_TRIAL_MAX_MS": 16_000},
    runner: {"_STABLE_MS": 8000},
    settings_rollout: {"TRIAL_MS": 15_000, "TURN_MS": 30_000},
    update: {"TRIAL_MS": 20_000},
    firmware_trial: {"WELL_S": 2, "_PATIENCE_S": 12, "_HARM_S": 17, "RETURN_S": 35},
    housekeeping: {"_DEAF_MS": 3000},
    gateway: {"_RETRY_MS": 15_000},
    gateway_appointer: {"_BROKER_MS": 15_000},
    station: {"_PATIENCE_MS": 20_000, "_PATIENCE_MAX_MS": 40_000},
}
_STAND_IN_MS = 40_000  # With the short timers, a dead voter is replaced within this time.
_STEP_S = 6  # The number of steps in a run is its `seconds` divided by this.
_FAULT_SHARE = 0.4  # The share of steps that are faults. The operator does the rest.
_OLD_SHARE = 0.2  # The share of runs whose serial numbers are about to wrap.


def _age_serial_numbers(leader: Driver) -> None:
    """Make the number of the next gateway wrap, and that of the next turn to try settings."""
    current = leader.replica.metadata()
    last_numbers = {
        metadata.GATEWAY: current[metadata.GATEWAY] | (COUNTER_LIMIT - gateway_appointer.NUMBER),
        metadata.TURN: current[metadata.TURN] | (metadata.SERIAL_MASK << metadata.SERIAL_SHIFT),
    }
    with contextlib.suppress(Busy, NotLeader):
        leader.replica.set_metadata(last_numbers)


def _choose_steps(random: Random, seconds: float, words: list[str]) -> dict[int, str]:
    """Draw the steps of a run, and return {step number: name of a fault or action}.

    `words` come from `--only`. If they name faults or actions, as in "power,erase", all steps are
    drawn from those. Otherwise, any words select steps by number: "2,5" keeps only steps 2 and 5.
    """
    named = [word for word in words if word in FAULTS + ACTIONS]
    steps = {}
    step_count = math.ceil(seconds / _STEP_S)
    for number in range(1, step_count + 1):
        if named:
            steps[number] = random.choice(named)
        elif random.random() < _FAULT_SHARE:
            steps[number] = random.choice(FAULTS)
        else:
            steps[number] = random.choice(ACTIONS)

    selects_by_number = words and not named
    if selects_by_number:
        return {number: name for number, name in steps.items() if str(number) in words}
    return steps


class DeploymentRun:
    """The Run of the profile "deployment".

    In its `plan`, `nodes` is the number of voters, and `seconds` determines the number of steps.
    `only` has the features, kinds of steps, and numbers of steps to keep. If it is empty, the seed
    chooses the features, and all steps are kept.

    Attributes:
        steps: {number: the name of a fault or of an action}.
        succeeded: How often each action has succeeded.
        is_cut_short: Whether the run ended without a majority, and so skipped its last checks.
        event_log: What has happened so far, as lines for a person to read.

    Raises:
        ValueError: `only` has an unknown word.
    """

    def __init__(self, plan: Plan) -> None:
        random = Random(f"{plan.seed}/household")
        words = plan.only.split(",") if plan.only else []
        known = [*FEATURES, *FAULTS, *ACTIONS]
        if not all(word.isdigit() or word in known for word in words):
            raise ValueError("unknown feature or step; choose from: " + ",".join(known))

        # Draw the features even if `words` overrides them. Skipping this would change the steps.
        features = [name for name, share in FEATURES.items() if random.random() < share]
        if words:
            features = [name for name in FEATURES if name in words]
        implied = {name for feature in features for name in IMPLIED.get(feature, ())}
        features = [name for name in FEATURES if name in features or name in implied]
        self.steps = _choose_steps(random, plan.seconds, words)

        self.kinds = features
        self.succeeded = Counter(dict.fromkeys(ACTIONS, 0))
        self.is_cut_short = False
        listed = ", ".join(features) if features else "none"
        self.event_log = [f"{plan.nodes} voters; features: {listed}"]
        self._deployment = Deployment(
            plan.seed, plan.nodes, features, drift_ppm=plan.drift_ppm(), replay=plan.replay
        )
        self.world = self._deployment.world
        self._invariants = Invariants(self._deployment)

    def report(self) -> dict:
        return {
            "expired": [],
            "actions": self.succeeded,
            "is_cut_short": self.is_cut_short,
            "steps": self.steps,
            "event_log": self.event_log,
        }

    def _note(self, text: str) -> None:
        self.event_log.append(f"{self.world.now_ms / 1000:6.1f} s  {text}")

    def play(self) -> None:
        """Play the steps and the ending. Raises Violation."""
        world = self.world
        deployment = self._deployment
        with contextlib.ExitStack() as stack:
            # Discard what the firmware prints.
            stack.enter_context(contextlib.redirect_stdout(io.StringIO()))
            if "real_timers" not in deployment.features:
                for module, timers in SHORT_TIMERS.items():
                    stack.enter_context(patch.multiple(module, **timers))
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            operator = Operator(deployment, self._invariants, folder, self._note)

            demand(world, world.leader, "a first leader", limit_ms=30_000)
            world.propose(world.leader() or 1, update_command({SERIAL: 1, "goal": 0}, {}))
            if "time" in deployment.features:
                world.admin.set_time(round(operator.host.unix_s()))
            world.run(1000)
            leader = world.leader()
            if leader and Random(f"{world.seed}/serials").random() < _OLD_SHARE:
                world.nodes[leader].call(_age_serial_numbers)
            if "far_spare" in deployment.features:
                self._let_spare_stand_in()

            for number, name in self.steps.items():
                self._play_step(operator, number, name)
            ending = Ending(deployment, self._invariants, operator, self._note)
            self.is_cut_short = not ending.play()

    def _let_spare_stand_in(self) -> None:
        """Unplug a voter until the far spare has its vote, if the deployment has both to spare."""
        deployment = self._deployment
        nodes = deployment.nodes()
        near = [node for node in nodes if node.board.room == 0]
        spares = [node for node in nodes if node.board.room == ROOMS - 1]
        if len(near) < 2 or not spares or "real_timers" in deployment.features:
            return

        def has_spare_a_vote() -> bool:
            return spares[0].durable.identity in self._invariants.checks.configuration.voters

        self._note(f"node {near[0].id} is unplugged")
        near[0].kill()
        self.world.run_until_true(has_spare_a_vote, _STAND_IN_MS)
        self._note(f"node {near[0].id} returns")
        near[0].start()

    def _play_step(self, operator: Operator, number: int, name: str) -> None:
        # Each step has its own random stream, so that shrinking can leave out other steps.
        random = Random(f"{self.world.seed}/step {number}")
        operator.random = random
        if name in FAULTS:
            self._begin_fault(name, random)
            return

        action = getattr(operator, "do_" + name)
        has_succeeded = action()
        if has_succeeded:
            self.succeeded[name] += 1
        pause_s = random.choice((0, 0, 1, 4))
        self.world.run(1000 * pause_s)

    def _begin_fault(self, name: str, random: Random) -> None:
        """Schedule the fault `name`.

        Half of the time, return at once, so that the fault can overlap with the next step.
        Otherwise, run until the fault has ended.
        """
        seconds = random.uniform(1, 8)
        fault = getattr(self._deployment, "fault_" + name)

        def begin() -> None:
            description = fault(random, seconds)
            if description:
                self._note(f"for {seconds:.1f} s, {description}")

        if random.random() < 0.5:
            delay_s = random.uniform(0, 3)
            self._deployment.schedule_fault(begin, delay_s, seconds)
        else:
            self._deployment.schedule_fault(begin, 0, seconds)
            self._deployment.await_calm()
