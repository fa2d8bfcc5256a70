"""The `raftnow flash` command: turns boards connected by USB into a cluster.

Each step is idempotent, so a new run completes one that was interrupted at any point:

1. Write MicroPython with the raftnow firmware and the app frozen in, and the partition table,
   unless the board has both. Without a new app, that is the one in the board's files.
2. Add each board to the cluster file, and save that before any board gets its config.
3. Copy the board's files, restart it, and wait until it reports that it is up.
"""

import contextlib
import os
import pathlib
import secrets
import threading
import time
from multiprocessing.pool import ThreadPool

from raftnow.firmware.config import Config, ConfigError
from raftnow.firmware.config.values import FARTHEST
from raftnow.host_ui.client import files
from raftnow.host_ui.client.cluster_config import (
    BoardEntry,
    ClusterConfig,
    ClusterError,
    check_names,
    check_size,
)
from raftnow.host_ui.client.link import Link, LinkError
from raftnow.raft.message import FIRST_CLIENT_ID
from raftnow.tools import build
from raftnow.tools.app import chips, packing
from raftnow.tools.app.budget import WARNING, Footprint, Target
from raftnow.tools.boards import BoardError, provision
from raftnow.tools.boards.chip import Chip
from raftnow.tools.boards.serial import NotRunning, SerialBoard
from raftnow.tools.image import ImageError, images
from raftnow.tools.image.firmware import app_modules, firmware_image, with_fast_flash

NODE, COLLECTOR = "node", "collector"
SAVED = "saved"  # a folder next to the cluster file
_UP = {NODE: "raftnow: node ", COLLECTOR: "raftnow: collector"}
_START_S = 30  # long enough to catch a board that wakes from a shorter deep sleep
_CONSOLE_S = 5  # a board in a boot loop only repeats its output


