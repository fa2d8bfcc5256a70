"""A CPython implementation of the subset of MicroPython's `cryptolib` that `firmware.auth` uses.

AES comes from the `cryptography` package. Creating a cipher there is slower than encrypting a
frame, so one ECB cipher is cached per key and thread, and this module does the CBC chaining itself.
The last results are cached too, which saves about 5 % where five nodes of one process open the same
frame.
"""

from collections.abc import Callable
from functools import lru_cache
from threading import get_ident

_ECB = 1
_CBC = 2
_BLOCK = 16
type _Buffer = bytes | bytearray | memoryview
type _Function = Callable[[_Buffer], bytes]


@lru_cache(maxsize=256)
def _ecb_functions(key: bytes, thread: int) -> tuple[_Function, _Function]:
    """Return the ECB (encrypt, decrypt) functions for `key`, which only `thread` may call.

    `cryptography` raises "Already borrowed" if two threads are in one of them at once.
    """
    from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

    cipher = Cipher(algorithms.AES(key), modes.ECB())
    return cipher.encryptor().update, cipher.decryptor().update


def _xor(left: _Buffer, right: _Buffer) -> bytes:
    mixed = int.from_bytes(left, "little") ^ int.from_bytes(right, "little")
    return mixed.to_bytes(len(left), "little")


@lru_cache(maxsize=256)
def _encrypt(key: bytes, iv: bytes | None, data: bytes) -> bytes:
    """Encrypt `data` with CBC or, without an `iv`, with ECB."""
    _check_length(data)
    encrypt, _ = _ecb_functions(key, get_ident())
    if iv is None:
        return encrypt(data)
    blocks = []
    for at in range(0, len(data), _BLOCK):
        # In CBC, each encrypted block is the IV of the next block.
        iv = encrypt(_xor(data[at : at + _BLOCK], iv))
        blocks.append(iv)
    return b"".join(blocks)


@lru_cache(maxsize=256)
def _decrypt(key: bytes, iv: bytes | None, data: bytes) -> bytes:
    """Undo `_encrypt`."""
    _check_length(data)
    _, decrypt = _ecb_functions(key, get_ident())
    if iv is None:
        return decrypt(data)
    previous_blocks = (iv + data)[:-_BLOCK]
    return _xor(decrypt(data), previous_blocks)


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
        self._key = bytes(key)
        self._iv = bytes(iv) if mode == _CBC else None

    def encrypt(self, data: _Buffer, out: bytearray | memoryview) -> None:
        """Encrypt `data` into `out`, which may be the same buffer.

        Raises:
            ValueError: The length of `data` is not a multiple of 16.
        """
        encrypted = _encrypt(self._key, self._iv, bytes(data))
        out[: len(encrypted)] = encrypted
        if self._iv and encrypted:
            # In CBC mode, the next call continues the chain.
            self._iv = encrypted[-_BLOCK:]

    def decrypt(self, data: _Buffer, out: bytearray | memoryview) -> None:
        """Decrypt `data` into `out`, with the same requirements as `encrypt`."""
        encrypted = bytes(data)
        out[: len(encrypted)] = _decrypt(self._key, self._iv, encrypted)
        if self._iv and encrypted:
            # In CBC mode, the next call continues the chain.
            self._iv = encrypted[-_BLOCK:]


def _check_length(data: bytes) -> None:
    """Raise ValueError, with MicroPython's message, unless `data` consists of whole blocks."""
    if len(data) % _BLOCK:
        raise ValueError("blksize % 16")
