"""From boards on cables to a cluster: `raftnow flash`.

Each step looks at what is there and does what is missing, so that whatever ended the last run, the
next one completes it:

1. MicroPython with our firmware in it, and the partition table, unless the board has both;
2. an entry in the cluster file for each board, saved before any board gets its config;
3. the files of the board; then it is started, and says that it is up.
"""

import contextlib
import os
import pathlib
import secrets
import threading
import time
from multiprocessing.pool import ThreadPool

from raftnow.firmware.config import Config, ConfigError
from raftnow.firmware.radio.airtime import FARTHEST
from raftnow.host_ui.client import files
from raftnow.host_ui.client.cluster_config import BoardEntry, ClusterConfig, ClusterError
from raftnow.raft.message import FIRST_CLIENT_ID
from raftnow.tools import build
from raftnow.tools.boards import BoardError, images, provision
from raftnow.tools.boards.chip import Chip
from raftnow.tools.boards.firmware import firmware_image
from raftnow.tools.boards.serial import NotRunning, SerialBoard

NODE, COLLECTOR = "node", "collector"
SAVED = "saved"  # beside the cluster file
_UP = {NODE: "raftnow: node ", COLLECTOR: "raftnow: collector"}
_START_S = 30  # who sleeps for less than that is caught awake
_CONSOLE_S = 5  # a board that does not start says the same again and again