class Flasher:
    """One run of the flashing procedure.

    Args:
        path: The cluster file. It is created if it does not exist.
        reporter: A tools.boards.reporter.ConsoleReporter, or an object with the same methods.
        image: A MicroPython image file. Defaults to the official image for each chip.
        role: The role, NODE or COLLECTOR, of boards that are not in the cluster file yet.
        app: The file or folder of an app to install on the nodes.
        name: A new name for the node, of which there must be only one. "" restores the default.
        vote: Whether the nodes may be voters. With None, here and for `name`, nothing changes.
        bytes_max: The capacity of the store, if this run creates the cluster.

    Raises:
        BoardError: The app has an error.
    """

    def __init__(
        self, path, reporter, image=None, role=NODE, app=None, name=None, vote=None, bytes_max=None
    ):
        self._path = pathlib.Path(path)
        self._reporter = reporter
        self._file = image
        self._role = role
        self._name = name
        self._vote = vote
        self._bytes_max = bytes_max
        self._app = provision.compiled_app(pathlib.Path(app)) if app else {}
        self._footprint = Footprint(pathlib.Path(app)) if app else None
        self._images = {}  # {(chip model, app file): images.Image with the firmware and that app}
        self._written = {}  # {Port: chip model} of the boards that this run has flashed
        self._blank = set()  # chip ids of the nodes that have lost their cluster state
        self._confirmed = set()  # the questions that the user has answered
        self._has_failed = False
        self._lock = threading.Lock()  # guards the images, the questions and the cluster file
        self._cluster: ClusterConfig  # as last read from the file
        self._here = set()  # chip ids of the boards in this run

    def run(self, ports):
        """Add the boards at `ports`, a list of tools.boards.ports.Port, to the cluster in parallel.

        Returns:
            False if anything failed. The reporter has then been given the reason.
        """
        if self._role == COLLECTOR and (self._name or self._vote is not None):
            raise BoardError("a collector has no name and no vote: those options are for nodes")
        identities = _parallel_map(lambda port: self._try(self._make_ready, port), ports)
        # Keyed by chip id, because a board may have two ports.
        ready = {of.chip: (port, of) for port, of in zip(ports, identities, strict=True) if of}
        if not ready:
            return not self._has_failed
        self._here = set(ready)
        with _locked(self._path.parent):
            self._cluster = self._assign([identity for _, identity in ready.values()])
        _parallel_map(lambda at: self._try(self._provision, *at), ready.values())
        nodes = {board.chip for board in self._cluster.boards if board.role == NODE}
        if nodes and nodes <= self._blank:
            self._has_failed = True
            self._reporter.info(
                str(self._path),
                "no board is left that remembers this cluster, and none can bootstrap it again:"
                " run 'raftnow cluster destroy', then flash them again",
            )
        return not self._has_failed

    def update(self, port):
        """Update the firmware of one board of a running cluster.

        Returns:
            The node id, or 0 for a collector.

        Raises:
            BoardError: The board is not in the cluster file, or cannot be updated.
        """
        identity = self._make_ready(port, may_erase=False)
        self._cluster = ClusterConfig.load(self._path)
        if identity.chip not in [board.chip for board in self._cluster.boards]:
            text = "the board at %s is not in %s: add it with 'raftnow flash'"
            raise BoardError(text % (port.name, self._path))
        return self._provision(port, identity).id

    def _try(self, do, port, *others):
        """Return `do(port, *others)`. Report a failure, and return None for it."""
        try:
            return do(port, *others)
        except (BoardError, ImageError) as error:
            self._reporter.info(port.name, str(error))
            self._has_failed = True
            return None

    # --- MicroPython ---

    def _make_ready(self, port, may_erase=True):
        """Ensure that the board runs the current firmware, and return its BoardIdentity.

        Unless `may_erase` is set, raise BoardError if that would erase the board's data.
        """
        self._reporter.info(port.name, "probing")
        is_saved = False
        app = self._app if self._role == NODE else {}
        with SerialBoard(port.name) as board:
            identity = None
            with contextlib.suppress(NotRunning):
                identity = provision.identify(board)
            if identity:
                app = self._prepare(board, identity)
            if identity and self._is_current(board, identity, app):
                self._reporter.info(port.name, "runs MicroPython, board %s" % identity.chip)
                return identity
            if identity and not identity.is_ours:
                is_saved = self._save(board, identity)
        identity, wanted = self._install(port, app, is_saved, may_erase)
        if wanted != app:  # the board did not run before, so its files could not be read
            identity, _ = self._install(port, wanted, is_saved, may_erase)
        return identity

    def _install(self, port, app, is_saved, may_erase):
        """Write the image with `app`. Return the BoardIdentity, and the app that it should have."""
        with Chip(port) as chip:
            self._write(port, chip, is_saved, may_erase, app)
        self._reporter.info(port.name, "starting MicroPython: if it takes long, press RESET")
        with self._restore_official_on_failure(port), _connect(port) as board:
            identity = provision.identify(board)
            return identity, self._prepare(board, identity)

    def _prepare(self, board, identity):
        """Check a board against the cluster file. Return its app to be, as a `compiled_app`."""
        role = self._role
        if self._path.exists():
            cluster = ClusterConfig.load(self._path)
            entry = next((each for each in cluster.boards if each.chip == identity.chip), None)
            role = entry.role if entry else role
            if entry and cluster.is_compromised and entry.secret_number != cluster.secret_number:
                self._reporter.info(board.port, "deleting its apps, pushed settings and files")
                provision.delete_files(board)
            elif why := identity.is_ours and _contradiction(cluster, entry, board):
                text = "%s may be an old copy: the board at %s %s. Overwrite the board?"
                self._confirm_once(text % (self._path, board.port, why))
        if self._app and role == NODE:
            self._check_pushed_app(board, identity)
            return self._app
        return provision.app_on(board) if identity.is_ours else {}

    def _check_pushed_app(self, board, identity):
        """Ask before the new app displaces frozen libraries that the pushed app runs from."""
        if not (identity.pushed_app and identity.frozen):
            return
        used = packing.digests(provision.pushed_modules(board, identity.pushed_app))
        gone = set(identity.frozen.split())
        gone -= set(packing.digests(provision.modules_of(self._app)).values())
        if names := [name for name in list(used)[1:] if used[name] in gone]:
            self._confirm_once(
                "The pushed app %s needs %s, which will no longer be frozen. It may then run out of"
                " memory, until you push the new app. Continue?" % ([*used][0], ", ".join(names))
            )

    def _confirm_once(self, question):
        with self._lock:
            if question not in self._confirmed:
                self._reporter.confirm(question)
                self._confirmed.add(question)

    def _is_current(self, board, identity, app):
        """Return whether the board already runs the image that we would write."""
        if not identity.is_ours or identity.kind is None:  # a virtual board is always current
            return identity.is_ours
        image = self._image(identity.kind, app)
        if provision.runs(board, image.application[1]):
            return True
        if self._file or identity.machine.encode() in image.data:
            return False
        text = "keeps its own MicroPython, %s: use IMAGE=file to update its firmware"
        self._reporter.info(board.port, text % identity.machine)
        return True

    def _image(self, kind, app):
        """Return the images.Image for chip model `kind`, with the firmware and `app` frozen in."""
        key = kind, *app.values()
        with self._lock:
            if key not in self._images:
                modules = self.firmware() | app_modules(provision.modules_of(app))
                image = firmware_image(self.official(kind), modules)
                self._images[key] = with_fast_flash(image) if self._has_fast_flash() else image
            return self._images[key]

    def _has_fast_flash(self) -> bool:
        return self._path.exists() and ClusterConfig.load(self._path).fast_flash

    def firmware(self):
        """Return the compiled modules of the raftnow firmware."""
        return build.modules()

    def official(self, kind):
        """Return the official images.Image, which is restored if a board fails to boot ours."""
        return images.get(kind, self._file)

    def _write(self, port, chip, is_saved, may_erase=True, app=None):
        """Write the raftnow image, with `app` frozen in.

        The board keeps its data only if it has the raftnow partition table and an intact file
        system: MicroPython would not boot with stale bytes there.
        """
        image = self._image(chip.kind, app or {})
        has_our_table = chip.holds(*image.table)
        keep_data = has_our_table and chip.can_mount()
        if not keep_data and not chip.is_free():
            if has_our_table:
                problem = "has a damaged file system"
            elif chip.has_journal():
                problem = "has an earlier partition table of raftnow"
            else:
                problem = "was used for something else"
            if not may_erase:
                raise BoardError(
                    "the board at %s %s, so it cannot be updated: save the data with 'raftnow"
                    " backup', then let 'raftnow flash' erase the board" % (port.name, problem)
                )
            lost = "" if is_saved else " Its files could not be read: there is no copy of them."
            self._reporter.confirm(
                "The board at %s %s.%s Erase all of its data?" % (port.name, problem, lost)
            )
        what = "%s with %d MB of flash" % (chip.kind.name, chip.flash_bytes >> 20)
        self._reporter.info(port.name, "writing MicroPython: " + what)
        self._written[port] = chip.kind
        chip.write(image, keep_data, lambda done, of: self._reporter.progress(port.name, done, of))

    @contextlib.contextmanager
    def _restore_official_on_failure(self, port):
        """Restore the official image if a board fails to run the image that was just written."""
        try:
            yield
        except NotRunning as error:
            if port not in self._written:
                raise
            self._reporter.info(port.name, "does not start: restoring the official MicroPython")
            output = error.output or _console(port)
            image = self.official(self._written.pop(port))
            with Chip(port) as chip:
                chip.write(
                    image, True, lambda done, of: self._reporter.progress(port.name, done, of)
                )
            name = "port-%s.txt" % pathlib.Path(port.name).name  # Windows 10 reserves COM3.txt
            folder = self._archive("console", {name: output.encode()})
            advice = "please attach that to a bug report"
            if self._has_fast_flash():
                advice = "remove fast_flash from %s, and run this again" % self._path
            raise BoardError(
                "our firmware does not run on the board at %s, which has the official MicroPython"
                " again. Its console output is in %s: %s" % (port.name, folder, advice)
            ) from None

    def _save(self, board, identity):
        """Back up the files of a board before it is erased. Return False if it lists none."""
        contents = {path: board.read(path) for path in board.files()}
        folder = self._archive(identity.chip, contents)
        self._reporter.info(board.port, "saved its %d files in %s" % (len(contents), folder))
        return bool(contents)

    def _archive(self, name, contents):
        """Save files from a board, {path: bytes}, in a new folder, and return the folder."""
        parent, stamp = (
            self._path.absolute().parent / SAVED / name,
            time.strftime("%Y-%m-%d-%H%M%S"),
        )
        folder, count = parent / stamp, 1
        while folder.exists():  # a script may run the command twice in a second
            count += 1
            folder = parent / ("%s-%d" % (stamp, count))
        try:
            for path, data in contents.items():
                files.save(folder, path, data)
        except (ValueError, OSError) as error:
            raise BoardError(
                "cannot save %r from the board (%s): free some space or, if you do not need its"
                " files, erase the board with 'esptool erase-flash'" % (path, error)
            ) from None
        return folder

    # --- the cluster ---

    def _assign(self, identities):
        """Add an entry for each new board to the cluster file, and return the ClusterConfig."""
        is_new = not self._path.exists()
        if is_new:
            # No collector address is set, so it is discovered on the host's networks. A random name
            # gives each cluster its own Wi-Fi network, in case a neighbour runs one too.
            cluster = new_cluster("raftnow-" + secrets.token_hex(2))
        else:
            cluster = ClusterConfig.load(self._path)
        if self._bytes_max is not None:
            cluster.settings["bytes_max"] = self._bytes_max
        known = {board.chip for board in cluster.boards}
        taken = {board.id for board in cluster.boards} | set(cluster.nodes)
        if self._role == NODE and any(identity.chip not in known for identity in identities):
            taken |= self.members(cluster)
        free = (number for number in range(1, FIRST_CLIENT_ID) if number not in taken)
        for identity in identities:
            if identity.chip not in known:
                number = next(free) if self._role == NODE else 0
                cluster.boards.append(BoardEntry(identity.chip, self._role, number))
            elif self._role == COLLECTOR and len(identities) == 1:
                self._make_collector(cluster, identity.chip)
        nodes = [board for board in cluster.boards if board.role == NODE]
        here = [board for board in nodes if board.chip in [of.chip for of in identities]]
        if self._name and len(here) != 1:
            raise BoardError("a name is for one node: plug in only that, or choose it with --port")
        for board in here:
            board.name = board.name if self._name is None else self._name
            board.vote = board.vote if self._vote is None else self._vote
        try:
            if any(board.chip not in known for board in here):
                check_size(len(nodes))
            check_names(cluster.names)
            cluster.check_capacity()
            for board in cluster.boards:
                Config(_config(cluster, board))
        except ConfigError as error:
            raise ClusterError("%s: %s" % (self._path, error))
        cluster.save(self._path)
        if is_new:
            self._reporter.info(
                str(self._path), "created, with a new secret: keep it, and do not share it"
            )
        return cluster

    def members(self, cluster):
        """Return the ids that are in use according to the cluster, if this host can reach it."""
        if not any(board.role == COLLECTOR and board.is_ready for board in cluster.boards):
            return set()
        try:
            with Link.to(cluster) as link:
                members = set(link.present())
        except LinkError as error:
            text = "cannot ask the cluster whether this copy lacks any node: %s"
            self._reporter.info(str(self._path), WARNING + text % error)
            return set()
        if text := cluster.lacks(members):
            self._confirm_once("It seems that %s, and is an old copy. Use it anyway?" % text)
        return members

    def _make_collector(self, cluster, chip):
        """Convert a node into the collector, after confirmation.

        A user who flashed all boards as nodes has none left for that role. Raise BoardError if the
        cluster cannot spare the node.
        """
        members = [board for board in cluster.boards if board.role == NODE]
        board = next((board for board in members if board.chip == chip), None)
        if board is None:
            return
        if len(members) <= 2:
            text = "this is node %d, and the cluster needs it: use another board as the collector"
            raise BoardError(text % board.id)
        self._reporter.confirm(
            "This is node %d of the cluster. Should it leave, and become the collector?" % board.id
        )
        text = "node %d leaves: run 'raftnow cluster remove %d' once the collector is up"
        self._reporter.info(str(self._path), text % (board.id, board.id))
        cluster.boards.remove(board)
        cluster.boards.append(BoardEntry(chip, COLLECTOR, 0, **board.settings))

    def _provision(self, port, identity):
        """Copy the board's files, restart it, and return its BoardEntry."""
        cluster = self._cluster
        entry = next(board for board in cluster.boards if board.chip == identity.chip)
        if cluster.rate == FARTHEST and identity.number in images.WIFI_6:
            text = "the board at %s cannot send in long range mode: set rate = 'far' in %s"
            raise BoardError(text % (port.name, self._path))
        if self._role == COLLECTOR and entry.role == NODE:
            text = "stays node %d of the cluster: to make it the collector, plug in no other board"
            self._reporter.info(port.name, text % entry.id)
        entry.model, entry.frozen = identity.model, identity.frozen
        files = {path: source.read_bytes() for path, source in build.start_files().items()}
        if entry.role == NODE:
            self._report_app(port, cluster, entry)
            files |= self._app
        with self._restore_official_on_failure(port), _connect(port) as board:
            if provision.identify(board).chip != entry.chip:
                raise BoardError("another board is at %s now: run this again" % port.name)
            if not entry.is_ready:
                self._leave_other_cluster(port, board)
            elif entry.role == NODE and not provision.config_of(board):
                entry.was_erased = True
            config = _config(self._save_entry(entry), entry)
            if entry.was_erased:
                config["voters"] = []
                if not identity.has_joined:
                    self._blank.add(entry.chip)
            count = provision.provision(board, files, config)
            entry.is_ready = True
            entry.secret_number = _secret_number(config)
            self._save_entry(entry)
            board.restart()
            line = board.wait_for(_UP[entry.role], _START_S)
        self._reporter.info(port.name, "%s (%d files sent)" % (line, count))
        return entry

    def _report_app(self, port, cluster, entry):
        """Say whether the firmware and the app fit on a node, and whether it lacks an app."""
        target = Target.of(cluster, entry.id)
        if not chips.model(target.model).app_kb():
            text = "an %s without PSRAM probably has too little memory for a node: use another chip"
            self._reporter.info(port.name, WARNING + text % target.model)
        elif self._footprint is not None:
            for line in self._footprint.describe(target):
                self._reporter.info(port.name, line)
        elif not entry.frozen and any(board.frozen for board in cluster.boards):
            text = "other nodes have a flashed app, which is not sent by radio, and this one has"
            self._reporter.info(port.name, WARNING + text + " none: flash it with that app too")

    def _save_entry(self, entry):
        """Update one BoardEntry in the cluster file, and return the ClusterConfig.

        The file is reloaded first, because a concurrent run may have changed it. The first run to
        provision a node bootstraps the cluster: that run's nodes form the initial configuration,
        except those that may not vote.
        """
        with self._lock, _locked(self._path.parent):
            cluster = self._cluster = ClusterConfig.load(self._path)
            boards = cluster.boards
            cluster.boards = [entry if board.chip == entry.chip else board for board in boards]
            if not cluster.nodes:
                nodes = [board for board in cluster.boards if board.role == NODE and board.vote]
                if founders := [board.id for board in nodes if board.chip in self._here]:
                    cluster.begin(founders)
            cluster.save(self._path)
        return cluster

    def _leave_other_cluster(self, port, board):
        """Wipe a new board's cluster state, asking first if it belongs to another cluster."""
        other = provision.config_of(board).get("cluster")
        if other and other != self._cluster.name:
            self._reporter.confirm(
                "The board at %s belongs to cluster %s. Should it forget that?" % (port.name, other)
            )
        provision.forget(board)


