"""An error-prone operator, who runs the real commands in any order, with any boards plugged in.

There are two cluster files, and an earlier copy of either. The operator agrees to most questions
without thinking, or to all, sometimes pulls a cable, and sometimes has no Internet. provisioning.py
lists what must hold all the same.
"""

import contextlib
import io
import math
import re
import tempfile
from collections import Counter
from collections.abc import Callable, Collection
from functools import partial
from pathlib import Path
from random import Random
from types import SimpleNamespace
from typing import Any
from unittest.mock import patch

from raftnow.firmware.flash import nvs
from raftnow.host_ui.client.config.cluster_config import NODE, ClusterConfig
from raftnow.host_ui.client.operations.members import current_members
from raftnow.tools.board_sim.app_node import BOOT_MS
from raftnow.tools.cli import apps, cluster, config, store, usb
from raftnow.tools.cli.common import connect
from raftnow.tools.cluster.saved_time import NOT_KEPT
from raftnow.tools.selftest import takeover
from raftnow.tools.sim.workloads.liveness import demand
from tests.rigs.fuzz.deployment import provisioning
from tests.rigs.fuzz.deployment.deployment import Board
from tests.rigs.fuzz.deployment.provisioning import (
    BoardPool,
    ProvisioningHost,
    cluster_in,
    cluster_of,
    config_of,
)
from tests.rigs.fuzz.deployment.rebuilds import WatchedRebuild
from tests.rigs.fuzz.deployment.run import SHORT_TIMERS
from tests.rigs.fuzz.runs import Plan

# How often the operator chooses each action.
_WEIGHTS = {
    "flash": 4,
    "lend": 2,
    "update": 1,
    "lose_majority": 2,
    "renew_secret": 1,
    "theft": 1,
    "enlarge_store": 1,
    "lose_all": 1,
    "set_channel": 1,
    "destroy": 2,
    "adopt": 1,
    "begin_test": 1,
    "end_test": 1,
    "copy_file": 3,
    "edit_settings": 2,
    "push_settings": 1,
    "push_app": 1,
    "switch_off": 1,
}
_STEP_S = 3  # The number of steps in a run is its `seconds` divided by this.
_YES_SHARE = 0.85
_ALWAYS_YES_SHARE = 0.4  # In this share of the runs, the operator says yes to everything.
_OFFLINE_SHARE = 0.08
_CHANNELS = 1, 6, 11
_PULLED_SHARE = 0.2  # A cable is pulled in this share of the commands.
_CABLE_CHECKS = 8  # Other commands make about this many checks of the cable for each board.
_REBUILD_PULLED_SHARE = 0.4
_REBUILD_CHECKS = 20  # A rebuild makes at most about this many checks of the cable for each board.
_SETTLE_MS = BOOT_MS + 800  # After a command, the boards get this long to boot and elect.
_PUSH_APP = "app push"
_APP = "async def main(cluster):\n    return {}\n"
# Words of the questions, and of the lines before them.
_ADOPTS = "Adopt it?"
_DESTROYS = "Delete cluster"
_REBUILDS = "Rebuild cluster"
_LOSES_STORE = "its copy of the store"
_IS_LEFT_OVER = "left over from a rebuild"
_IS_STRANGER = f"of another cluster|{_IS_LEFT_OVER}"
_UNCHANGED = "nothing was changed"
# {words in a board's row of the table: the aspects of that board that a yes lets change}
_PERMITS = {
    "erase": {provisioning.IDENTITY, provisioning.SETTINGS},
    _LOSES_STORE: {provisioning.JOURNAL},
    "its apps": {provisioning.FLASHED_APP, provisioning.PUSHED_APP},
    "its files": {provisioning.FILES},
}


def _content_of(file: Path) -> bytes:
    return file.read_bytes() if file.exists() else b""


def _may_succeed(board: Board, file: ClusterConfig) -> bool:
    """Return True if `board` may serve a cluster that was rebuilt from that of `file`."""
    is_awaited = any(entry.chip == board.mac and not entry.is_ready for entry in file.boards)
    has_its_name = config_of(board).get("cluster") == file.name
    return has_its_name and cluster_of(board) != cluster_in(file) and not is_awaited