class Flasher:
    """One run. `path`: the cluster file, made if there is none. `reporter`:
    tools.boards.reporter.ConsoleReporter, or what has its methods.

    `image`: a file, else what fits is found. `role`: of boards that are new to the cluster file.
    `app`: the file with an app for the nodes. Raises BoardError if that one has a mistake.
    """

    def __init__(self, path, reporter, image=None, role=NODE, app=None):
        self._path = pathlib.Path(path)
        self._reporter = reporter
        self._file = image
        self._role = role
        self._app = provision.compiled_app(pathlib.Path(app)) if app else {}
        self._images = {}  # kind of a chip: the images.Image with our firmware
        self._written = {}  # Port: kind of the chip that has such an image since this run
        self._blank = set()  # chips of the nodes that remember no cluster
        self._has_failed = False
        self._lock = threading.Lock()  # of the images and the cluster file
        self._cluster: ClusterConfig  # as it was in the file when we last read it
        self._here = set()  # chips of the boards of this run

    def run(self, ports):
        """Bring the boards at these tools.boards.ports.Port into the cluster, all at the same time;
        False if one could not be. What went wrong with it was said."""
        identities = _each(lambda port: self._try(self._make_ready, port), ports)
        # By its chip, as a board may have two ports.
        ready = {of.chip: (port, of) for port, of in zip(ports, identities, strict=True) if of}
        if not ready:
            return not self._has_failed
        self._here = set(ready)
        with _alone(self._path.parent):
            self._cluster = self._assign([identity for _, identity in ready.values()])
        _each(lambda at: self._try(self._provision, *at), ready.values())
        nodes = {board.chip for board in self._cluster.boards if board.role == NODE}
        if nodes and nodes <= self._blank:
            self._has_failed = True
            self._reporter.info(
                str(self._path),
                "no board is left that remembers this cluster, and none can begin it again:"
                " 'raftnow cluster destroy', then flash them once more",
            )
        return not self._has_failed

    def update(self, port):
        """New firmware for one board of a cluster that runs; returns its id, 0 for a collector.
        Raises BoardError."""
        identity = self._make_ready(port, may_erase=False)
        self._cluster = ClusterConfig.load(self._path)
        if identity.chip not in [board.chip for board in self._cluster.boards]:
            text = "the board at %s is not in %s: 'raftnow flash' puts it there"
            raise BoardError(text % (port.name, self._path))
        return self._provision(port, identity).id

    def _try(self, do, port, *others):
        """What `do(port, *others)` returns, None if it fails."""
        try:
            return do(port, *others)
        except BoardError as error:
            self._reporter.info(port.name, str(error))
            self._has_failed = True
            return None

    # --- MicroPython ---

    def _make_ready(self, port, may_erase=True):
        """See that MicroPython runs there with our firmware in it; its provision.BoardIdentity.
        Without `may_erase`, raises BoardError if that would take the board's data."""
        self._reporter.info(port.name, "looking")
        is_saved = False
        with SerialBoard(port.name) as board:
            identity = None
            with contextlib.suppress(NotRunning):
                identity = provision.identify(board)
            if identity and self._is_current(board, identity):
                self._reporter.info(port.name, "runs MicroPython, board %s" % identity.chip)
                if identity.patch > 0:
                    text = "has changes that came by radio: 'raftnow update --radio' ends that"
                    self._reporter.info(port.name, text)
                return identity
            if identity and not identity.is_ours:
                is_saved = self._save(board, identity)
        with Chip(port) as chip:
            self._write(port, chip, is_saved, may_erase)
        self._reporter.info(port.name, "starting MicroPython: if it takes long, press RESET")
        with self._or_official(port), _awake(port) as board:
            return provision.identify(board)

    def _is_current(self, board, identity):
        """True if the board runs what we would write."""
        kind = next((k for k in images.KINDS.values() if k.number == identity.number), None)
        if not identity.is_ours or kind is None:  # a virtual board has this firmware
            return identity.is_ours
        image = self._image(kind)
        if provision.runs(board, image.application[1]):
            return True
        if self._file or identity.machine.encode() in image.data:
            return False
        text = "keeps its own MicroPython, %s: IMAGE=file brings it new firmware"
        self._reporter.info(board.port, text % identity.machine)
        return True

    def _image(self, kind):
        """The images.Image with our firmware for this kind of chip."""
        with self._lock:
            if kind not in self._images:
                self._images[kind] = self.ours(kind)
            return self._images[kind]

    def ours(self, kind):
        """Make the images.Image with our firmware for this kind of chip."""
        return firmware_image(self.official(kind))

    def official(self, kind):
        """The images.Image that a board gets back if it does not start with ours."""
        return images.get(kind, self._file)

    def _write(self, port, chip, is_saved, may_erase=True):
        """Write our image. The board keeps its data only if it has our partition table, and its
        file system is not damaged: MicroPython would not boot with stale bytes there."""
        image = self._image(chip.kind)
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
                "The board at %s %s.%s Erase all that is on it?" % (port.name, problem, lost)
            )
        what = "%s with %d MB of flash" % (chip.kind.name, chip.flash_bytes >> 20)
        self._reporter.info(port.name, "writing MicroPython: " + what)
        self._written[port] = chip.kind
        chip.write(image, keep_data, lambda done, of: self._reporter.progress(port.name, done, of))

    @contextlib.contextmanager
    def _or_official(self, port):
        """If a board does not run with an image that we have just written, it gets the official one
        back."""
        try:
            yield
        except NotRunning as error:
            if port not in self._written:
                raise
            self._reporter.info(port.name, "does not start: writing the official MicroPython back")
            said = error.said or _console(port)
            image = self.official(self._written.pop(port))
            with Chip(port) as chip:
                chip.write(
                    image, True, lambda done, of: self._reporter.progress(port.name, done, of)
                )
            name = "port-%s.txt" % pathlib.Path(port.name).name  # COM3.txt is no file on Windows 10
            folder = self._keep("console", {name: said.encode()})
            raise BoardError(
                "our firmware does not run on the board at %s, which has the official MicroPython"
                " again. What it said is in %s: show that to us" % (port.name, folder)
            ) from None

    def _save(self, board, identity):
        """Copy the files of a board that will be erased: one that ran something else. False if
        it shows none."""
        there = {path: board.read(path) for path in board.files()}
        folder = self._keep(identity.chip, there)
        self._reporter.info(board.port, "saved its %d files in %s" % (len(there), folder))
        return bool(there)

    def _keep(self, name, told):
        """Write what a board has told, {path: bytes}, into a new folder, and return that."""
        folder = self._path.absolute().parent / SAVED / name / time.strftime("%Y-%m-%d-%H%M%S")
        try:
            for path, data in told.items():
                files.save(folder, path, data)
        except (ValueError, OSError) as error:
            raise BoardError(
                "cannot save %r of the board (%s): free some space, or, if you need nothing of it,"
                " erase the board with 'esptool erase-flash'" % (path, error)
            ) from None
        return folder

    # --- the cluster ---

    def _assign(self, identities):
        """The ClusterConfig, with an entry for each of these boards, and saved."""
        is_new = not self._path.exists()
        if is_new:
            # Its collector is looked for wherever this host is connected. A neighbour may have made
            # a cluster, too: each has a name, and so a Wi-Fi network, of its own.
            cluster = new_cluster("raftnow-" + secrets.token_hex(2))
        else:
            cluster = ClusterConfig.load(self._path)
        known = {board.chip for board in cluster.boards}
        taken = {board.id for board in cluster.boards} | set(cluster.nodes)
        free = (number for number in range(1, FIRST_CLIENT_ID) if number not in taken)
        for identity in identities:
            if identity.chip not in known:
                number = next(free) if self._role == NODE else 0
                cluster.boards.append(BoardEntry(identity.chip, self._role, number))
            elif self._role == COLLECTOR and len(identities) == 1:
                self._make_collector(cluster, identity.chip)
        try:
            for board in cluster.boards:
                Config(_config(cluster, board))
        except ConfigError as error:
            raise ClusterError("%s: %s" % (self._path, error))
        cluster.save(self._path)
        if is_new:
            self._reporter.info(
                str(self._path), "made, with a new secret: keep it, and do not share it"
            )
        return cluster

    def _make_collector(self, cluster, chip):
        """Have a member become the collector, if a person wants that: who has flashed all boards at
        once has none left. Raises BoardError if the others cannot do without it."""
        members = [board for board in cluster.boards if board.role == NODE]
        board = next((board for board in members if board.chip == chip), None)
        if board is None:
            return
        if len(members) <= 2:
            text = "this is node %d, and the cluster needs it: the collector has to be another one"
            raise BoardError(text % board.id)
        self._reporter.confirm(
            "This is node %d of the cluster. Should it leave, and become the collector?" % board.id
        )
        text = "node %d leaves: type 'raftnow cluster remove %d' when the collector runs"
        self._reporter.info(str(self._path), text % (board.id, board.id))
        cluster.boards.remove(board)
        cluster.boards.append(BoardEntry(chip, COLLECTOR, 0))

    def _provision(self, port, identity):
        """Give the board its files, and start it; its BoardEntry."""
        cluster = self._cluster
        entry = next(board for board in cluster.boards if board.chip == identity.chip)
        if cluster.rate == FARTHEST and identity.number in images.WIFI_6:
            text = "the board at %s cannot send in long range: write rate = 'far' into %s"
            raise BoardError(text % (port.name, self._path))
        if self._role == COLLECTOR and entry.role == NODE:
            text = "stays node %d of the cluster: to make it the collector, plug in no other board"
            self._reporter.info(port.name, text % entry.id)
        files = {path: source.read_bytes() for path, source in build.start_files().items()}
        if entry.role == NODE:
            files |= self._app
        with self._or_official(port), _awake(port) as board:
            if provision.identify(board).chip != entry.chip:
                raise BoardError("another board is at %s now: run this again" % port.name)
            if not entry.is_ready:
                self._leave_others(port, board)
            elif entry.role == NODE and not provision.config_of(board):
                entry.has_forgotten = True
            config = _config(self._save_entry(entry), entry)
            if entry.has_forgotten:
                config["voters"] = []
                if not identity.has_joined:
                    self._blank.add(entry.chip)
            count = provision.provision(board, files, config)
            entry.is_ready = True
            entry.secret_number = (config["secret_number"] + ("next_secret" in config)) % 16
            self._save_entry(entry)
            board.restart()
            line = board.wait_for(_UP[entry.role], _START_S)
        self._reporter.info(port.name, "%s (%d files sent)" % (line, count))
        return entry

    def _save_entry(self, entry):
        """Save a BoardEntry; returns the ClusterConfig. All else stays as it is in the file:
        another run may have changed it.

        The first run that may give a node its config begins the cluster: its nodes are the first
        configuration."""
        with self._lock, _alone(self._path.parent):
            cluster = self._cluster = ClusterConfig.load(self._path)
            boards = cluster.boards
            cluster.boards = [entry if board.chip == entry.chip else board for board in boards]
            if not cluster.nodes:
                nodes = [board for board in cluster.boards if board.role == NODE]
                cluster.nodes = [board.id for board in nodes if board.chip in self._here]
            cluster.save(self._path)
        return cluster

    def _leave_others(self, port, board):
        """A board that is new to us may have been in another cluster."""
        other = provision.config_of(board).get("cluster")
        if other and other != self._cluster.name:
            self._reporter.confirm(
                "The board at %s belongs to cluster %s. Should it forget that?" % (port.name, other)
            )
        provision.forget(board)


