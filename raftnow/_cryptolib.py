"""A CPython implementation of the subset of MicroPython's `cryptolib` that `firmware.auth` uses.

AES comes from the `cryptography` package. Creating a cipher there is slower than encrypting a
frame, so one ECB cipher is cached per key, and this module does the CBC chaining itself.
"""

from collections.abc import Callable
from functools import lru_cache

_ECB, _CBC = 1, 2
_BLOCK = 16
_Buffer = bytes | bytearray | memoryview


@lru_cache(maxsize=256)
def _blocks(key: bytes) -> tuple[Callable[[_Buffer], bytes], Callable[[_Buffer], bytes]]:
    """Return the ECB (encrypt, decrypt) functions for `key`."""
    from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

    cipher = Cipher(algorithms.AES(key), modes.ECB())
    return cipher.encryptor().update, cipher.decryptor().update


def _xor(left: _Buffer, right: _Buffer) -> bytes:
    mixed = int.from_bytes(left, "little") ^ int.from_bytes(right, "little")
    return mixed.to_bytes(len(left), "little")


class aes:  # noqa: N801  its name in MicroPython
    """An AES cipher with the interface of `cryptolib.aes`.

    Args:
        key: 16 or 32 bytes.
        mode: 1 for ECB, or 2 for CBC.
        iv: The 16-byte initialization vector for CBC.

    Raises:
        ValueError: An argument is invalid.
    """

    def __init__(self, key: _Buffer, mode: int, iv: bytes | bytearray = bytes(_BLOCK)) -> None:
        if len(key) not in (16, 32) or mode not in (_ECB, _CBC) or len(iv) != _BLOCK:
            raise ValueError("key, mode or iv")
        self._encrypt, self._decrypt = _blocks(bytes(key))
        self._is_chained = mode == _CBC
        self._last = bytes(iv)

    def encrypt(self, data: _Buffer, out: bytearray | memoryview) -> None:
        """Encrypt `data` into `out`, which may be the same buffer.

        Raises:
            ValueError: The length of `data` is not a multiple of 16.
        """
        size = _checked_length(data)
        if not self._is_chained:
            out[:size] = self._encrypt(data)
            return
        data, last, encrypt = bytes(data), self._last, self._encrypt
        for at in range(0, size, _BLOCK):
            out[at : at + _BLOCK] = last = encrypt(_xor(data[at : at + _BLOCK], last))
        self._last = last

    def decrypt(self, data: _Buffer, out: bytearray | memoryview) -> None:
        """Decrypt `data` into `out`, with the same requirements as `encrypt`."""
        size = _checked_length(data)
        clear = self._decrypt(data)
        if self._is_chained:
            before = self._last + bytes(data)
            self._last = before[size:]
            clear = _xor(clear, before[:size])
        out[:size] = clear


def _checked_length(data: _Buffer) -> int:
    if len(data) % _BLOCK:
        raise ValueError("blksize % 16")
    return len(data)