class ErrorProneOperator:
    """The operator of `pool`, whose files are in `folder`. It calls `note(text)` for each command.

    Each `do_` method is an action, and returns whether it has succeeded.

    Attributes:
        random: The source of the present action's choices.
    """

    def __init__(self, pool: BoardPool, folder: Path, note: Callable[[str], object]) -> None:
        self.random = Random(0)
        self.host = ProvisioningHost(pool)
        self._pool = pool
        self._world = pool.world
        self._note = note
        self._main = folder / "house.toml"
        self._lab = folder / "lab.toml"
        self._copy = folder / "old.toml"
        self._app = folder / "app.py"
        self._accepted: list[str] = []
        self._may_adopt = True
        self._always_agrees = Random(f"{pool.world.seed}/yes").random() < _ALWAYS_YES_SHARE
        self.host.answer = self._answer
        self._saved = folder / "saved"
        pool.first_file.save(self._main)
        # Every version of a cluster file so far.
        self._versions = [self._main.read_bytes()]
        self._copy.write_bytes(self._versions[0])

    # Choices

    def _some_file(self) -> Path:
        """Choose a cluster file, which need not exist."""
        existing = [path for path in (self._main, self._lab, self._copy) if path.exists()]
        return self.random.choice([self._main, *existing])

    def _some_boards(self, file: Path) -> list[Board]:
        """Choose the boards to plug in: often those that `file` lists, and otherwise any."""
        boards = self._pool.boards
        listed = {entry.chip for entry in ClusterConfig.load(file).boards} if file.exists() else ()
        if listed and self.random.random() < 0.5:
            return [board for board in boards if board.mac in listed] or boards
        return self.random.sample(boards, self.random.randint(1, len(boards)))

    def _new_app(self) -> Path:
        self._app.write_text(_APP.format(self.random.randrange(1000)))
        return self._app

    def _answer(self, question: str) -> bool:
        is_unwanted = _ADOPTS in question and not self._may_adopt
        is_yes = (self._always_agrees or self.random.random() < _YES_SHARE) and not is_unwanted
        self._note(f"  {'yes' if is_yes else 'no'} to: " + question.replace("\n", "\n" + 14 * " "))
        if is_yes:
            self._accepted.append(question)
        return is_yes

    def _has_agreed(self, phrase: str) -> bool:
        """Return True if the operator has accepted a question with `phrase` in or before it."""
        return any(phrase in text for text in self._accepted)

    # Commands, and their checks

    def _run(
        self,
        words: str,
        command: Callable[..., object],
        file: Path,
        plugged: list[Board] | None = None,
        announced: Collection[str] = (),
    ) -> bool:
        """Run `command`, check that it does nothing "unannounced", and return whether it succeeds.

        Args:
            words: The command line, for the event log.
            command: Takes the option `cluster` and, if boards are `plugged` in, those for USB.
            announced: The aspects of those boards that the command is meant to change.
        """
        pool = self._pool
        boards = self.host.usb
        options: dict = {"cluster": str(file)}
        if plugged:
            options["port"] = [board.mac for board in plugged]
            options["context"] = SimpleNamespace(obj=boards)
            self._switch_on(plugged)
            if not boards.cable_lasts and self.random.random() < _PULLED_SHARE:
                boards.cable_lasts = self.random.randint(1, _CABLE_CHECKS * len(plugged))
            boards.is_online = self.random.random() >= _OFFLINE_SHARE
        listed = ClusterConfig.load(file) if file.exists() else None
        content = _content_of(file)
        name = cluster_in(listed) if listed else ""
        clusters = {board: cluster_of(board) for board in pool.boards}
        successors = [board for board in pool.boards if listed and _may_succeed(board, listed)]
        agreed_before = {each: pool.agreed_state(each) for each in sorted({*clusters.values()})}
        knew_the_time = pool.knowing_the_time(name)
        for board in pool.boards:
            if boards.application_on(board):
                board.files.put(provisioning.SAVED, b"")

        self._note(f"raftnow {words} --cluster {file.name} {' '.join(options.get('port', ()))}")
        self._accepted = []
        self.host.changed.clear()
        error = self.host.run(partial(command, **options))
        boards.cable_lasts = 0
        if error:
            self._note("  fails: " + error)
        self._world.run(_SETTLE_MS)

        pool.check_saved(self._saved)
        if _UNCHANGED in error and _content_of(file) != content:
            self._fail(f"changes {file.name}")
        if (content := _content_of(file)) and content not in self._versions:
            self._versions.append(content)
        for board, old_cluster in clusters.items():
            permitted = self._permitted(board, old_cluster, name) | set(announced)
            if _UNCHANGED in error or board in successors:
                permitted = set()
            if changed := self.host.changed[board.mac] - permitted:
                self._fail(f"changes the {' and '.join(sorted(changed))} of board {board.mac}")
        if self._has_agreed(_LOSES_STORE):
            pool.excuse_lost_copies()

        for each, before in agreed_before.items():
            self._check_agreed_state(each, before, may_change_app=words == _PUSH_APP)
        has_stayed = any(cluster_of(node.board) == name for node in knew_the_time)
        has_ended = self._has_agreed(_DESTROYS) or self._has_agreed(_REBUILDS)
        if has_stayed and not (pool.knowing_the_time(name) or has_ended):
            if NOT_KEPT not in self.host.printed + error:
                self._fail(f"makes {name} forget the time of day")
        return not error

    def _permitted(self, board: Board, old_cluster: str, files_cluster: str) -> set[str]:
        """Return the aspects of `board` that the operator's answers let the command change."""
        lines = "\n".join(self._accepted).splitlines()
        row = " ".join(line for line in lines if line.startswith(board.mac + "  "))
        permitted = {each for words in _PERMITS if words in row for each in _PERMITS[words]}
        if not old_cluster:
            return permitted | (provisioning.EVERYTHING - {provisioning.FILES})
        if old_cluster != files_cluster:
            is_named = re.search(
                _IS_LEFT_OVER if self._has_agreed(_DESTROYS) else _IS_STRANGER, row
            )
            return permitted if is_named else set()
        return permitted

    def _check_agreed_state(
        self, name: str, before: tuple[set[int], int] | None, may_change_app: bool
    ) -> None:
        """Check that the cluster `name` has kept its members and its app. Nodes may have joined."""
        after = self._pool.agreed_state(name)
        if before is None or after is None:
            return
        (members_before, app_before), (members, app) = before, after
        if not members >= members_before:
            self._fail(f"removes the nodes {sorted(members_before - members)} from {name}")
        if app != app_before and not may_change_app:
            self._fail(f"changes the app of {name}")

    def _fail(self, what: str) -> None:
        raise self._world.violation("unannounced", "the last command " + what)

    def _switch_on(self, boards: list[Board]) -> None:
        off = [board for board in boards if board.node and board.node.is_halted]
        for board in off:
            if board.node and config_of(board).get("role") == NODE:
                board.node.is_halted = False
                board.node.start()
        if off:
            self._world.run(_SETTLE_MS)

    # Actions

    def _flash(self, file: Path, plugged: list[Board]) -> bool:
        app = self._new_app() if self.random.random() < 0.2 else None
        announced = (
            [provisioning.SETTINGS, provisioning.FLASHED_APP] if app else [provisioning.SETTINGS]
        )
        words = "flash --app" if app else "flash"
        return self._run(words, partial(usb.flash, app=app), file, plugged, announced)

    def do_flash(self) -> bool:
        file = self._some_file()
        return self._flash(file, self._some_boards(file))

    def do_lend(self) -> bool:
        """Use a board for an experiment, and often flash it back at once."""
        board = self.random.choice(self._pool.boards)
        self._may_adopt = False
        is_lent = self._flash(self._lab, [board])
        self._may_adopt = True
        self._pool.write_and_check()
        return self._flash(self._main, [board]) if self.random.random() < 0.5 else is_lent

    def do_adopt(self) -> bool:
        """Lose a cluster file, and flash some boards. Return True if that adopts their cluster."""
        file = self._some_file()
        plugged = self._some_boards(file)
        file.unlink(missing_ok=True)
        return self._flash(file, plugged) and self._has_agreed(_ADOPTS)

    def _run_by_usb(self, words: str, command: Callable[..., object]) -> bool:
        file = self._some_file()
        return self._run(words, command, file, self._some_boards(file))

    def do_update(self) -> bool:
        return self._run_by_usb("update", usb.update)

    def _rebuild(self, file: Path, plugged: list[Board], **options: Any) -> bool:
        """Run `cluster rebuild`, often until it is finished. Then often add the other boards."""
        is_rebuilt = self._rebuild_once(file, plugged, **options)
        while ClusterConfig.load(file).restore_from and self.random.random() < 0.7:
            # The operator may come back with other boards.
            plugged = self.random.choice((plugged, plugged, self._some_boards(file)))
            is_rebuilt = self._rebuild_once(file, plugged)

        listed = {entry.chip for entry in ClusterConfig.load(file).boards if not entry.is_ready}
        others = [board for board in self._pool.boards if board.mac in listed]
        if others and self.random.random() < 0.5:
            self._pool.write_and_check()
            self._flash(file, others)
        return is_rebuilt

    def _rebuild_once(self, file: Path, plugged: list[Board], **options: Any) -> bool:
        options["app"] = self._new_app() if self.random.random() < 0.5 else None
        self._switch_on(plugged)
        if self.random.random() < _REBUILD_PULLED_SHARE:
            self.host.usb.cable_lasts = self.random.randint(1, _REBUILD_CHECKS * len(plugged))
        given = [name for name, value in options.items() if value]
        words = " --".join(["cluster rebuild", *given]).replace("_", "-")

        watched = WatchedRebuild(
            self._pool, file, plugged, "ignore_others" in given, options.get("backup")
        )
        with patch.object(self.host.usb, "before_erase", watched.check_backup):
            is_rebuilt = self._run(words, partial(cluster.rebuild, **options), file, plugged)
        watched.check_result(is_rebuilt, warns_of_the_time=NOT_KEPT in self.host.printed)
        return is_rebuilt

    def _running_boards(self) -> tuple[Path, list[Board]]:
        """Choose a cluster file, and return it with the boards of its running nodes."""
        file = self._some_file()
        name = cluster_in(ClusterConfig.load(file)) if file.exists() else ""
        return file, [node.board for node in self._pool.running(name)]

    def do_lose_majority(self) -> bool:
        """Switch off all nodes but one, and rebuild through its cable, at times with new boards."""
        file, boards = self._running_boards()
        if not boards:
            return False
        survivor = self.random.choice(boards)
        self._switch_off([board for board in boards if board is not survivor])
        blank = [board for board in self._pool.boards if not config_of(board)]
        return self._rebuild(file, [survivor, *self.random.choice(([], blank))])

    def do_lose_all(self) -> bool:
        """Take a backup, switch off all nodes, and rebuild from the backup with other boards."""
        file, boards = self._running_boards()
        backup = file.with_name("backup.json")
        backup.unlink(missing_ok=True)
        others = [board for board in self._pool.boards if board not in boards]
        if not (
            boards and others and self._run("backup", partial(store.backup, str(backup)), file)
        ):
            return False
        self._switch_off(boards)
        return self._rebuild(file, others, backup=backup)

    def do_set_channel(self) -> bool:
        channel = self.random.choice(_CHANNELS)
        command = partial(cluster.set_channel, channel)
        return self._run(f"cluster set-channel {channel}", command, self._some_file())

    def do_theft(self) -> bool:
        """Rebuild without one board, which goes on running in range."""
        file, boards = self._running_boards()
        if len(boards) < 2:
            return False
        stolen = self.random.choice(boards)
        plugged = [board for board in self._some_boards(file) if board is not stolen]
        ignore_others = self.random.random() < 0.5
        return bool(plugged) and self._rebuild(file, plugged, ignore_others=ignore_others)

    def do_renew_secret(self) -> bool:
        file = self._some_file()
        return file.exists() and self._rebuild(file, self._some_boards(file))

    def do_enlarge_store(self) -> bool:
        file = self._some_file()
        if not file.exists():
            return False
        bytes_max = ClusterConfig.load(file).bytes_max + 200
        if not self._rebuild(file, self._some_boards(file), bytes_max=bytes_max):
            return False
        for node in self._pool.running(cluster_in(ClusterConfig.load(file))):
            if node.running.state_machine.bytes_max != bytes_max:
                raise self._world.violation("rebuild", f"board {node.board.mac} has a small store")
        return True

    def do_destroy(self) -> bool:
        """Destroy a cluster, or a part of it. Check "destroyed board"."""
        file = self._some_file()
        if not file.exists():
            return False
        plugged = self._some_boards(file)
        name = cluster_in(ClusterConfig.load(file))
        members = [board for board in plugged if cluster_of(board) == name]
        lines = file.read_bytes().splitlines(keepends=True)
        content = b"".join(line for line in lines if not line.startswith(b"restore_from"))

        is_destroyed = self._run("cluster destroy", cluster.destroy, file, plugged)
        if is_destroyed and file.exists():
            raise self._world.violation("destroyed board", f"{file.name} still exists")
        if not file.exists():
            if content not in map(Path.read_bytes, self._saved.glob("destroy/*/*")):
                raise self._world.violation("saved store", f"{file.name} is not saved")
            for board in members:
                if leftovers := provisioning.leftovers_on(board):
                    facts = f"board {board.mac} still has {leftovers}"
                    raise self._world.violation("destroyed board", facts)
        return is_destroyed

    def do_begin_test(self) -> bool:
        """Begin a self-test, and close the terminal."""

        def begin(cluster: str) -> None:
            with connect(cluster) as link:
                members, awake = takeover.participants(link, ClusterConfig.load(cluster))
                takeover.begin(link, {node: members[node] for node in awake})

        return self._run("selftest", begin, self._some_file())

    def do_end_test(self) -> bool:
        """End a self-test, often one that has just begun. Every member must have its app back."""

        def end(cluster: str) -> None:
            with connect(cluster) as link:
                takeover.end(link, current_members(link), must_restart=True)

        if self.random.random() < 0.5:
            self.do_begin_test()
        file = self._some_file()
        if not self._run("selftest --end", end, file):
            return False
        listed = ClusterConfig.load(file)
        for node in self._pool.running(cluster_in(listed)):
            if node.running.replica.is_current() and node.identity.numbers.get(nvs.TEST_APP):
                self._fail(f"leaves board {node.board.mac} in the test")
        return True

    def do_copy_file(self) -> bool:
        """Let the old copy be any version of a cluster file so far, and often flash with it."""
        number = self.random.randrange(len(self._versions))
        self._note(f"{self._copy.name} is version {number + 1} of {len(self._versions)}")
        self._copy.write_bytes(self._versions[number])
        if self.random.random() < 0.4:
            self._flash(self._copy, self._some_boards(self._copy))
        return True

    def _edit_settings(self, file: Path) -> bool:
        if file.exists():
            edited = ClusterConfig.load(file)
            edited.settings["ephemeral_s"] = self.random.randrange(4, 1000)
            edited.save(file)
            self._note(f"{file.name} is edited")
        return file.exists()

    def do_edit_settings(self) -> bool:
        return self._edit_settings(self._some_file())

    def do_push_settings(self) -> bool:
        file = self._some_file()
        return self._edit_settings(file) and self._run("config push", config.push, file)

    def do_push_app(self) -> bool:
        return self._run(_PUSH_APP, partial(apps.push, self._new_app()), self._some_file())

    def _switch_off(self, boards: list[Board]) -> None:
        for board in boards:
            if board.node:
                self._note(f"board {board.mac} is switched off")
                board.node.stop()
        self._world.run(_SETTLE_MS)

    def do_switch_off(self) -> bool:
        """Switch off a board, until it is next plugged in."""
        self._switch_off([self.random.choice(self._pool.boards)])
        return True


