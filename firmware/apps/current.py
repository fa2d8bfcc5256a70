"""Which app this node runs, and which patch to the firmware.

All nodes share the numbers of both (raft.sessions). The leader changes a number, and when that is
committed, all nodes change their app. A node that was off does so when it has caught up and
has all chunks (firmware.apps.deploy). The runner of apps reads `runs`, and reports:

    started -> (failed -> started)... -> works: it ran well for a minute, and stays
                                      -> give_up: if most nodes report this, all return to the
                                         app before

A patch (firmware.apps.patches) arrives in the same way. A node uses it after its next restart.
A client requests that for one node after another.
"""

from struct import pack

from raftnow.firmware import admin
from raftnow.firmware.metadata import APP, PATCH, PREVIOUS_APP, with_field
from raftnow.firmware.storage import nvs
from raftnow.raft import message as codes
from raftnow.raft.core import Busy
from raftnow.raft.message import const
from raftnow.raft.wire import FREE_IN_STATUS

# Numbers of four apps: the one that runs here, the one that the cluster runs, the one before,
# the one that arrives. Then seconds since the change; free KB if they are too few, else 0; how many
# bytes of bits for missing chunks follow.
HEAD = "<IIIIIHB"
_RARELY_MS = const(5000)
_REPORT_EVERY_MS = const(1000)
_REPORTS = const(30)
_ANSWER_MS = const(100)
_TRIAL_MS = const(30_000)  # a client waits longer than this for a node to come back


