"""The part of MicroPython's `cryptolib` that `raft.auth` needs, for CPython.

The AES is that of the package `cryptography`. Creating its cipher takes longer than encrypting a
frame, so each key keeps one, and this file does the CBC chaining.
"""

from functools import lru_cache

_ECB, _CBC = 1, 2
_BLOCK = 16


@lru_cache(maxsize=256)
def _blocks(key):
    """(encrypt, decrypt) for single blocks, without chaining."""
    from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

    cipher = Cipher(algorithms.AES(key), modes.ECB())
    return cipher.encryptor().update, cipher.decryptor().update


def _xor(one, other):
    mixed = int.from_bytes(one, "little") ^ int.from_bytes(other, "little")
    return mixed.to_bytes(len(one), "little")


class aes:  # noqa: N801  its name in MicroPython
    """AES with `key`, in `mode` 1 (ECB) or 2 (CBC, with the 16 bytes `iv`). Raises ValueError."""

    def __init__(self, key, mode, iv: bytes | bytearray = bytes(_BLOCK)):
        if len(key) not in (16, 32) or mode not in (_ECB, _CBC) or len(iv) != _BLOCK:
            raise ValueError("key, mode or iv")
        self._encrypt, self._decrypt = _blocks(bytes(key))
        self._is_chained = mode == _CBC
        self._last = bytes(iv)

    def encrypt(self, data, out):
        """Encrypt `data` into `out`, which may be the same buffer. Raises ValueError if its length
        is not a multiple of 16."""
        size = _whole(data)
        if not self._is_chained:
            out[:size] = self._encrypt(data)
            return
        for at in range(0, size, _BLOCK):
            self._last = self._encrypt(_xor(data[at : at + _BLOCK], self._last))
            out[at : at + _BLOCK] = self._last

    def decrypt(self, data, out):
        """The reverse of `encrypt`."""
        size = _whole(data)
        clear = self._decrypt(data)
        if self._is_chained:
            before = self._last + bytes(data)
            self._last = before[size:]
            clear = _xor(clear, before[:size])
        out[:size] = clear


def _whole(data):
    if len(data) % _BLOCK:
        raise ValueError("blksize % 16")
    return len(data)
