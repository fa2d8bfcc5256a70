"""Updates by radio, and how the operator gets over a faulty release that has passed its trial."""

import re
from collections.abc import Callable
from functools import partial
from pathlib import Path

from raftnow.firmware.node.metadata import SETTINGS
from raftnow.firmware.node.update_requests import ON_TRIAL
from raftnow.firmware.services import update
from raftnow.firmware.store.kvstore import set_command
from raftnow.tools.flasher.commands import radio_update
from raftnow.tools.flasher.planner.facts import Options
from raftnow.tools.flasher.reporter import ConsoleReporter
from raftnow.tools.flasher.session import Session
from raftnow.tools.sim.workloads.liveness import demand
from tests.rigs.fuzz.deployment import firmware
from tests.rigs.fuzz.deployment.deployment import Deployment, DeploymentNode
from tests.rigs.fuzz.deployment.host import Host

_TRIES = 8  # Crashes of the nodes that still have the faulty release can end a run of the command.
_RETURN_MS = 10_000  # Nine crashes at boot take less than this.


class Releases:
    """The releases that `host` sends to `deployment`, whose cluster file is `file`.

    Args:
        command: `command(text, function)` runs a command, and returns whether it has succeeded.
        note: Adds a line to the event log.
    """

    def __init__(
        self,
        deployment: Deployment,
        host: Host,
        file: str,
        command: Callable[[str, Callable[[], object]], bool],
        note: Callable[[str], object],
    ) -> None:
        self._deployment = deployment
        self._world = deployment.world
        self._host = host
        self._file = file
        self._command = command
        self._note = note
        self._number = 0

    def new(self, fault: str = firmware.GOOD) -> bytes:
        self._number += 1
        return firmware.release(self._number, fault)

    def send(self, image: bytes) -> bool:
        """Run `update --radio`, check its report, and return whether all nodes have `image`."""
        world = self._world

        def send() -> None:
            with Session(Path(self._file), ConsoleReporter(), self._host.usb) as session:
                radio_update.update(session, (), Options())

        self._host.usb.for_radio = image
        nodes = self._deployment.nodes(with_battery=True)
        confirmations = {node.id: node.board.slots.confirmations for node in nodes}
        is_complete = self._command(f"update --radio ({firmware.Partition(image).fault})", send)
        self._host.usb.for_radio = b""
        printed = self._host.printed
        self._deployment.await_calm()

        slots = {node.id: node.board.slots for node in self._deployment.nodes() if node.alive}

        def have_trials_ended() -> bool:
            return all(each.state != ON_TRIAL for each in slots.values())

        demand(world, have_trials_ended, "the end of all trials", update.TRIAL_MS + 10_000)
        updated = {node for node, each in slots.items() if each.running.image == image}
        reached = updated | {
            node
            for node, each in slots.items()
            if each.has_gone_back and each.confirmations > confirmations[node]
        }
        confirmed = set(map(int, re.findall(r"node (\d+): confirmed", printed))) & slots.keys()
        members = {node for node, _, role, _ in world.checks.configuration.members if role}
        if not confirmed <= reached or (is_complete and slots.keys() & members - reached):
            facts = f"only nodes {sorted(updated)} are updated, after: {printed}"
            raise world.violation("true report", facts)
        return updated == slots.keys()

    def affected_nodes(self) -> list[DeploymentNode]:
        """Return the nodes that run a faulty release, or have gone back from one."""
        return [
            node
            for node in self._deployment.nodes(with_battery=True)
            if node.board.slots.running.fault != firmware.GOOD or node.board.slots.has_gone_back
        ]

    def provoke(self, victim: DeploymentNode, wait_ms: int) -> None:
        """Use the cluster for a while, as would set off a hidden fault of `victim`."""
        world = self._world
        if victim.alive and victim.board.slots.running.fault == firmware.AT_WRITE:
            self._note("a key is written")
            world.propose(victim.id, set_command(firmware.FUSE, self._number))
        elif victim.board.slots.running.fault == firmware.AS_LEADER and world.leader():
            self._note(f"node {victim.id} is asked to lead")
            world.admin.transfer(victim.id)
        world.run(wait_ms)

    def mend(self) -> None:
        """Send a good release until each affected node has it.

        Only a node whose way back that release has erased may need a cable.
        """
        image = self.new()
        for _ in range(_TRIES):
            self.send(image)
            self._world.run(_RETURN_MS)
            for node in filter(_needs_cable, self.affected_nodes()):
                self._note(f"node {node.id} is updated by USB")
                node.kill()
                node.board.slots.flash(image)
                node.start()
            if not self.affected_nodes():
                return
        stuck = [node.id for node in self.affected_nodes()]
        raise self._world.violation("way back", f"nodes {stuck} do not take the mended release")

    def demand_settings(self, limit_ms: int) -> None:
        """Demand that each node that has gone back runs the cluster's settings, with no push."""

        def has_settings(node: DeploymentNode) -> bool:
            return node.config.pushed == self._world.checks.metadata[SETTINGS]

        for node in self._deployment.nodes():
            if node.board.slots.has_gone_back:
                what = f"the pushed settings on node {node.id}, which has gone back"
                demand(self._world, partial(has_settings, node), what, limit_ms)


def _needs_cable(node: DeploymentNode) -> bool:
    """Return True if `node` sleeps through updates, or fails with no way back."""
    slots = node.board.slots
    cannot_be_updated = slots.running.fault in firmware.IN_LATER_REQUEST.values()
    is_lost = node.is_in_safe_mode or cannot_be_updated
    return node.board.is_on_battery or (is_lost and not slots.has_way_back)
