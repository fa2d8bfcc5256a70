"""Gets an app to all nodes by radio, in chunks.

The client (`raftnow app push`) broadcasts each chunk once. Then it asks the nodes which chunks they
miss, and repeats those. At last it asks the leader to run the app on all nodes
(firmware.apps.current). A node that was off meanwhile asks the other nodes for the chunks:

    client                 node                   node that was off          node
     | ---- APP_CHUNK -----> |                     | -- POLL for a chunk ----> |
     | --- POLL: missing? -> |                     | <---- APP_CHUNK --------- |  for all
     | ---- ADMIN_RUN -----> |  leader

A node accepts only chunks of the app that it wants. Only a client can make it want another one.
This module is loaded when it is first needed.
"""

from raftnow.firmware import admin
from raftnow.firmware.apps import app_files
from raftnow.raft import message as codes
from raftnow.raft.message import const

SPARE_KB = 8  # stay free on the flash, for the crash log
_ALL_MISSING = b"\xff" * 32
_FIRST_MISSING = b"\x01"
_CHECK_CHUNKS = const(8)  # chunks that are checked together, then the node does other work
_CHECK_PAUSE_MS = const(5)
_PAUSE_MS = const(25)  # after each chunk, so that they use a tenth of the channel
_ANSWER_MS = const(100)
_RARELY_MS = const(5000)  # between two questions if nobody answers
_TRIES = const(3)  # questions to one node, then another one is asked
_TRIES_MAX = const(60)  # after this many questions without an answer, ask rarely
_PUSH_MS = const(3000)  # a client that has sent nothing for this time has given up


class Deployment:
    """What one node does to get apps and patches.

    Args:
        raft: The core.
        files: A firmware.storage.files.Files.
        running: Returns the number of the app that this node runs.
        on_push: Is called when a client begins to send another app or patch.
    """

    def __init__(self, raft, files, running, on_push):
        self._raft = raft
        self._running = running
        self._on_push = on_push
        self._files = files
        # Numbers of the complete apps; the one that was wanted last is at the end.
        self._complete = app_files.numbers(files)
        self._wanted = 0  # number of the app whose chunks we accept
        self._download = None  # the app_files.Download of that app
        self._check = None  # checks the download when it is complete
        self._free_kb = 0  # free KB if that was too little for an app, else 0
        self._pushed_ms = -_PUSH_MS  # when a client last sent a chunk
        self._due_ms = 0  # when to ask for the next chunk
        self._tries = 0  # questions since a node has last answered
        self._peer_position = 0  # which node to ask

    def holds(self, number):
        """True if app `number` is complete on this node, or is 0."""
        return not number or number in self._complete

    def tick(self, missing, now_ms):
        """Do what is due; return when there is more to do. `missing`: number of the app that
        the cluster runs and this node lacks, 0 if none."""
        if self._check is not None:
            self._continue_check()
            return now_ms + _CHECK_PAUSE_MS
        if not missing:
            return now_ms + _RARELY_MS
        if now_ms >= self._due_ms and now_ms - self._pushed_ms >= _PUSH_MS:
            self._ask(missing, now_ms)
        return max(now_ms + _PAUSE_MS, self._due_ms)

    def _continue_check(self):
        assert self._check is not None
        for _ in range(_CHECK_CHUNKS):
            found = next(self._check)
            if found is not None:
                self._check = self._download = None
                if found:
                    self._complete.append(self._wanted)
                else:
                    # the copy of that node may be damaged: ask another one
                    self._peer_position += 1
                return

    def on_app_chunk(self, message):
        """Handle a APP_CHUNK."""
        number, now_ms = message.digest, self._raft.now_ms
        if self._check is not None:
            return
        if number != self._wanted:
            # While one client sends an app, another client has to wait.
            is_busy = self._download is not None and now_ms - self._pushed_ms < _PUSH_MS
            if is_busy or message.src < codes.FIRST_CLIENT_ID:
                return
            self._want(number)
            self._on_push()
        if self.holds(number):
            return
        try:
            if self._download is None:
                self.remove_old()
                free_kb = self._files.free_kb()
                is_short = free_kb < message.total // 1024 + SPARE_KB
                self._free_kb = free_kb if is_short else 0
                if is_short:
                    raise OSError("there is no space for it")
                self._download = app_files.Download(self._files, number, message.total)
            if self._download.lacks(message.offset):  # if not, it may be a recording
                self._tries = 0
                # At a random time, so that nodes that lack the same chunk do not ask together.
                self._due_ms = now_ms + _PAUSE_MS + self._raft.random_below(_PAUSE_MS)
                if message.src >= codes.FIRST_CLIENT_ID:
                    self._pushed_ms = now_ms
            if self._download.take(message.offset, message.data):
                self._check = self._download.check()
        except OSError as error:
            print("raftnow: app %d cannot be saved: %s" % (number, error))
            self._want(0)
            self._due_ms = now_ms + _RARELY_MS

    def _want(self, number):
        if self._download is not None:
            self._download.close()
            self._download = None
        if number in self._complete:
            self._complete.remove(number)
            self._complete.append(number)
        self._wanted = number

    def remove_old(self):
        """Delete apps that are not needed any more.

        These stay: the one that runs, those that the cluster may run or return to, and the one that
        was wanted last, as its client may not have requested it yet. All stay while this node does
        not know what the cluster runs."""
        if not self._raft.is_current():
            return
        kept = self._complete[-1:] + [self._running()] + list(self._raft.sessions.metadata)
        for number in self._complete[:]:
            if number not in kept:
                self._complete.remove(number)
                app_files.remove(self._files, number)

    def _ask(self, number, now_ms):
        """Ask a node for the next chunk: always the same node, as long as it answers."""
        raft = self._raft
        if number != self._wanted:
            self._want(number)
        self._due_ms = now_ms + (_RARELY_MS if self._tries >= _TRIES_MAX else _ANSWER_MS)
        self._tries += 1
        if self._tries % _TRIES == 0:
            self._peer_position += 1
        configuration = raft.configuration
        others = [peer for peer in configuration.identities if configuration.contains(peer)]
        if raft.identity in others:
            others.remove(raft.identity)
        if others and now_ms >= raft.throttled_until_ms:
            poll = raft.outbox.add(
                codes.POLL, others[self._peer_position % len(others)] & 0xFF, raft.term
            )
            poll.request = number
            poll.part = admin.APP_CHUNKS
            poll.level = codes.STALE
            poll.offset = 0 if self._download is None else self._download.wanted()

    def on_poll(self, message):
        """Answer a POLL for a chunk."""
        number = message.request
        if number not in self._complete:
            return
        try:
            app = app_files.load(self._files, number)
            data = app.read(message.offset)
        except app_files.READ_ERRORS:  # or there is no such chunk
            return
        raft = self._raft
        chunk = raft.outbox.add(codes.APP_CHUNK, codes.EVERYONE, raft.term)
        chunk.digest = number
        chunk.total = app.total
        chunk.offset = message.offset
        chunk.data = data
        app.close()

    def progress(self):
        """(number of the app that arrives; bits of its missing chunks; free KB if that is too
        little for it, else 0)."""
        missing = b"" if self.holds(self._wanted) else _ALL_MISSING
        if self._check is not None:
            missing = _FIRST_MISSING  # the client is to ask again
        elif self._download is not None:
            missing = self._download.missing()
        return self._wanted, missing, self._free_kb
