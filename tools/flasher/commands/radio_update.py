"""`raftnow update --radio`: new firmware for one node after the other, and for the leader last.

All nodes are examined, and all images are built, before anything is sent. The command stops as soon
as the cluster is worse off than before it.
"""

import contextlib
from collections.abc import Iterator, Sequence
from functools import partial
from typing import NamedTuple

from raftnow.client.config.cluster_config import (
    COLLECTOR,
    OWN_BUILD,
    BoardEntry,
    ClusterConfig,
    editing,
)
from raftnow.client.connection.link import Link, LinkError
from raftnow.client.connection.tasks import complete
from raftnow.client.operations.members import MEMBERS_S, current_members, explain_silence
from raftnow.client.operations.naming import resolve_node
from raftnow.client.operations.slots import Content, Refused, RemoteSlots, Silent, Transfer
from raftnow.client.protocol import queries
from raftnow.client.protocol.requests import ReadRequest
from raftnow.client.status.firmware import FirmwareReport
from raftnow.client.status.home_assistant import GATEWAY_STATUS
from raftnow.client.text.advice import command_line
from raftnow.client.text.node_names import node_names
from raftnow.client.text.printing import printable
from raftnow.firmware import versions
from raftnow.firmware.home_assistant.gateway_appointer import ACTIVE
from raftnow.firmware.node.update_requests import SPARE_SECTOR
from raftnow.raft.wire.message import STALE, VOTER
from raftnow.tools import build
from raftnow.tools.admin import saved_time
from raftnow.tools.admin.firmware_trial import Trial
from raftnow.tools.app.budget import WARNING
from raftnow.tools.flasher import BoardError, installation
from raftnow.tools.flasher.commands.majority import LEADER_S, await_trials, make_way
from raftnow.tools.flasher.planner.facts import Options
from raftnow.tools.flasher.session import Session
from raftnow.tools.flasher.steps.prepare import Preparer
from raftnow.tools.image import ImageError, images, partitions

_BY_USB = "update it by USB"
_WAKING_MINUTES = 60
# A trial erases the spare sector. The old image, which may be 16 KB larger, must not reach it.
_SECTORS_MAX = SPARE_SECTOR - 4
_STEADY_S = 3  # A gateway that fails just after it has connected is never active for this long.


class _Unfit(Exception):
    """A node cannot be updated by radio now. The text follows its name, and has a remedy."""


class _Job(NamedTuple):
    """A node that is to run `content`."""

    slots: RemoteSlots
    content: Content


def update(session: Session, names: Sequence[str], options: Options) -> None:
    """Give the nodes with these `names` or ids, or else all members, the current firmware.

    Raises:
        UserError: A node is left with other firmware.
    """
    cluster = session.load(())
    with Link.to(cluster) as link:
        link.client.polls_in_background = False  # They would take a share of a slow link.
        _RadioUpdate(session, cluster, link, Preparer(session, options)).run(names)


def why_only_by_usb(report: FirmwareReport) -> str:
    """Return what keeps a node from taking this raftnow's firmware by radio, or ""."""
    if report.digest == OWN_BUILD or report.chip not in images.BY_NUMBER:
        return "runs a build of your own"
    if report.slots < 2:
        if report.flash_mb << 20 < partitions.TWO_SLOTS_FLASH_BYTES:
            return f"has {report.flash_mb} MB of flash"
        return "was flashed with one slot for firmware, and gets a second only if it is erased"
    if report.start_files != versions.START_FILES:
        return "needs another boot.py"
    if report.config != versions.CONFIG:
        return "needs another config file"
    if report.stored_formats != versions.STORED_FORMATS:
        return "stores its data in another format, so a failed trial could not be undone"
    return ""


