"""`raftnow flash` for the web installer, one board at a time.

The cluster file exists only in the page's memory until the user saves it.
"""

import contextlib
import io
import json
import shutil
import zipfile
from collections.abc import Callable
from pathlib import Path

import page  # a JavaScript module, registered by install.js
from pyodide.ffi import run_sync, to_js

from raftnow.firmware.config import Config, ConfigError
from raftnow.host_ui.client.cluster_config import ClusterConfig, ClusterError
from raftnow.host_ui.client.errors import UserError
from raftnow.host_ui.client.time_of_day import host_zone_name
from raftnow.tools import build
from raftnow.tools.app.budget import WARNING
from raftnow.tools.boards import BoardError, flash, writer
from raftnow.tools.boards.ports import Port
from raftnow.tools.image import firmware, images
from raftnow.tools.install import webserial

FILE, APP_FILE = Path("cluster.toml"), Path("app.py")


class BrowserWriter(writer.ImageWriter):
    """Downloads MicroPython and the compiled firmware from the page's web server."""

    def firmware(self) -> dict[str, bytes]:
        with zipfile.ZipFile(io.BytesIO(_download("firmware.zip"))) as archive:
            return {name: archive.read(name) for name in archive.namelist()}

    def official(self, kind: images.Kind) -> images.Image:
        name = firmware.file_name("official", kind)
        return images.Image(kind, _download(name), name)


class BrowserFlasher(flash.Flasher):
    writer_class = BrowserWriter

    def members(self, cluster: ClusterConfig) -> set[int]:
        return set()  # a page cannot reach the collector


def _download(name: str) -> bytes:
    data = run_sync(page.load("images/" + name))
    if not data:
        raise BoardError("cannot download %s: check your connection and try again" % name)
    return data.to_bytes()


class BrowserReporter:
    """The web installer's Reporter."""

    last = ""  # the most recent message

    def info(self, port: str, text: str) -> None:
        self.last = text
        page.info(text)
        if text.startswith(WARNING):  # the next message would replace it
            self.confirm(text + ". Continue?")

    def progress(self, port: str, done: int, of: int) -> None:
        page.progress(done, of)

    def confirm(self, question: str) -> None:
        if not run_sync(page.confirm(question)):
            raise BoardError("cancelled: the installation is not complete")


def compiled(name: str, source: bytes) -> bytes:
    """Replace tools.build.compiled, using the page's mpy-cross."""
    file = Path(name).name  # the compiler's file system has no folders
    mpy, output = run_sync(page.compile(file, source.decode(), to_js(["-O0", "-s", name])))
    if not mpy:
        raise ValueError(output)
    return mpy.to_bytes()


class Installer:
    """The operations that the page calls.

    Each method returns a JSON object with the state of the cluster and `error`, a message for the
    user or "" on success.
    """

    def __init__(self) -> None:
        build.compiled = compiled

    def begin(self, name: str) -> str:
        """Create a cluster called `name`, in the browser's time zone."""
        cluster = flash.new_cluster(name)
        cluster.timezone = host_zone_name(page.timezone)
        return _run_and_report(lambda: _validate_and_save(cluster))

    def open(self, text: str) -> str:
        """Load a cluster file from its content, `text`."""
        FILE.write_text(text, "utf-8")
        return _run_and_report(lambda: ClusterConfig.load(FILE))

    def install(
        self, role: str, gateway: str, source: str, name: str = "", sleeps: bool = False
    ) -> str:
        """Flash the board at the selected port, and add it to the cluster.

        Args:
            role: "node" or "collector".
            gateway: The cluster file's [gateway] table, as JSON.
            source: The app's source code, or "" for no app.
            name: The node's name, or "" to keep the one that it has.
            sleeps: True to set `vote = false`. Otherwise the node keeps its setting.
        """

        def run() -> None:
            cluster = ClusterConfig.load(FILE)
            cluster.gateway = json.loads(gateway)
            _validate_and_save(cluster)
            APP_FILE.write_text(source, "utf-8")
            app = APP_FILE if source.strip() else None
            reporter = BrowserReporter()
            own = (name.strip() or None, False if sleeps else None) if role == flash.NODE else ()
            if not BrowserFlasher(FILE, reporter, None, role, app, *own).run(
                [Port(webserial.NAME)]
            ):
                raise BoardError(reporter.last)

        return _run_and_report(run)


def _validate_and_save(cluster: ClusterConfig) -> None:
    try:
        Config(cluster.node_config(cluster.gateway.get("nodes", [1])[0]))
    except ConfigError as error:
        raise ClusterError(str(error))
    cluster.save(FILE)


def _run_and_report(do: Callable[[], object]) -> str:
    result = {"error": ""}
    try:
        do()
    except (UserError, ClusterError, webserial.Stopped) as error:
        result["error"] = str(error)
    with contextlib.suppress(ClusterError):
        cluster = ClusterConfig.load(FILE)
        boards = [vars(board) for board in cluster.boards]
        result |= {"name": cluster.name, "gateway": cluster.gateway, "boards": boards}
        result["file"] = FILE.read_text("utf-8")
    if Path(writer.SAVED).exists():
        result["saved"] = shutil.make_archive(writer.SAVED, "zip", writer.SAVED)
    return json.dumps(result)
