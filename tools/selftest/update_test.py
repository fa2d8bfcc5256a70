"""`raftnow selftest --update`: one follower tries a copy of its own firmware, twice.

The first trial is not confirmed, and must end by itself. The second is, and must outlast a restart.
"""

import contextlib
import os
from collections.abc import Iterator
from functools import partial
from pathlib import Path

from raftnow.client import files
from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.connection.link import Link, LinkError
from raftnow.client.connection.tasks import complete
from raftnow.client.errors import UserError
from raftnow.client.operations import admin
from raftnow.client.operations.members import MEMBERS_S, current_members
from raftnow.client.operations.slots import ERASED_HASH, Content, RemoteSlots
from raftnow.client.protocol import queries
from raftnow.client.status.firmware import FirmwareReport
from raftnow.client.text.advice import in_brief
from raftnow.firmware.node.update_requests import HASH_RUNNING, SECTOR
from raftnow.raft.wire.message import VOTER
from raftnow.tools.admin.firmware_trial import Trial
from raftnow.tools.flasher import BoardError, Reporter
from raftnow.tools.flasher.commands.majority import LEADER_S, make_way
from raftnow.tools.flasher.commands.radio_update import why_only_by_usb
from raftnow.tools.flasher.saved import Archive
from raftnow.tools.image import images, partitions
from raftnow.tools.selftest import report
from raftnow.tools.selftest.results import FAILED, PASSED, TOO_EARLY, Check, Metric, not_tested
from raftnow.tools.selftest.selftest import REPORT

_PLAN = (
    "The test takes about five minutes. In it, %s tries a copy of its own firmware, and restarts"
    " four times. Its app stops at each restart, and its pins may float: make sure that this is"
    " safe. The other nodes carry on, and your keys stay as they are."
)
_NAME = "selftest"
_SENT_SECTORS = 8
_RESTART_S = 60

_RECEIVES = "sectors arrive intact by radio"
_COPIES = "the idle slot holds a copy of the firmware"
_ROLLS_BACK = "unconfirmed firmware is rolled back"
_CONFIRMS = "confirmed firmware outlasts a restart"


def run(cluster: ClusterConfig, reporter: Reporter) -> tuple[report.Results, Path]:
    """Test one follower. Return the results, and the folder with the report.

    Raises:
        UserError: No node can be tested now, or the user declines.
    """
    assert cluster.path is not None
    with Link.to(cluster) as link:
        link.client.polls_in_background = False
        test = _Test(link, cluster, reporter)
        reporter.show(_PLAN % test.label)
        reporter.confirm("Begin?")
        results = test.run()
    archive = Archive(cluster.path)
    archive.create()
    folder = archive.new_path("selftest-")
    folder.mkdir(parents=True, exist_ok=True)
    files.write(folder / REPORT, report.markdown(results).encode())
    return results, folder


