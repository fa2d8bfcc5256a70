"""Pushes the demo's app again whenever its files are saved."""

import contextlib
import time
from pathlib import Path
from threading import Thread
from typing import Self

from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.errors import UserError
from raftnow.client.operations.members import current_members
from raftnow.firmware.apps.restart_policy import OUTAGES, app_label, describe
from raftnow.tools.admin.upload import deploy
from raftnow.tools.app import files, packing
from raftnow.tools.app.budget import Footprint
from raftnow.tools.board_sim.app_node import AppNode
from raftnow.tools.cli.common import progress
from raftnow.tools.demo.demo import Demo
from raftnow.tools.sim.observer import Observer

_POLL_S = 0.25
type _Stamps = dict[Path, tuple[int, int, int] | None]  # each file's (inode, mtime in ns, size)


class AppWatcher(Observer[AppNode]):
    """Watches the app at `path` during a `with` block, in a thread.

    `sources` is the app with which the nodes of `demo` have started, from `packing.sources`.
    `hardware` is the file of their hardware, which only a new demo can load.

    Attributes:
        hint: Tells the user what a save does.
    """

    def __init__(
        self, path: Path, sources: dict[str, bytes], demo: Demo, hardware: Path | None = None
    ) -> None:
        self._path = path
        self._sources = sources  # as of the last check that has passed
        self._demo = demo
        self._hardware = {hardware: hardware.read_bytes()} if hardware else {}
        self._pushed: packing.PackedApp | None = packing.pack(sources)  # None if it is unknown
        self._number = 0  # of that app on the nodes, where 0 is the one they have started with
        self._checked: _Stamps = {}
        # The last line about each topic, so that none is printed twice in a row.
        self._said = {"push": "", "hardware": "", "crash": "", "names": demo.missing_names(path)}
        self._rollback_errors: dict[int, bytes] = {}
        self._is_closed = False
        self._thread = Thread(target=self._run, daemon=True, name="app watcher")
        self.hint = "whenever you save your app, the nodes get it"
        if len(self._pushed.bundle) > packing.SIZE_MAX:
            self.hint = "your app is too large to push: restart the demo after you save it"

    def __enter__(self) -> Self:
        self._demo.world.observers.append(self)
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_closed = True
        self._thread.join(2 * _POLL_S)  # A running push is not worth waiting for.

    def problems(self) -> list[str]:
        """Return why the nodes do not run the saved files."""
        return [text for text in (self._said["push"], self._said["hardware"]) if text]

    def app_failed(self, node: AppNode, error: BaseException) -> None:
        if not (isinstance(error, OUTAGES) or self._said["crash"]):  # once after each push
            self._say("crash", f"the app has crashed: {describe(error).rstrip(': ')}")

    def stepped(self, node: AppNode) -> None:
        error = node.apps.rollback_error if node.alive else b""
        if error and error != self._rollback_errors.get(node.id) and self._pushed:
            self._pushed = None
            text = f"the app was rolled back: {error.decode(errors='replace')}"
            self._say("crash" if self._is_refused else "push", text)  # A later save says more.
        self._rollback_errors[node.id] = error

    def _say(self, topic: str, text: str) -> None:
        is_new = text != self._said[topic]
        self._said[topic] = text
        if text and is_new:
            progress(text)

    def _run(self) -> None:
        while not self._is_closed:
            stamps: _Stamps = {}
            try:
                stamps = self._stamps()
                # An editor may truncate or rename a file first, so wait until it has finished.
                time.sleep(_POLL_S)
                # The cause of a refusal may be a file that has never been sent.
                may_be_cured = self._is_refused and stamps != self._checked
                is_due = may_be_cured or self._differ(stamps, self._checked)
                if is_due and self._is_still(stamps):
                    self._check(stamps)
            except Exception as error:
                # A file that is locked now may be readable soon, without another save.
                is_unread = isinstance(error, OSError) or isinstance(error.__context__, OSError)
                self._checked = {} if is_unread else stamps
                if not stamps or self._is_still(stamps):
                    why = error if isinstance(error, UserError) else repr(error)
                    self._say("push", f"not pushed: {why}")
                time.sleep(_POLL_S)

    @property
    def _is_refused(self) -> bool:
        return self._said["push"].startswith("not pushed")

    def _stamps(self) -> _Stamps:
        names = files.walk(self._path) if self._path.is_dir() else [""]
        stamps: _Stamps = dict.fromkeys([*(self._path / name for name in names), *self._hardware])
        for file in stamps:
            with contextlib.suppress(OSError):
                stat = file.stat()
                stamps[file] = stat.st_ino, stat.st_mtime_ns, stat.st_size
        return stamps

    def _differ(self, one: _Stamps, other: _Stamps) -> bool:
        """Compare files. Of one that is not sent, such as a growing log, only the name counts.

        A hidden one, such as an editor's swap file, does not count at all.
        """
        used = {self._path, *(self._path / name[1:] for name in self._sources if name[0] == "/")}
        return any(
            file not in one or file not in other or file in used or file.suffix in (".py", ".mpy")
            for file, _ in one.items() ^ other.items()
            if file in used or not files.HIDDEN.fullmatch(file.name)
        )

    def _is_still(self, stamps: _Stamps) -> bool:
        """Return True if nothing has been saved since `stamps`, and the demo still runs."""
        with contextlib.suppress(OSError):
            return not (self._is_closed or self._differ(stamps, self._stamps()))
        return False

    def _check(self, stamps: _Stamps) -> None:
        """Push the saved app, unless the nodes have it. Raises UserError if they cannot."""
        self._checked = stamps
        for file, loaded in self._hardware.items():
            is_same = file.is_file() and file.read_bytes() == loaded
            self._say("hardware", "" if is_same else f"{file.name} has changed: restart the demo")
        self._sources = packing.sources(self._path)
        app = packing.pack(self._sources)
        numbers = {node.apps.running_app for node in self._demo.world.alive()}
        if self._demo.live.example or (numbers and self._number not in numbers):
            self._pushed = None  # An example or another push has replaced it.
        if app != self._pushed:
            self._check_fit(app)
        names = self._demo.missing_names(self._path)
        if self._is_still(stamps):  # Otherwise, a file may have been read half-written.
            self._say("names", names)
            self._said["push"] = ""
            if app != self._pushed:
                complete(self._push(app))

    def _check_fit(self, app: packing.PackedApp) -> None:
        """Raise UserError if these nodes cannot take `app`."""
        if len(app.bundle) > packing.SIZE_MAX:
            raise UserError(f"the source of {app.name} is too large to push: restart the demo")
        footprint = Footprint(self._path)
        cluster = self._demo.cluster
        if footprint.wifi_import and not (cluster.settings.get("app_wifi") or cluster.gateway):
            raise UserError(f"{app.name} now needs Wi-Fi: restart the demo")
        for remark in self._demo.forecast(footprint):
            if remark.is_warning:
                progress(str(remark))

    async def _push(self, app: packing.PackedApp) -> None:
        """Push `app` once there is a leader, unless a file is saved before that."""
        label = app_label(app.name, app.number)
        with Link.to(self._demo.cluster) as link:
            while self._pushed != app:
                if not await link.until(link.leader, 4 * _POLL_S):
                    self._say("push", f"not pushed yet: {label} waits for a leader")
                while not await link.until(link.leader, _POLL_S):
                    if not self._is_still(self._checked):
                        self._checked = {}
                        return
                try:
                    self._pushed = None
                    self._said["crash"] = ""
                    await deploy(link, app, await current_members(link), progress)
                    self._pushed, self._number = app, app.number
                except UserError:
                    if link.leader():
                        raise
        self._said["push"] = ""
        progress(f"pushed {label}")
