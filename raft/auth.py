"""Frames are encrypted, then authenticated: only those who have the cluster secret can read or make
them.

    0                16                                   end        end + 8
    | header, in clear | AES-128, CBC; rest of a block: XOR | HMAC-SHA256 |

The first 16 bytes name the sender and its clock, so no two frames have the same ones. Encrypted,
they are the initialization vector of CBC (NIST SP 800-38A, appendix C). If the last block is not
full, it is combined by XOR with the encryption of the block before, so that no frame grows.

MicroPython has no `hmac`. The two padded key blocks are made once, and a tag takes two hashes (RFC
2104, the first 8 bytes).
"""

from hashlib import sha256

from raftnow.raft.message import ANNOUNCE, DISCOVER, const

try:
    from cryptolib import aes
except ImportError:  # CPython
    from raftnow._cryptolib import aes

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.raft.interfaces import Buffer

_HASH_BLOCK = const(64)
_BLOCK = const(16)
_ECB = const(1)
_CBC = const(2)
_TAG_SIZE = const(8)
_FRAME_MAX = const(250)
_DISCOVERY = const(16)  # added to the number of a secret: the seal for Discover and Announce


def network_name(name: str, generation: int) -> str:
    """The name of a cluster on the air. `raftnow cluster recover` begins the next generation of a
    cluster, which has another name: nodes of the one before do not belong to it."""
    return name if generation == 1 else "%s#%d" % (name, generation)


def cluster_hash(name: str) -> int:
    """16 bits of SHA-256 over a cluster's network name: with them, nodes ignore frames of other
    clusters without any decryption."""
    digest = sha256(name.encode()).digest()
    return digest[0] | digest[1] << 8


class Authenticator:
    """HMAC-SHA256 with `mac_key`, of at most 64 bytes."""

    def __init__(self, mac_key: bytes) -> None:
        self._inner = bytearray(_HASH_BLOCK)
        self._outer = bytearray(_HASH_BLOCK)
        for i in range(_HASH_BLOCK):
            byte = mac_key[i] if i < len(mac_key) else 0
            self._inner[i] = byte ^ 0x36
            self._outer[i] = byte ^ 0x5C

    def digest(self, data: "Buffer") -> bytes:
        """The HMAC of `data`, 32 bytes."""
        inner = sha256(self._inner)
        inner.update(data)
        outer = sha256(self._outer)
        outer.update(inner.digest())
        return outer.digest()

    def sign(self, view: memoryview, end: int) -> None:
        """Write the tag of view[:end], 8 bytes, behind it."""
        view[end : end + _TAG_SIZE] = self.digest(view[:end])[:_TAG_SIZE]

    def verify(self, view: memoryview, end: int) -> bool:
        """True if view[:end] has its tag behind it. That takes as long for a wrong one."""
        tag = self.digest(view[:end])
        wrong = 0
        for i in range(_TAG_SIZE):
            wrong |= tag[i] ^ view[end + i]
        return wrong == 0


def derive(secret: bytes, use: bytes) -> bytes:
    """A key of 32 bytes for one `use` (bytes) of `secret`. It does not reveal `secret`, or other
    uses."""
    return Authenticator(secret).digest(use)


class _Seal:
    """Encrypts and signs frames with the keys derived from one secret."""

    def __init__(self, secret: bytes) -> None:
        aes_keys = derive(secret, b"secrecy")
        self._first = aes(aes_keys[:_BLOCK], _ECB)
        self._chain_aes_key = aes_keys[_BLOCK:]
        self.authenticator = Authenticator(derive(secret, b"tag"))
        self._mix = bytearray(_BLOCK)

    def encrypt(self, view: memoryview, end: int) -> None:
        """Encrypt view[16:end] in place."""
        whole = end - end % _BLOCK
        if whole > _BLOCK:
            body = view[_BLOCK:whole]
            self._chain(view).encrypt(body, body)
        self._mix_rest(view, view, whole, end)

    def decrypt(self, view: memoryview, clear: memoryview, end: int) -> None:
        """Decrypt `clear`, which is a copy of view[:end], in place."""
        whole = end - end % _BLOCK
        if whole > _BLOCK:
            body = clear[_BLOCK:whole]
            self._chain(view).decrypt(body, body)
        self._mix_rest(view, clear, whole, end)

    def _chain(self, view: memoryview) -> aes:
        self._first.encrypt(view[:_BLOCK], self._mix)
        return aes(self._chain_aes_key, _CBC, self._mix)

    def _mix_rest(self, encrypted: memoryview, view: memoryview, whole: int, end: int) -> None:
        if whole == end:
            return
        mix = self._mix
        self._first.encrypt(encrypted[whole - _BLOCK : whole], mix)
        size = end - whole
        rest = int.from_bytes(view[whole:end], "little") ^ int.from_bytes(mix[:size], "little")
        view[whole:end] = rest.to_bytes(size, "little")


class SecretRing:
    """The cluster secret, and during a secret rotation also the next one. Their numbers are 0 to
    15.

    `secret_number`: of the secret for our own frames; frames with any secret in the ring are read.
    DISCOVER and ANNOUNCE have a key that is derived from the cluster secret, the discovery key. A
    collector has only that one (`only_discovery`).
    """

    def __init__(self, secret: bytes, secret_number: int = 0, only_discovery: bool = False) -> None:
        self.secret_number = secret_number
        self._only_discovery = only_discovery
        self._secrets = {}
        self._seals = {}  # {number of the secret: _Seal}
        self._clear = bytearray(_FRAME_MAX)
        self._clear_view = memoryview(self._clear)
        self.add(secret_number, secret)

    def add(self, secret_number: int, secret: bytes) -> None:
        """Also read frames of secret `secret_number`. `secret`: 16 to 64 bytes, else ValueError."""
        if not 16 <= len(secret) <= _HASH_BLOCK:
            raise ValueError("a cluster secret has 16 to 64 bytes, this one has %d" % len(secret))
        self._secrets[secret_number] = secret
        self._seals.pop(secret_number, None)
        self._seals.pop(secret_number + _DISCOVERY, None)

    def has(self, secret_number: int) -> bool:
        return secret_number in self._secrets

    def discovery_key(self, secret_number: int) -> bytes:
        """The key of 32 bytes that a collector gets."""
        return derive(self._secrets[secret_number], b"discovery")

    def _seal_for(self, kind: int, secret_number: int) -> _Seal:
        """The _Seal of a type of frame, made when it is first needed."""
        is_discovery = kind == DISCOVER or kind == ANNOUNCE  # a tuple would be made each time
        slot = secret_number + _DISCOVERY if is_discovery else secret_number
        if slot not in self._seals:
            derived = is_discovery and not self._only_discovery
            secret = self.discovery_key(secret_number) if derived else self._secrets[secret_number]
            self._seals[slot] = _Seal(secret)
        return self._seals[slot]

    def seal(self, buf: bytearray | memoryview, end: int) -> None:
        """Encrypt the frame buf[:end], and write its tag to buf[end:end + 8]."""
        view = memoryview(buf)
        seal = self._seal_for(buf[1], self.secret_number)
        seal.encrypt(view, end)
        seal.authenticator.sign(view, end)

    def open(self, frame: "Buffer", end: int, secret_number: int) -> bytearray | None:
        """frame[:end], decrypted, in a buffer that the next call uses again; None if its tag is
        wrong."""
        view = memoryview(frame)
        seal = self._seal_for(frame[1], secret_number)
        if not seal.authenticator.verify(view, end):
            return None
        self._clear_view[:end] = view[:end]
        seal.decrypt(view, self._clear_view, end)
        return self._clear
