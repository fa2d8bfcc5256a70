"""MicroPython's `cryptolib` for the browser, where `cryptography` cannot be installed.

It uses the JavaScript package @noble/ciphers, which host_ui/web_ui/python.js loads.
"""

import sys

import noble_aes  # a JavaScript module
from pyodide.ffi import to_js

_ECB = 1


class aes:  # noqa: N801  MicroPython's name
    """An AES cipher. `mode` is 1 (ECB) or 2 (CBC, single use, with a 16-byte `iv`)."""

    def __init__(self, key: bytes, mode: int, iv: bytes = b"") -> None:
        self._key = to_js(bytes(key))
        self._iv = None if mode == _ECB else to_js(bytes(iv))

    def encrypt(self, data: bytes | bytearray | memoryview, out: bytearray | memoryview) -> None:
        """Encrypt `data`, a multiple of 16 bytes, into `out`, which may be the same buffer."""
        out[: len(data)] = self._crypt("encrypt", data)

    def decrypt(self, data: bytes | bytearray | memoryview, out: bytearray | memoryview) -> None:
        """Decrypt `data` into `out`, with the same constraints as `encrypt`."""
        out[: len(data)] = self._crypt("decrypt", data)

    def _crypt(self, direction: str, data: bytes | bytearray | memoryview) -> bytes:
        """Call JavaScript to encrypt or decrypt `data`. `direction` says which."""
        return noble_aes.turn(direction, self._key, self._iv, to_js(bytes(data))).to_bytes()


sys.modules["cryptolib"] = sys.modules[__name__]
