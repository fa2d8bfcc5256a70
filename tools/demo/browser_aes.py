"""MicroPython's module `cryptolib` for a browser, where `cryptography` cannot be installed. Its AES
is the JavaScript package @noble/ciphers, which host_ui/web_ui/worker.js has loaded."""

import sys

import noble_aes  # written in JavaScript
from pyodide.ffi import to_js

_ECB = 1


class aes:  # noqa: N801  MicroPython writes it so
    """AES with `key`. `mode`: 1 (ECB), or 2 (CBC, for one call, with `iv` of 16 bytes)."""

    def __init__(self, key, mode, iv=b""):
        self._key = to_js(bytes(key))
        self._start = None if mode == _ECB else to_js(bytes(iv))

    def encrypt(self, data, out):
        """Encrypt `data`, a multiple of 16 bytes, into `out`, which may be the same buffer."""
        out[: len(data)] = self._turned("encrypt", data)

    def decrypt(self, data, out):
        """Decrypt `data` into `out`, as `encrypt`."""
        out[: len(data)] = self._turned("decrypt", data)

    def _turned(self, way, data):
        return noble_aes.turn(way, self._key, self._start, to_js(bytes(data))).to_bytes()


sys.modules["cryptolib"] = sys.modules[__name__]
