"""Selection of the app that this node runs.

Its number is in the cluster metadata (raft.sessions). The leader proposes a new number, and all
nodes switch apps once it is committed. A node that was offline switches when it has caught up and
has all chunks (firmware.apps.deploy). The app runner reads `running_app`, and reports back:

    started -> (failed -> started)... -> mark_stable: no failure for a minute, so no rollback
                                      -> give_up: if most nodes report this, all roll back to
                                         the previous app
"""

from struct import pack

from raftnow.firmware import admin
from raftnow.firmware.metadata import APP, PREVIOUS_APP, with_field
from raftnow.firmware.storage import nvs
from raftnow.raft import message as codes
from raftnow.raft.core import Busy
from raftnow.raft.message import const
from raftnow.raft.wire import STATUS_DATA_MAX

# Header of an app status. Four app numbers: this node's, the cluster's, the previous one, and the
# one being downloaded. Then: seconds since the last switch; free flash in KB if that is not enough,
# else 0; length in bytes of the bitmap of missing chunks that follows.
HEAD = "<IIIIIHB"
_RARELY_MS = const(5000)
_REPORT_EVERY_MS = const(1000)
_REPORTS = const(30)


class AppManager:
    """The manager of one node's app.

    Args:
        replica: A firmware.replica.Replica.
        status: A firmware.status.Status.
        files: A firmware.storage.files.Files.
        numbers: A firmware.storage.nvs.NvsIntegers.

    Attributes:
        runs: The number of the app that this node must run, or 0 if none was deployed.
    """

    def __init__(self, replica, status, files, numbers):
        self._replica = replica
        self._status = status
        self.files = files
        self._numbers = numbers
        self._deployment = None  # created on first use
        self.running_app = numbers.get(nvs.APP)
        if self.running_app:
            from raftnow.firmware.apps import app_files

            if not app_files.is_intact(files, self.running_app):
                self.running_app = 0
        self._since_ms = replica.now_ms()
        self._module = ""  # name of the running module, or empty
        self._error = b""  # its last error
        self.rollback_error = b""  # the error of the newer app that was rolled back
        self._reports_left = 0  # remaining failure reports to send to the leader
        self._report_ms = 0
        self._failed_nodes = []  # leader only: nodes that have reported a failure

    def tick(self, now_ms):
        """Switch apps, download and report as needed. Return the next deadline (ms)."""
        raft = self._replica.raft
        metadata = raft.sessions.metadata
        app = metadata[APP]
        missing = 0
        if app != self.running_app and raft.is_current():
            missing = app
            if self.deployment().holds(app):
                self._change(app, metadata[PREVIOUS_APP], now_ms)
        due_ms = now_ms + _RARELY_MS
        if self._reports_left:
            due_ms = min(due_ms, self._report_failure(raft, now_ms))
        if self._deployment is None:
            return due_ms
        return min(due_ms, self._deployment.tick(missing, now_ms))

    def deployment(self):
        """Return this node's firmware.apps.deploy.Deployment, creating it on first use."""
        if self._deployment is None:
            from raftnow.firmware.apps.deploy import Deployment

            self._deployment = Deployment(
                self._replica.raft, self.files, lambda: self.running_app, self._on_push
            )
        return self._deployment

    def _on_push(self) -> None:
        self.rollback_error = b""

    def _change(self, app, before, now_ms):
        self._numbers.set(nvs.APP, app)
        # `app` equals `before` only after the leader has rolled back a newer app.
        self.rollback_error = self._error if app == before else b""
        self._error = b""
        self.running_app = app
        self._since_ms = now_ms
        self._reports_left = 0
        self._failed_nodes.clear()
        self.deployment().remove_old()

    def is_outdated(self) -> bool:
        """Return True if this node is still downloading the cluster's current app."""
        return self._replica.raft.sessions.metadata[APP] != self.running_app

    # Reports from the app runner.

    def started(self, module):
        """Record that `module` is running without errors. An empty name means no app."""
        self._module = module
        if self._error:
            self.failed("")

    def failed(self, text):
        """Record the app's error `text`, truncated to fit in a frame. An empty text clears it.

        The error is broadcast now, and included in the answer to later polls.
        """
        self._error = text.replace("\n", " ").encode()[:STATUS_DATA_MAX]
        now_ms = self._replica.now_ms()
        self._status.announce(admin.APP_STATUS, self.status(now_ms), now_ms)

    def status(self, now_ms):
        """Return the answer to a POLL for APP_STATUS.

        It consists of HEAD, the bitmap of missing chunks, the name of the running module, a
        newline, and its error. After a rollback, another newline and the error of the rolled-back
        app follow. Both errors are truncated to fit in one frame.
        """
        deployment = self._deployment
        incoming_app, missing, free_kb = (
            (0, b"", 0) if deployment is None else deployment.progress()
        )
        metadata = self._replica.raft.sessions.metadata
        app, before = metadata[APP], metadata[PREVIOUS_APP]
        since_s = (now_ms - self._since_ms) // 1000
        head = pack(
            HEAD, self.running_app, app, before, incoming_app, since_s, free_kb, len(missing)
        )
        head += missing + self._module.encode() + b"\n"
        text = self._error
        if self.rollback_error:
            # The newer app's error has priority. The other keeps enough for its file and line.
            free = max(0, STATUS_DATA_MAX - len(head) - 1)
            text = text[: max(free // 4, free - len(self.rollback_error))]
            text += b"\n" + self.rollback_error
        return (head + text)[:STATUS_DATA_MAX]

    def mark_stable(self):
        """Record that the app has run for a minute without failing, which rules out a rollback."""
        self.started(self._module)
        self._numbers.set(nvs.GOOD_APP, self.running_app)

    def give_up(self):
        """Report that the app does not work here. If most nodes do so, the cluster rolls back."""
        if self.running_app and self._numbers.get(nvs.GOOD_APP) != self.running_app:
            self._reports_left = _REPORTS
            self._report_ms = 0
            self._replica.wake(services=True)  # so that `tick` reports it at once

    def _report_failure(self, raft, now_ms):
        if now_ms >= self._report_ms:
            self._report_ms = now_ms + _REPORT_EVERY_MS
            self._reports_left -= 1
            if raft.role == codes.LEADER:
                self.note_failure(raft.identity, self.running_app)
            elif raft.leader != codes.NOBODY:
                message = raft.outbox.add(codes.ADMIN_REQUEST, raft.leader, raft.term)
                message.request = 0
                message.operation = admin.ADMIN_FAILS
                message.argument = self.running_app
        return self._report_ms

    # Leader only.

    def activate(self, number):
        """As leader, propose that all nodes switch to app `number`.

        Raises:
            Busy: The change cannot be proposed now, or this node does not have the file. In that
                case, it is possible that no node has it any more.
        """
        if not self.deployment().holds(number):
            raise Busy()
        raft = self._replica.raft
        metadata = raft.sessions.metadata
        if number != metadata[APP]:
            raft.propose_metadata(
                with_field(with_field(metadata, PREVIOUS_APP, metadata[APP]), APP, number)
            )

    def note_failure(self, peer, number):
        """As leader, record that app `number` fails on the node with identity `peer`."""
        raft = self._replica.raft
        metadata = raft.sessions.metadata
        app, before = metadata[APP], metadata[PREVIOUS_APP]
        if not number == app == self.running_app or number == before:
            return
        nodes = raft.configuration.voters + raft.configuration.learners
        self._failed_nodes = [one for one in nodes if one == peer or one in self._failed_nodes]
        if 2 * len(self._failed_nodes) > len(nodes):
            try:
                # APP then equals PREVIOUS_APP, which prevents a second rollback.
                raft.propose_metadata(with_field(metadata, APP, before))
            except Busy:
                pass  # the nodes repeat their reports