class _RadioUpdate:
    """One run of the command."""

    def __init__(
        self, session: Session, cluster: ClusterConfig, link: Link, preparer: Preparer
    ) -> None:
        self._session = session
        self._cluster = cluster
        self._link = link
        self._preparer = preparer
        self._apps: set[bytes] = set()  # the files of the flashed apps that were read so far
        self._updated: dict[int, Trial] = {}
        self._had_gateway = False  # whether the gateway worked before this run
        self._has_gateway = False  # the leader's last word on that
        self._left_out: list[int] = []
        self._awaited: set[int] = set()  # the nodes that may sleep, if the user has named them

    def run(self, names: Sequence[str]) -> None:
        link = self._link
        nodes = self._chosen_nodes(names)
        if names:
            self._awaited = set(nodes).intersection(self._cluster.non_voters)
        waiting = self._examine_all(nodes)
        if not names:
            self._mention_collector()
        if waiting:
            self._session.saved_time = saved_time.take(link, self._cluster, self._session.say)
            self._had_gateway = bool(self._cluster.gateway) and self._check_gateway()
        # A node that may sleep comes first, while it is still awake.
        waiting.sort(key=lambda job: job.slots.node not in self._cluster.non_voters)
        with self._telling_how_to_undo():
            while waiting:
                leader = complete(link.wait_leader(LEADER_S))
                job = next((job for job in waiting if job.slots.node != leader), waiting[0])
                waiting.remove(job)
                with self._leaving_out_on_failure(job.slots.node):
                    self._update(job)
        if self._left_out:
            raise BoardError(f"not updated: {node_names(self._left_out, 0, link.client.names)}")

    @contextlib.contextmanager
    def _telling_how_to_undo(self) -> Iterator[None]:
        try:
            yield
        except (BoardError, LinkError) as error:
            if not self._updated:
                raise
            updated = node_names(self._updated, 0, self._link.client.names)
            raise BoardError(
                f"{error}. This run has updated {updated}: to undo that, run it with the earlier"
                " raftnow"
            ) from None

    def _await_waking(self, node: int) -> None:
        slots = RemoteSlots(self._link, node)
        if node in self._awaited and not slots.await_waking(1):
            self._say(node, f"waiting up to {_WAKING_MINUTES} minutes for it to wake")
            slots.await_waking(60 * _WAKING_MINUTES)

    def _say(self, node: int, text: str) -> None:
        self._session.reporter.info(self._link.client.label(node), text)

    def _say_of_cluster(self, text: str) -> None:
        self._session.reporter.info(self._cluster.name, text)

    @contextlib.contextmanager
    def _leaving_out_on_failure(self, node: int) -> Iterator[None]:
        """Go on with the other nodes if `node` is unfit, refuses, or falls silent."""
        try:
            yield
            return
        except _Unfit as unfit:
            why = str(unfit)
        except Refused as refusal:
            remedy = "another update is under way, so run this again in 2 minutes"
            why = f"refuses, because {refusal.reason}: {remedy if refusal.is_busy else _BY_USB}"
        except Silent:
            why = self._why_silent(node)
        self._say(node, why)
        self._left_out.append(node)

    # Before anything is sent

    def _chosen_nodes(self, names: Sequence[str]) -> list[int]:
        link = self._link
        if COLLECTOR in names and COLLECTOR not in self._cluster.names.values():
            raise BoardError(f"the collector cannot be updated by radio: {_BY_USB}")
        try:
            members = complete(current_members(link))
        except LinkError:
            if link.client.other_versions:
                raise BoardError(
                    "the nodes use another version of the radio protocol: update them by USB"
                ) from None
            raise
        try:
            nodes = {complete(resolve_node(link, name)) for name in names}
        except ValueError as error:
            raise BoardError(str(error)) from None
        if strangers := nodes - members.keys():
            raise BoardError(f"{link.client.label(min(strangers))} is not a member of the cluster")
        return sorted(nodes or members)

    def _mention_collector(self) -> None:
        for entry in self._cluster.boards:
            is_current = entry.firmware in (build.firmware_digest(), OWN_BUILD)
            if entry.role == COLLECTOR and not is_current:
                self._session.reporter.info(entry.label, f"is no node: {_BY_USB}")

    def _examine_all(self, nodes: Sequence[int]) -> list[_Job]:
        link = self._link
        jobs = []
        for node in nodes:
            self._await_waking(node)
            reading = complete(link.read(node, MEMBERS_S, STALE, queries.FIRMWARE))
            may_sleep = node in self._cluster.non_voters
            if reading.values and reading.values.is_on_trial and not may_sleep:
                # It is not confirmed, because nobody knows how its app ran before.
                await_trials(link, [node], self._say_of_cluster)
                reading = complete(link.read(node, MEMBERS_S, STALE, queries.FIRMWARE))
            with self._leaving_out_on_failure(node):
                if job := self._examine(node, self._report_in(reading)):
                    jobs.append(job)
        return jobs

    def _report_in(self, reading: ReadRequest[FirmwareReport | None]) -> FirmwareReport:
        if reading.values:
            return reading.values
        if reading.boot is None:
            raise _Unfit(self._why_silent(reading.node))
        refusal = complete(self._link.query(reading.node, queries.UPDATE, MEMBERS_S))
        if refusal:
            raise Refused(self._link.client.label(reading.node), refusal)
        raise _Unfit(f"has firmware from before the updates by radio: {_BY_USB}")

    def _why_silent(self, node: int) -> str:
        link = self._link
        if node in link.client.other_versions:
            return f"uses another version of the radio protocol: {_BY_USB}"
        advice = "check its power, or move closer to it, and run this again"
        if node in self._cluster.non_voters:
            command = command_line("update --radio", link.client.names.get(node) or node)
            advice = f"it may be asleep. To wait until it wakes, run {command}"
        return complete(explain_silence(link, node, advice)).removeprefix(
            link.client.label(node) + " "
        )

    def _examine(self, node: int, report: FirmwareReport) -> _Job | None:
        """Return the node's job, or None if it has this firmware."""
        entry = next((entry for entry in self._cluster.boards if entry.id == node), None)
        if entry is None:
            raise _Unfit(f"is not in {self._session.path}: use the newest copy of that file")
        if why := why_only_by_usb(report):
            if report.digest != build.firmware_digest() or self._preparer.chosen_file():
                raise _Unfit(f"{why}: {_BY_USB}")
            self._say(node, "has this raftnow's firmware")
            return None

        if report.is_on_trial:
            raise _Unfit("is still on an earlier trial: run this again in 2 minutes")
        slots = RemoteSlots(self._link, node)
        content = self._content_for(slots, report, entry)
        if slots.runs(content):
            self._record(node)
            self._say(node, "is up to date")
            return None
        if len(content.hashes) > _SECTORS_MAX:
            raise _Unfit(f"was flashed with an app that fills its slot: {_BY_USB}")
        if report.has_given_up(build.firmware_digest(), entry.firmware):
            self._say(
                node, f"{WARNING}it has had this firmware, which kept failing after its trial"
            )
        return _Job(slots, content)

    def _content_for(
        self, slots: RemoteSlots, report: FirmwareReport, entry: BoardEntry
    ) -> Content:
        """Build the node's new image, with the app that it was flashed with."""
        app = slots.flashed_app(self._apps)
        if app:
            self._apps.add(app)
        files = {installation.APP: app} if app else {}
        try:
            image = self._preparer.image(images.BY_NUMBER[report.chip], files, entry, self._cluster)
        except (BoardError, ImageError) as error:
            raise _Unfit(f"gets no image, because {error}") from None
        if report.machine.encode() not in image.data and not self._preparer.image_file(entry):
            raise _Unfit(
                f"has another MicroPython ({printable(report.machine)}): pass its image with"
                f" --image, or {_BY_USB}"
            )
        _, application = image.application
        return Content.of(application)

    # The update of one node

    def _update(self, job: _Job) -> None:
        slots, content = job
        node = slots.node
        self._await_waking(node)
        self._make_way(node)  # A leader's erases could cause elections.
        trial = Trial(slots, content)
        self._send(job)
        self._make_way(node)
        try:
            trial.begin()
            self._say(node, "on trial")
            trial.confirm_if_well(self._harm)
        except KeyboardInterrupt:
            self._say(node, "returns to its old firmware within 2 minutes")
            raise
        self._record(node)
        self._updated[node] = trial
        self._say(node, "confirmed")

    def _make_way(self, node: int) -> None:
        voters = [
            each for each, role in complete(current_members(self._link)).items() if role == VOTER
        ]
        make_way(
            self._link, node, voters, self._updated, self._say_of_cluster, self._stop_after_crash
        )

    def _stop_after_crash(self) -> None:
        for trial in self._updated.values():
            if crash := trial.later_crash():
                raise BoardError(f"{crash}, so the update stops. See {command_line('logs')}")

    def _harm(self) -> str:
        """Return how the cluster is now worse off than before this run, or ""."""
        if self._had_gateway and not self._check_gateway():
            return "the gateway to Home Assistant has stopped working"
        for node, trial in self._updated.items():
            if failure := trial.later_failure(may_sleep=node in self._cluster.non_voters):
                return failure
        return ""

    def _check_gateway(self) -> bool:
        """Return whether the gateway works. If the leader is silent, repeat its last answer."""
        with contextlib.suppress(LinkError):
            leader = complete(self._link.wait_leader(MEMBERS_S))
            if report := complete(self._link.query(leader, GATEWAY_STATUS, MEMBERS_S)):
                self._has_gateway = report.kind == ACTIVE and report.number >= _STEADY_S
        return self._has_gateway

    def _send(self, job: _Job) -> None:
        slots = job.slots

        def describe(transfer: Transfer) -> None:
            text = f"sending {len(transfer.sent)} of {len(job.content.hashes)} sectors"
            copies = f", and copying {len(transfer.copied)}" if transfer.copied else ""
            self._say(slots.node, text + copies)

        slots.on_progress = partial(self._session.reporter.progress, slots.label)
        try:
            running = slots.running_number()
            slots.fill(job.content, describe)
            if slots.running_number() != running:  # It has gone back, so the other slot is idle.
                slots.fill(job.content, describe)
        finally:
            slots.on_progress(1, 1)

    def _record(self, node: int) -> None:
        with editing(self._session.path) as cluster:
            for entry in cluster.boards:
                if entry.id == node:
                    entry.firmware = build.firmware_digest()
                    entry.image = self._preparer.chosen_file() or entry.image
