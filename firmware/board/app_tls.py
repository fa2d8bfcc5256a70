"""The module `tls` as an app and `ssl` see it. `SSLContext` comes from `tls_context`."""

# ruff: noqa: F822
# pyright: reportUnsupportedDunderAll=false
import tls as original

TYPE_CHECKING = False
if TYPE_CHECKING:
    from typing import Any

# `from tls import *` needs `__all__`, and MicroPython 1.27 does not look it up through
# `__getattr__`. The names are written out, because a constant tuple takes no heap.
__all__ = (
    "CERT_NONE",
    "CERT_OPTIONAL",
    "CERT_REQUIRED",
    "MBEDTLS_VERSION",
    "PROTOCOL_DTLS_CLIENT",
    "PROTOCOL_DTLS_SERVER",
    "PROTOCOL_TLS_CLIENT",
    "PROTOCOL_TLS_SERVER",
    "SSLContext",
)


def __getattr__(name: str) -> Any:
    if name != "SSLContext":
        return getattr(original, name)
    from raftnow.firmware.board.tls_context import SSLContext

    SSLContext.original = original.SSLContext
    return SSLContext
