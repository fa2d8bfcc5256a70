"""Pushes the demo's app again whenever its files are saved."""

import contextlib
import time
from pathlib import Path
from threading import Thread
from typing import Self

from raftnow.client.connection.link import Link
from raftnow.client.errors import UserError
from raftnow.client.operations.members import current_members
from raftnow.firmware.apps.restart_policy import app_label
from raftnow.tools.app import files, packing
from raftnow.tools.app.budget import Footprint
from raftnow.tools.cli.apps import deploy
from raftnow.tools.cli.common import progress
from raftnow.tools.demo.demo import Demo

_POLL_S = 0.25
_Stamps = dict[Path, tuple[int, int, int] | None]  # each file's (inode, mtime in ns, size)


class AppWatcher:
    """Watches the app at `path` during a `with` block, in a thread.

    `sources` is the app with which the nodes of `demo` have started, from `packing.sources`.
    """

    def __init__(self, path: Path, sources: dict[str, bytes], demo: Demo) -> None:
        self._path = path
        self._sources = sources  # as of the last check that has passed
        self._demo = demo
        self._pushed: packing.PackedApp | None = packing.pack(sources)  # None if it is unknown
        self._checked: _Stamps | None = None
        self._is_closed = False
        self._thread = Thread(target=self._run, daemon=True, name="app watcher")

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._is_closed = True
        self._thread.join(2 * _POLL_S)  # A running push is not worth waiting for.

    def _run(self) -> None:
        while not self._is_closed:
            stamps = self._stamps()
            time.sleep(_POLL_S)
            # An editor may truncate or rename a file first, so wait until it has finished.
            if stamps == self._checked or stamps != self._stamps() or self._is_closed:
                continue
            self._checked = stamps
            try:
                if app := self._changed_app():
                    self._push(app)
            except UserError as error:
                progress(f"not pushed: {error}")

    def _stamps(self) -> _Stamps:
        """Return the app's files. One that is not sent counts only by its name, as a log would."""
        names = files.walk(self._path) if self._path.is_dir() else [""]
        stamps: _Stamps = {}
        for name in names:
            file = self._path / name
            stamps[file] = None
            if not name or file.suffix in (".py", ".mpy") or f"/{name}" in self._sources:
                with contextlib.suppress(OSError):
                    stat = file.stat()
                    stamps[file] = stat.st_ino, stat.st_mtime_ns, stat.st_size
        return stamps

    def _changed_app(self) -> packing.PackedApp | None:
        """Return the saved app, unless the nodes have it. Raises UserError if they cannot."""
        self._sources = packing.sources(self._path)
        app = packing.pack(self._sources)
        if app == self._pushed:
            return None

        if len(app.bundle) > packing.SIZE_MAX:
            raise UserError(f"the source of {app.name} is too large to push: restart the demo")
        footprint = Footprint(self._path)
        cluster = self._demo.cluster
        if footprint.wifi_import and not (cluster.settings.get("app_wifi") or cluster.gateway):
            raise UserError(f"{app.name} now needs Wi-Fi: restart the demo")
        for remark in self._demo.forecast(footprint):
            if remark.is_warning:
                progress(str(remark))
        return app

    def _push(self, app: packing.PackedApp) -> None:
        """Push `app` once there is a leader, unless a file is saved before that."""
        label = app_label(app.name, app.number)
        with Link.to(self._demo.cluster) as link:
            while self._pushed != app:
                if not link.run(link.leader, 4 * _POLL_S):
                    progress(f"{label} waits for a leader")
                while not link.run(link.leader, _POLL_S):
                    if self._is_closed or self._stamps() != self._checked:
                        self._checked = None
                        return
                try:
                    self._pushed = None
                    deploy(link, app, current_members(link))
                    self._pushed = app
                except UserError:
                    if link.leader():
                        raise
        progress(f"pushed {label}")
