"""The host's `cryptolib` and the frame encryption, checked against reference libraries."""

import hmac
import itertools

import pytest
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.cmac import CMAC

from raftnow._cryptolib import aes
from raftnow.firmware.auth import SecretRing
from raftnow.raft.message import FORWARD

KEY = b"0123456789abcdef"


@pytest.mark.parametrize("size", [0, 16, 80])
def test_cbc_matches_the_reference_library(size):
    iv = bytes(range(16))
    text = bytes(range(size))
    library = Cipher(algorithms.AES(KEY), modes.CBC(iv))
    encrypted = bytearray(size)
    clear = bytearray(size)
    there = aes(KEY, 2, iv)
    back = aes(KEY, 2, iv)

    # Each call on the same object continues the chain.
    for at in range(0, size, 32):
        there.encrypt(text[at : at + 32], memoryview(encrypted)[at : at + 32])
        back.decrypt(encrypted[at : at + 32], memoryview(clear)[at : at + 32])

    assert encrypted == library.encryptor().update(text)
    assert clear == text
    with pytest.raises(ValueError):
        there.encrypt(bytes(15), bytearray(15))


@pytest.mark.parametrize("end", range(32, 241, 16))
def test_sealed_frame_matches_the_protocol_specification(end):
    frame = bytearray(itertools.islice(itertools.cycle(range(7, 250)), end)) + bytes(8)
    frame[1] = FORWARD
    text = bytes(frame)
    # Each case has a different secret, to cover both values of the carry bit with which CMAC
    # derives its subkey.
    secret = KEY + bytes([end])
    ring = SecretRing(secret)
    ring.seal(frame, end)

    def derive(use):
        return hmac.digest(secret, use, "sha256")

    aes_keys = derive(b"secrecy")
    block = Cipher(algorithms.AES(aes_keys[:16]), modes.ECB()).encryptor().update
    chain = Cipher(algorithms.AES(aes_keys[16:]), modes.CBC(block(text[:16]))).encryptor().update
    expected = text[:16] + chain(text[16:end])
    cmac = CMAC(algorithms.AES(derive(b"tag")[:16]))
    cmac.update(expected)

    assert frame == expected + cmac.finalize()[:8]
    assert ring.open(frame, end, 0)[:end] == text[:end]