class ProvisioningRun:
    """The Run of the profile "provisioning".

    In its `plan`, `nodes` is the size of the first cluster, and `seconds` determines the number of
    steps. `only` has the actions from which the steps are drawn, or the numbers of steps to keep.

    Raises:
        ValueError: `only` has an unknown word.
    """

    def __init__(self, plan: Plan) -> None:
        words = plan.only.split(",") if plan.only else []
        if not all(word.isdigit() or word in _WEIGHTS for word in words):
            raise ValueError("unknown step; choose from: " + ",".join(_WEIGHTS))
        names = [name for name in _WEIGHTS if name in words] or list(_WEIGHTS)
        weights = [_WEIGHTS[name] for name in names]
        count = math.ceil(plan.seconds / _STEP_S)
        drawn = Random(f"{plan.seed}/workshop").choices(names, weights, k=count)
        kept = [int(word) for word in words if word.isdigit()] or range(1, count + 1)
        self._steps = {number: name for number, name in enumerate(drawn, 1) if number in kept}

        random = Random(f"{plan.seed}/features")
        self.kinds = [
            name for name, share in provisioning.FEATURES.items() if random.random() < share
        ]
        self._succeeded = Counter(dict.fromkeys(names, 0))
        self._event_log = [f"{plan.nodes} voters; features: {', '.join(self.kinds) or 'none'}"]
        self._pool = BoardPool(plan.seed, plan.nodes, self.kinds, replay=plan.replay)
        self.world = self._pool.world

    def report(self) -> dict:
        return {
            "expired": [],
            "actions": self._succeeded,
            "steps": self._steps,
            "event_log": self._event_log,
        }

    def _note(self, text: str) -> None:
        self._event_log.append(f"{self.world.now_ms / 1000:6.1f} s  {text}")

    def play(self) -> None:
        """Play the steps. Raises Violation."""
        world = self.world
        with contextlib.ExitStack() as stack:
            # Discard what the firmware prints.
            stack.enter_context(contextlib.redirect_stdout(io.StringIO()))
            for module, timers in SHORT_TIMERS.items():
                stack.enter_context(patch.multiple(module, **timers))
            folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
            operator = ErrorProneOperator(self._pool, folder, self._note)

            demand(world, world.leader, "a first leader", limit_ms=30_000)
            world.admin.set_time(round(operator.host.unix_s()))
            self._pool.write_and_check()
            for number, name in self._steps.items():
                # Each step has its own random stream, so that other steps can be left out.
                operator.random = Random(f"{world.seed}/step {number}")
                if getattr(operator, "do_" + name)():
                    self._succeeded[name] += 1
                self._pool.write_and_check()