def new_cluster(name):
    """Return a ClusterConfig with a new secret and no boards."""
    return ClusterConfig.create(name, [], host="", settings={"planned_voters": 5})


@contextlib.contextmanager
def _locked(folder):
    """Lock `folder`, so that concurrent runs do not change its cluster file at the same time.

    On Windows and some network drives, locking is unavailable and is skipped.
    """
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(ImportError, OSError):
            import fcntl

            descriptor = os.open(folder, os.O_RDONLY)
            stack.callback(os.close, descriptor)
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield


def _parallel_map(do, items):
    """Call `do(item)` for all `items` in parallel, and return the results."""
    if len(items) == 1:  # a browser has no threads
        return [do(item) for item in items]
    # Unlike those of concurrent.futures, ThreadPool's threads terminate on Ctrl-C.
    with ThreadPool(len(items)) as pool:
        job = pool.map_async(do, items)
        while not job.ready():
            job.wait(0.2)  # without a timeout, Windows defers Ctrl-C until the job is done
        return job.get()


def _contradiction(cluster, entry, board):
    """Return what `board` knows and the file does not, or "". `entry` is its BoardEntry or None."""
    config = provision.config_of(board)
    if config.get("cluster") != cluster.name:
        # A new board is asked about in `_leave_other_cluster`.
        is_taken = config.get("cluster") and entry and entry.is_ready
        return "belongs to cluster %s" % config["cluster"] if is_taken else ""
    if entry is None:
        return "is not in it, but belongs to this cluster, and would lose its data"
    if config.get("generation", 1) > cluster.generation:
        return "knows of a later recovery"
    if _secret_number(config) not in (entry.secret_number, cluster.newest_secret_number):
        return "has another secret"
    if max(config.get("revision", 0), provision.pushed_revision(board)) > cluster.revision:
        return "has newer settings"
    return ""


