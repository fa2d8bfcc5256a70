"""Replay protection for a client, using the nodes' HELLO handshake (firmware.node.peers)."""

from collections.abc import Callable
from random import Random

from raftnow.firmware.frame_types import HELLO
from raftnow.firmware.node.peers import Peers
from raftnow.raft.wire.framing import Codec
from raftnow.raft.wire.message import EVERYONE, Message


class Handshake:
    """The client's side of the HELLO handshake.

    Args:
        codec: The client's codec.
        send: `send(message, now_ms)` sends a frame.
        on_handshake: `on_handshake(node, epoch, now_ms)` is called when `node` has completed the
            handshake in that epoch.
    """

    def __init__(
        self,
        codec: Codec,
        send: Callable[[Message, int], int],
        on_handshake: Callable[[int, int, int], None],
    ) -> None:
        self._peers = Peers(codec, 0, Random(codec.epoch).randrange)
        self._send = send
        self._on_handshake = on_handshake

    def drop_reason(self, message: Message, now_ms: int) -> str | None:
        """Check that an authentic frame is fresh, and challenge an unverified sender with a HELLO.

        Returns:
            "replay" or "unverified" if the frame must be dropped, otherwise None.
        """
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
        # `echoed` lists the nodes whose challenges this HELLO has answered. They now accept the
        # client's frames.
        for node, epoch in echoed:
            self._on_handshake(node, epoch, now_ms)
