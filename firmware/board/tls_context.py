"""`tls.SSLContext` as an app and the module `ssl` see it: it encrypts the chip's own socket.

Unlike a `waiting_socket`, that socket blocks the node while it waits. There are two reasons not to
run the node inside a call of mbedTLS: the stack is too small, and cancelling the app there would
raise an exception through that C library.
"""

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any


class SSLContext:
    """A proxy for the chip's class. It is no subclass, as that would ignore `verify_mode`."""

    original: Any = None  # The module firmware.board.app_tls sets this to the chip's class.

    def __init__(self, protocol: int) -> None:
        object.__setattr__(self, "_context", self.original(protocol))

    def __getattr__(self, name: str) -> Any:
        return getattr(self._context, name)

    def __setattr__(self, name: str, value: object) -> None:
        setattr(self._context, name, value)

    def wrap_socket(self, sock: Any, **options: object) -> Any:
        """Wrap `sock` in TLS. If it is a `waiting_socket`, wrap the chip's socket instead."""
        if hasattr(sock, "hand_over"):
            sock = sock.hand_over()
        return self._context.wrap_socket(sock, **options)