class AppManager:
    """App and patch of one node. `replica`: a firmware.replica.Replica; `status`: a
    firmware.status.Status; `files`: a firmware.storage.files.Files; `numbers`: a
    firmware.storage.nvs.NvsIntegers; `restart(why)`: reset the chip.

    `runs`: number of the app that this node has to run, 0 if the cluster has given it none.
    """

    def __init__(self, replica, status, files, numbers, restart):
        self._replica = replica
        self._status = status
        self.files = files
        self._numbers = numbers
        self._restart = restart
        self._deployment = None  # made when it is first needed
        self.runs = numbers.get(nvs.APP)
        if self.runs:
            from raftnow.firmware.apps import app_files

            if not app_files.is_intact(files, self.runs):
                self.runs = 0
        self._since_ms = replica.now_ms()
        self._module = ""  # name of the module that runs, empty if none does
        self._error = b""  # what went wrong with it
        self.rollback_error = b""  # what went wrong with the newer app that was given up
        self._reports_left = 0  # how often to report to the leader that the app fails here
        self._report_ms = 0
        self._failed_nodes = []  # leader: nodes that report a failure
        patch = numbers.get(nvs.PATCH)
        self._patch = abs(patch)  # the patch for the next start
        self._is_on_trial = patch > 0 and patch != numbers.get(nvs.GOOD_PATCH)
        self._restart_ms = 0  # when to restart for a patch, 0: no restart was requested
        self._restart_with = 0  # number of that patch, which this node must have first

    def tick(self, now_ms):
        """Do what is due; return when there is more to do."""
        raft = self._replica.raft
        metadata = raft.sessions.metadata
        app, before, patch = metadata[APP], metadata[PREVIOUS_APP], metadata[PATCH]
        missing = 0
        if raft.is_current():
            if app != self.runs:
                missing = app
                if self.deployment().holds(app):
                    self._change(app, before, now_ms)
            elif patch != self._patch:
                missing = patch
                if self.deployment().holds(patch):
                    self._numbers.set(nvs.PATCH, patch)
                    self._patch = patch
        if self._is_on_trial:
            self._check_patch(now_ms)
        due_ms = now_ms + _RARELY_MS
        if self._restart_ms and self._patch == self._restart_with:
            if now_ms >= self._restart_ms:
                # Try it again, even if it has failed before.
                self._numbers.set(nvs.PATCH, self._patch)
                self._restart("to take patch %d" % self._patch)
            due_ms = self._restart_ms
        if self._reports_left:
            due_ms = min(due_ms, self._report_failure(raft, now_ms))
        if self._deployment is None:
            return due_ms
        return min(due_ms, self._deployment.tick(missing, now_ms))

    def deployment(self):
        """The firmware.apps.deploy.Deployment of this node."""
        if self._deployment is None:
            from raftnow.firmware.apps.deploy import Deployment

            self._deployment = Deployment(
                self._replica.raft, self.files, lambda: self.runs, self._on_push
            )
        return self._deployment

    def _on_push(self) -> None:
        self.rollback_error = b""

    def _change(self, app, before, now_ms):
        self._numbers.set(nvs.APP, app)
        # `app` and `before` are the same only after the leader has given up a newer app.
        self.rollback_error = self._error if app == before else b""
        self._error = b""
        self.runs = app
        self._since_ms = now_ms
        self._reports_left = 0
        self._failed_nodes.clear()
        self.deployment().remove_old()

    def is_outdated(self) -> bool:
        """True if the cluster runs another app than this node, which is still fetching it."""
        return self._replica.raft.sessions.metadata[APP] != self.runs

    # What the runner of apps reports.

    def started(self, module):
        """`module` runs from now on, without errors so far. Empty: no app runs."""
        self._module = module
        if self._error:
            self.failed("")

    def failed(self, text):
        """The app has failed with the error `text`. Tells everybody now, and each client that asks
        later. Cuts `text` to fit into a frame. Empty: the error is over."""
        self._error = text.replace("\n", " ").encode()[:FREE_IN_STATUS]
        now_ms = self._replica.now_ms()
        self._status.announce(admin.APP_STATUS, self.status(now_ms), now_ms)

    def status(self, now_ms):
        """The answer to a POLL for APP_STATUS: HEAD, the bits of missing chunks, the name of the
        module that runs, a newline, and its error. If a newer app was rolled back, another newline
        and the error of that app follow. Both errors are cut to fit into one frame."""
        deployment = self._deployment
        coming, missing, free_kb = (0, b"", 0) if deployment is None else deployment.progress()
        metadata = self._replica.raft.sessions.metadata
        app, before = metadata[APP], metadata[PREVIOUS_APP]
        since_s = (now_ms - self._since_ms) // 1000
        head = pack(HEAD, self.runs, app, before, coming, since_s, free_kb, len(missing))
        head += missing + self._module.encode() + b"\n"
        text = self._error
        if self.rollback_error:
            # The newer error matters more. The older one keeps enough for its file and line.
            free = max(0, FREE_IN_STATUS - len(head) - 1)
            text = text[: max(free // 4, free - len(self.rollback_error))]
            text += b"\n" + self.rollback_error
        return (head + text)[:FREE_IN_STATUS]

    def mark_stable(self):
        """The app has run well for a minute: do not return to the one before any more."""
        self.started(self._module)
        self._numbers.set(nvs.GOOD_APP, self.runs)

    def give_up(self):
        """The app does not work on this node. If most nodes report that, all return to the
        one before."""
        if self.runs and self._numbers.get(nvs.GOOD_APP) != self.runs:
            self._reports_left = _REPORTS
            self._report_ms = 0
            self._replica.wake()  # so that `tick` reports it at once

    def _report_failure(self, raft, now_ms):
        if now_ms >= self._report_ms:
            self._report_ms = now_ms + _REPORT_EVERY_MS
            self._reports_left -= 1
            if raft.role == codes.LEADER:
                self.note_failure(raft.identity, self.runs)
            elif raft.leader != codes.NOBODY:
                message = raft.outbox.add(codes.ADMIN_REQUEST, raft.leader, raft.term)
                message.request = 0
                message.operation = admin.ADMIN_FAILS
                message.argument = self.runs
        return self._report_ms

    # The leader's part.

    def activate(self, operation, number):
        """Leader: make all nodes run app `number`, or use that patch. Raises Busy, also if
        this node does not have it: then perhaps no node has it any more."""
        if not self.deployment().holds(number):
            raise Busy()
        raft = self._replica.raft
        metadata = raft.sessions.metadata
        if operation == admin.ADMIN_RUN and number != metadata[APP]:
            raft.propose_metadata(
                with_field(with_field(metadata, PREVIOUS_APP, metadata[APP]), APP, number)
            )
        elif operation == admin.ADMIN_PATCH and number != metadata[PATCH]:
            raft.propose_metadata(with_field(metadata, PATCH, number))

    def note_failure(self, peer, number):
        """Leader: app `number` does not work on the node with identity `peer`."""
        raft = self._replica.raft
        metadata = raft.sessions.metadata
        app, before = metadata[APP], metadata[PREVIOUS_APP]
        if not number == app == self.runs or number == before:
            return
        nodes = raft.configuration.voters + raft.configuration.learners
        self._failed_nodes = [one for one in nodes if one == peer or one in self._failed_nodes]
        if 2 * len(self._failed_nodes) > len(nodes):
            try:
                # Both numbers are the same from now on, so this app is not given up in turn.
                raft.propose_metadata(with_field(metadata, APP, before))
            except Busy:
                pass  # the nodes repeat their reports

    # Patches.

    def restart(self, number):
        """Restart this node with patch `number`, unless it runs with that already."""
        from raftnow.firmware.apps import patches

        if patches.installed != number:
            self._restart_with = number
            # first, the client gets its answer
            self._restart_ms = self._replica.now_ms() + _ANSWER_MS

    def _check_patch(self, now_ms):
        """The patch is used for the first time. If this node finds no leader with it, it restarts
        without: nobody could correct the patch by radio."""
        if self._replica.raft.leader != codes.NOBODY:
            self._numbers.set(nvs.GOOD_PATCH, self._patch)
            self._is_on_trial = False
        elif now_ms - self._replica.started_ms >= _TRIAL_MS:
            self._numbers.set(nvs.PATCH, -self._patch)
            self._restart("with patch %d it finds no leader" % self._patch)
