"""`raftnow flash` for the page *Install*, one board at a time.

The cluster file is only in the memory of the page, until the person saves it.
"""

import contextlib
import json
import shutil
from pathlib import Path

import page  # a module of JavaScript: install.js
from pyodide.ffi import run_sync, to_js

from raftnow.firmware.config import Config, ConfigError
from raftnow.host_ui.client.cluster_config import ClusterConfig, ClusterError
from raftnow.tools import build
from raftnow.tools.boards import BoardError, firmware, flash, images
from raftnow.tools.boards.ports import Port
from raftnow.tools.install import webserial

FILE, APP_FILE = Path("cluster.toml"), Path("app.py")


class BrowserFlasher(flash.Flasher):
    """Takes the images from the web server of the page."""

    def ours(self, kind):
        return _fetched("raftnow", kind)

    def official(self, kind):
        return _fetched("official", kind)


def _fetched(start, kind):
    name = firmware.file_name("images/" + start, kind)
    data = run_sync(page.load(name))
    if not data:
        raise BoardError("%s did not come: are you online? Then try again" % name)
    return images.Image(kind, data.to_bytes(), name)


class BrowserReporter:
    """Shows on the page what tools.boards.reporter.ConsoleReporter shows in a terminal."""

    last = ""  # the last text

    def info(self, port, text):
        self.last = text
        page.info(text)

    def progress(self, port, done, of):
        page.progress(done, of)

    def confirm(self, question):
        if not run_sync(page.confirm(question)):
            raise BoardError("nothing was changed")


def compiled(name, source, level):
    """As tools.build.compiled, with the compiler in the page."""
    mpy, said = run_sync(page.compile(name, source.decode(), to_js([level, "-s", name])))
    if not mpy:
        raise ValueError(said)
    return mpy.to_bytes()


class Installer:
    """What the page can do. All methods return JSON: the cluster as the page shows it, and an
    `error`, a sentence for people, or ""."""

    def __init__(self):
        build.compiled = compiled

    def begin(self, name):
        """Make a new cluster."""
        return _told(lambda: _keep(flash.new_cluster(name)))

    def open(self, text):
        """Open a cluster file with this text."""
        FILE.write_text(text)
        return _told(lambda: ClusterConfig.load(FILE))

    def install(self, role, gateway, source):
        """Add the board at the port to the cluster. `gateway`: that table of the cluster file as
        JSON; `source`: its source, "" for none."""

        def run():
            cluster = ClusterConfig.load(FILE)
            cluster.gateway = json.loads(gateway)
            _keep(cluster)
            APP_FILE.write_text(source)
            app = APP_FILE if source.strip() else None
            reporter = BrowserReporter()
            if not BrowserFlasher(FILE, reporter, None, role, app).run([Port(webserial.NAME)]):
                raise BoardError(reporter.last)

        return _told(run)


def _keep(cluster):
    try:
        Config(cluster.node_config(1))
    except ConfigError as error:
        raise ClusterError(str(error))
    cluster.save(FILE)


def _told(do):
    told = {"error": ""}
    try:
        do()
    except (BoardError, ClusterError, webserial.Stopped) as error:
        told["error"] = str(error)
    with contextlib.suppress(ClusterError):
        cluster = ClusterConfig.load(FILE)
        boards = [vars(board) for board in cluster.boards]
        told |= {"name": cluster.name, "gateway": cluster.gateway, "boards": boards}
        told["file"] = FILE.read_text()
    if Path(flash.SAVED).exists():
        told["saved"] = shutil.make_archive(flash.SAVED, "zip", flash.SAVED)
    return json.dumps(told)
