"""Protects a client against recorded frames, with the same HELLO frames as nodes
(firmware.membership.peers)."""

from collections.abc import Callable
from random import Random

from raftnow.firmware.membership.peers import Peers
from raftnow.raft.message import EVERYONE, HELLO, Message
from raftnow.raft.wire import Codec


class Handshake:
    """`codec`: the client's own. `send(message, now_ms)` sends a frame. `introduced(node, epoch,
    now_ms)` is called when node `node`, in that epoch, has come to know this client."""

    def __init__(
        self,
        codec: Codec,
        send: Callable[[Message, int], int],
        introduced: Callable[[int, int, int], None],
    ):
        self._peers = Peers(codec, 0, Random(codec.epoch).randrange)
        self._send = send
        self._introduced = introduced

    def drop_reason(self, message: Message, now_ms: int) -> str | None:
        """Why an authentic frame does not count: "replay" or "unverified". None: it is fresh. If
        that is not certain, a HELLO asks the sender."""
        reason = self._peers.drop_reason(message, now_ms)
        self.tick(now_ms)
        return reason

    def tick(self, now_ms: int) -> None:
        """Send a HELLO if one is due."""
        if self._peers.due_ms is None or now_ms < self._peers.due_ms:
            return
        hello = Message()
        hello.type = HELLO
        hello.dst = EVERYONE
        echoed = self._peers.fill(hello, now_ms)
        self._send(hello, now_ms)
        for node, epoch in echoed:
            self._introduced(node, epoch, now_ms)