def new_cluster(name):
    """A ClusterConfig with a new secret and no boards."""
    return ClusterConfig.create(name, [], host="", settings={"planned_voters": 5})


@contextlib.contextmanager
def _alone(folder):
    """Let no other run change the cluster file in `folder` meanwhile: it waits. Windows and some
    network drives cannot do that."""
    with contextlib.ExitStack() as stack:
        with contextlib.suppress(ImportError, OSError):
            import fcntl

            descriptor = os.open(folder, os.O_RDONLY)
            stack.callback(os.close, descriptor)
            fcntl.flock(descriptor, fcntl.LOCK_EX)
        yield


def _each(do, items):
    """Call `do(item)` for all `items` at the same time; returns the results."""
    if len(items) == 1:  # a browser has no threads
        return [do(item) for item in items]
    # Its threads end with a Ctrl-C, which those of concurrent.futures do not.
    with ThreadPool(len(items)) as pool:
        job = pool.map_async(do, items)
        while not job.ready():
            job.wait(0.2)  # without a limit, Windows holds back a Ctrl-C until all is done
        return job.get()


def _config(cluster, board):
    """config.json of a BoardEntry."""
    return cluster.node_config(board.id) if board.role == NODE else cluster.collector_config()


def destroy(path, reporter, ports):
    """Have the boards at `ports` forget the cluster, and strike them from its file, which goes with
    the last one. Returns [BoardEntry] of those that still remember it. Raises ClusterError."""
    cluster = ClusterConfig.load(path)
    for port in ports:
        try:
            with SerialBoard(port.name) as board:
                chip = provision.identify(board).chip
                entry = next((entry for entry in cluster.boards if entry.chip == chip), None)
                if entry is None:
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


def _awake(port):
    """The SerialBoard at `port`, at its prompt. One that was just started, or that sleeps for most
    of the time, gets _START_S for that."""
    end = time.monotonic() + _START_S
    while True:
        try:
            board = SerialBoard(port.name)
            try:
                board.stop()
                return board
            except BaseException:
                board.close()
                raise
        except BoardError:
            if time.monotonic() >= end:
                raise
            time.sleep(0.2)
            port.find_again()


def _console(port):
    """What a board prints that does not start."""
    with contextlib.suppress(BoardError), SerialBoard(port.name) as board:
        return "\n".join(board.lines(_CONSOLE_S))
    return ""