def _secret_number(config):
    """Return the number of the newest secret in a board's config."""
    return (config.get("secret_number", 0) + ("next_secret" in config)) % 16


def _config(cluster, board):
    """Return the board config for a BoardEntry."""
    if board.role == NODE:
        return cluster.node_config(board.id)
    return cluster.collector_config(board.chip)


def destroy(path, reporter, ports):
    """Wipe the cluster state of the boards at `ports`, and remove them from the cluster file.

    The file is deleted once it lists no boards.

    Returns:
        The BoardEntry of each board that still belongs to the cluster.

    Raises:
        ClusterError: The cluster file cannot be read or written.
    """
    cluster = ClusterConfig.load(path)
    for port in ports:
        try:
            with SerialBoard(port.name) as board:
                chip = provision.identify(board).chip
                entry = next((entry for entry in cluster.boards if entry.chip == chip), None)
                name = provision.config_of(board).get("cluster", cluster.name)
                if entry is None or name != cluster.name:
                    raise BoardError("the board at %s is not in this cluster" % port.name)
                provision.forget(board)
        except BoardError as error:
            reporter.info(port.name, str(error))
            continue
        cluster.boards.remove(entry)
        cluster.save(path)
        reporter.info(port.name, "has forgotten the cluster")
    if not cluster.boards:
        pathlib.Path(path).unlink()
    return cluster.boards


def _connect(port):
    """Open the SerialBoard at `port`, and stop it at the REPL.

    Retry for _START_S, because the board may be booting or in deep sleep.
    """
    end = time.monotonic() + _START_S
    while True:
        # In a browser, an attempt may spend all the time waiting for the user to select the port.
        is_last_attempt = time.monotonic() >= end
        try:
            board = SerialBoard(port.name)
            try:
                board.stop()
                return board
            except BaseException:
                board.close()
                raise
        except BoardError:
            if is_last_attempt:
                raise
            time.sleep(0.2)
            port.find_again()


def _console(port):
    """Capture the console output of a board that fails to boot."""
    with contextlib.suppress(BoardError), SerialBoard(port.name) as board:
        return "\n".join(board.lines(_CONSOLE_S))
    return ""
