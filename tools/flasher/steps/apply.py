"""Step 5, Apply: the changes to the boards and to the cluster file.

Each change is idempotent, so a new run completes one that was interrupted at any point:

1. Write the image, unless the board has it.
2. Add the boards to the cluster file, and save that before any board gets its config.
3. Copy the board's files, restart it, and wait until it reports that it is up.
"""

import contextlib
import logging
import re
from collections.abc import Callable, Collection, Sequence
from dataclasses import replace

from raftnow.client.config.cluster_config import (
    COLLECTOR,
    NODE,
    OWN_BUILD,
    BoardEntry,
    ClusterConfig,
    editing,
)
from raftnow.client.connection.link import Link, LinkError
from raftnow.client.connection.tasks import complete
from raftnow.client.text.advice import command_line
from raftnow.client.tracebacks import safe_traceback
from raftnow.firmware.config.collector import STATION
from raftnow.tools import build
from raftnow.tools.admin.removal import remove_member
from raftnow.tools.flasher import BoardError, installation
from raftnow.tools.flasher.hardware import provision, wiping
from raftnow.tools.flasher.hardware.serial import START_S, NotRunning
from raftnow.tools.flasher.interfaces import Repl
from raftnow.tools.flasher.planner import membership
from raftnow.tools.flasher.planner.actions import Action, BoardPlan, Departure, Erasure, Loss, Plan
from raftnow.tools.flasher.planner.facts import PluggedBoard
from raftnow.tools.flasher.session import Session, WifiState
from raftnow.tools.flasher.steps import data_files, writer
from raftnow.tools.flasher.steps.prepare import Preparer
from raftnow.tools.image import ImageError

_log = logging.getLogger(__name__)

# A board prints one of these strings, depending on its role, once its firmware is running.
_UP = {NODE: "raftnow: node ", COLLECTOR: "raftnow: collector"}
# What collector/wifi.py prints in station mode. A network's name may contain anything.
_JOINED = re.compile(r"raftnow: in .*, as ([\d.]+)$")
_NOT_JOINED = re.compile(r"raftnow: not in the network .*: status (\d+)$")
_JOIN_S = 25


def for_each(
    session: Session, rows: Sequence[BoardPlan], change: Callable[[BoardPlan], PluggedBoard]
) -> list[PluggedBoard]:
    """Return `change(row)` for all `rows`. A board for which that fails gets a `problem`."""

    def attempt(row: BoardPlan) -> PluggedBoard:
        try:
            return change(row)
        except (BoardError, ImageError) as error:
            _log.warning("%s is not flashed: %s", row.board.port.name, safe_traceback(error))
            return replace(row.board, problem=str(error))

    return session.usb.map(attempt, rows)


def write_images(session: Session, plan: Plan, preparer: Preparer) -> list[PluggedBoard]:
    """Write the images of `plan`. Return all its boards, as they are afterwards."""

    def install(row: BoardPlan) -> PluggedBoard:
        if row.entry is None or row.image is None:
            return row.board
        file = preparer.image_file(row.entry)
        return writer.install(session, row, file, plan.cluster.fast_flash)

    data_files.save(session, [row for row in plan.rows if row.image])
    try:
        return for_each(session, plan.rows, install)
    except KeyboardInterrupt:
        session.reporter.show("interrupted: the boards may not start until you run this again")
        raise


def provision_boards(
    session: Session, plan: Plan, image_file: str, role: str | None
) -> list[PluggedBoard]:
    """Give the boards of `plan`, which are in the cluster file by now, their files and configs.

    `image_file` is the --image to record for them, or "". `role` is the --role.
    """
    rows = plan.active_rows
    booted = [row.board.mac for row in rows]
    joins = role == COLLECTOR and plan.cluster.collector_wifi_mode == STATION
    with session.deferring_ctrl_c():
        return for_each(
            session, rows, lambda row: _provision(session, row, booted, image_file, joins)
        )