class _Test:
    """The test of the first follower that has two slots. Raises UserError if there is none."""

    def __init__(self, link: Link, cluster: ClusterConfig, reporter: Reporter) -> None:
        self._link = link
        self._say = partial(reporter.info, _NAME)
        members = complete(current_members(link))
        self._voters = [node for node, role in members.items() if role == VOTER]
        node, self._old = self._choose(sorted(members.keys() - set(cluster.non_voters)))
        self._slots = RemoteSlots(link, node)
        self._slots.on_progress = partial(reporter.progress, _NAME)
        self.label = self._slots.label

        chip = images.BY_NUMBER[self._old.chip].name
        self._results = report.Results(
            setup=[
                f"node {node} of {len(members)}: an {chip} with {self._old.flash_mb} MB of usable"
                f" flash, firmware {self._old.digest} in slot {self._old.slot}",
                f"rate {cluster.rate}, by {'USB' if link.transport.is_usb else 'a collector'}",
            ]
        )

    def _choose(self, nodes: list[int]) -> tuple[int, FirmwareReport]:
        leader = complete(self._link.wait_leader(LEADER_S))
        for node in nodes:
            firmware = complete(self._link.query(node, queries.FIRMWARE, MEMBERS_S))
            is_ready = firmware and not firmware.is_on_trial and not why_only_by_usb(firmware)
            if node != leader and firmware and is_ready:
                return node, firmware
        raise BoardError(
            "nothing was tested: no follower that stays awake answers and has two slots."
            " docs/how-to/update-by-radio.md says which boards have them"
        )

    def run(self) -> report.Results:
        results = self._results
        try:
            self._run_checks()
        except UserError as error:
            self._say(in_brief(str(error)))
        except KeyboardInterrupt as interrupt:
            results.interruption = interrupt
            results.cause = "it was interrupted"
            self._say("interrupted: if a trial has begun, it is rolled back within 2 minutes")
        remaining = (_RECEIVES, _COPIES, _ROLLS_BACK, _CONFIRMS)[len(results.checks) :]
        results.checks += [not_tested(guarantee, TOO_EARLY) for guarantee in remaining]
        return results

    def _run_checks(self) -> None:
        slots = self._slots
        with self._checking(_RECEIVES, f"sending {_SENT_SECTORS} sectors"):
            self._make_way()
            slots.fill(Content.of(os.urandom(_SENT_SECTORS * SECTOR)), lambda transfer: None)

        with self._checking(_COPIES, "copying the firmware"):
            sectors = range(partitions.APPLICATION.size // SECTOR)
            hashes = list(slots.hashes(HASH_RUNNING, sectors).values())
            while hashes[-1] == ERASED_HASH:
                hashes.pop()
            copy = Content(hashes)
            slots.fill(copy, lambda transfer: None)

        with self._checking(_ROLLS_BACK, "waiting for the end of a trial"):
            was_on_trial, firmware = self._begin_trial(copy).await_return()
            if not (was_on_trial and firmware and firmware.is_rolled_back):
                seen = "was not seen on trial" if not was_on_trial else "reports no rollback"
                raise BoardError(f"{slots.label} {seen}")

        with self._checking(_CONFIRMS, "confirming a trial, and restarting"):
            self._begin_trial(copy).confirm_if_well()
            self._make_way()
            complete(admin.restart(self._link, slots.node, _RESTART_S))
            firmware = complete(self._link.query(slots.node, queries.FIRMWARE, MEMBERS_S))
            if not firmware or firmware.slot == self._old.slot or firmware.is_on_trial:
                raise BoardError(f"{slots.label} does not report the confirmed slot")

    @contextlib.contextmanager
    def _checking(self, guarantee: str, step: str) -> Iterator[None]:
        """Record the check and the time of a `with` block, which fails by raising a UserError."""
        self._say(step)
        results = self._results
        began_s = self._link.monotonic_s()
        try:
            yield
        except _Unavailable as error:
            results.interruption = error
            results.cause = "the cluster could not do without the node"
            raise
        except UserError as error:
            if self._link.transport.silence_reason():
                results.interruption = error
                results.cause = "this computer could not reach the cluster"
            else:
                # The error's text may have the owner's names, and so is only evidence.
                what = "a node did not answer" if isinstance(error, LinkError) else "it went wrong"
                results.checks.append(Check(guarantee, FAILED, f"{what} while {step}", str(error)))
            raise
        results.checks.append(Check(guarantee, PASSED, f"node {self._slots.node}"))
        results.rows.append(Metric(step, f"{self._link.monotonic_s() - began_s:.1f} s"))

    def _begin_trial(self, copy: Content) -> Trial:
        self._make_way()
        trial = Trial(self._slots, copy)
        trial.begin()
        return trial

    def _make_way(self) -> None:
        try:
            make_way(self._link, self._slots.node, self._voters, (), self._say)
        except UserError as error:
            raise _Unavailable(str(error)) from None


class _Unavailable(BoardError):
    """Another node or the leader is missing, which says nothing about the update."""
