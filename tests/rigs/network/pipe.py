"""An in-memory replacement for the UDP sockets of a collector and its client."""

from collections import deque


class End:
    """One end of an in-memory datagram pipe, with the interface of a UDP socket.

    Args:
        received: The datagrams on their way to this end.
        sent: The datagrams on their way to the other end.
    """

    def __init__(self, received: deque[bytes], sent: deque[bytes]) -> None:
        self._received = received
        self._sent = sent

    def recvfrom(self, size: int) -> tuple[bytes, str]:
        if not self._received:
            raise BlockingIOError
        return self._received.popleft(), ""

    def sendto(self, datagram: bytes, address: str) -> None:
        self.send(datagram)

    def send(self, datagram: bytes) -> None:
        self._sent.append(bytes(datagram))

    def close(self) -> None:
        pass


def pipe() -> tuple[End, End]:
    """Return the two ends of a new datagram pipe."""
    there: deque[bytes] = deque()
    back: deque[bytes] = deque()
    return End(received=back, sent=there), End(received=there, sent=back)
