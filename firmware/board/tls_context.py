"""`tls.SSLContext` as an app and the module `ssl` see it: it encrypts the chip's own socket.

The node does not run while that socket waits, so TLS blocks the node. The stack has no space for a
step of the node inside a call of mbedTLS, and a cancellation must not unwind that library.
"""

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any


class SSLContext:
    """A proxy for the chip's class. Setting `verify_mode` on a subclass would have no effect."""

    original: "Any" = None  # The module firmware.board.app_tls sets this to the chip's class.

    def __init__(self, protocol: int) -> None:
        object.__setattr__(self, "_context", self.original(protocol))

    def __getattr__(self, name: str) -> "Any":
        return getattr(self._context, name)

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self._context, name, value)

    def wrap_socket(self, sock: "Any", **options: object) -> "Any":
        """Wrap `sock` in TLS. A `waiting_socket` is replaced by the chip's socket inside it."""
        if hasattr(sock, "hand_over"):
            sock = sock.hand_over()
        return self._context.wrap_socket(sock, **options)