def _provision(
    session: Session, row: BoardPlan, booted: Collection[str], image_file: str, joins: bool
) -> PluggedBoard:
    board, port = row.board, row.board.port
    if row.is_up_to_date and board.identity and port not in session.written:
        _record(session, row, board.identity, image_file)
        session.reporter.info(port.name, "is up to date (0 files sent)")
        return board

    with writer.restoring_official_on_crash(session, port), session.repl(port) as repl:
        identity = provision.identify(repl)
        port.check_board(identity.mac)
        config = provision.config_of(repl)
        if config != (board.config.values if board.config else {}):
            raise BoardError(f"the board at {port.name} has changed meanwhile: run this again")

        if Loss.START_FILES in row.losses or Loss.SOURCE in row.losses:
            writer.save_files(session, board, board.own_scripts)
        wiping.end_way_back(repl)
        if row.erasure == Erasure.STATE:
            writer.forget(session, board, repl)
        if row.action == Action.FLASH:
            has_joined = identity.has_joined and row.erasure == Erasure.NONE
            # The initial nodes and `was_erased` must be in the file before any board acts on them.
            with editing(session.path) as cluster:
                _find_entry(cluster, board)
                membership.bootstrap(cluster, booted)
                config = membership.enroll(cluster, board, has_joined)

        count = provision.provision(repl, installation.start_files() | row.app, config)
        if Loss.SOURCE in row.losses:
            repl.delete(installation.APP_SOURCE)

        # Only now is the entry saved as ready, because only now does the board have its files.
        _record(session, row, identity, image_file)

        _log.info("%s has its files, as %s %d", port.name, config["role"], config.get("id", 0))
        port.console.expect_raftnow()
        repl.restart()
        line = _wait_until_up(repl, config["role"], may_sleep=not config.get("vote", True))
        session.reporter.info(port.name, f"{line} ({count} files sent)")
        if joins and not port.is_virtual:
            session.reporter.info(port.name, f"waiting up to {_JOIN_S} s for it to join the router")
            session.collector_wifi = _wait_for_router(repl)
    return board


def _wait_for_router(repl: Repl) -> WifiState | None:
    """Read on until the collector has joined. Opening its port again would reset some boards."""
    state = None
    with contextlib.suppress(BoardError):  # It is flashed, even if it is unplugged now.
        for line in repl.lines(_JOIN_S - 1):  # The last read may take a second.
            if joined := _JOINED.search(line):
                return WifiState(joined[1])
            if not_joined := _NOT_JOINED.search(line):
                state = WifiState("", int(not_joined[1]))
    return state


def _wait_until_up(repl: Repl, role: str, may_sleep: bool) -> str:
    """Return a line on the board's start. On native USB, a node can sleep before it prints."""
    try:
        return repl.wait_for(_UP[role], START_S)
    except NotRunning as error:
        if error.output.strip() or not may_sleep:
            raise
    return "its start was not checked, because it prints nothing and may be asleep"


def _record(
    session: Session, row: BoardPlan, identity: installation.BoardIdentity, image_file: str
) -> None:
    """Save in the cluster file what the board of `row` has now."""
    with editing(session.path) as cluster:
        entry = _find_entry(cluster, row.board)
        entry.is_ready |= row.action == Action.FLASH
        entry.model = identity.model
        entry.firmware = OWN_BUILD if identity.is_own_build else build.firmware_digest()
        entry.frozen = identity.frozen
        entry.image = image_file or entry.image
        entry.usb = row.board.port.identity


def _find_entry(cluster: ClusterConfig, board: PluggedBoard) -> BoardEntry:
    """Find `board` in the cluster file. Raises BoardError if another run has removed it."""
    cluster.learn_address(board.mac)
    entry = cluster.entry_of(board.mac)
    if entry is None:
        raise BoardError(f"{cluster.path} has changed meanwhile: run this again")
    return entry


def remove_before(departure: Departure, cluster: ClusterConfig) -> None:
    """Remove a node that `must_leave_first`, while it still runs. Raises BoardError."""
    try:
        with Link.to(cluster) as link:
            complete(remove_member(link, departure.node, may_rejoin=True))
    except LinkError as error:
        text = f"{departure.label} can leave only while the other voter is on: {error}"
        raise BoardError(text) from None


def remove_after(session: Session, departure: Departure) -> None:
    """Remove a node whose board has become the collector, and tell the user the result."""
    try:
        with Link.to(session.load(())) as link:
            complete(remove_member(link, departure.node))
    except LinkError:
        command = command_line("cluster remove", departure.node)
        session.say(f"once you reach the cluster, run {command}")
    else:
        session.say(f"node {departure.node} has left the cluster")
