"""Secret rotation. `raftnow cluster rotate-secret` installs the next secret on each board by USB.

A node that has both secrets sends with the old one until it receives an authentic frame under the
next one. The first such frame is sent only once all nodes have the next secret. The receiver then
deletes the old secret, and its own frames make the others do the same. The secret itself is never
sent by radio.
"""

from binascii import crc32

from raftnow.firmware.auth import SecretRing

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.firmware.config import Config
    from raftnow.firmware.interfaces import Integers
    from raftnow.raft.interfaces import Buffer

_SECRET_NUMBERS = 16
# The name of a persistent integer. When the node switches to the next secret, it saves that
# secret's checksum there.
_SWITCHED = "key"


class RotatingSecretRing(SecretRing):
    """A SecretRing that switches to the next secret when a peer first uses it.

    Args:
        config: A firmware.config.Config with a `next_secret`.
        numbers: The firmware.interfaces.Integers in which the switch is persisted.
    """

    def __init__(self, config: "Config", numbers: "Integers") -> None:
        super().__init__(config.secret, config.secret_number)
        self._next_number = (config.secret_number + 1) % _SECRET_NUMBERS
        self._numbers = numbers
        assert config.next_secret is not None
        self._checksum = crc32(config.next_secret) & 0x3FFFFFFF
        self.add(self._next_number, config.next_secret)
        # If this checksum is already saved, the node switched secrets before it restarted.
        if numbers.get(_SWITCHED) == self._checksum:
            self._switch()

    def open(self, frame: "Buffer", end: int, secret_number: int) -> memoryview | None:
        """Open a frame as SecretRing does. If it uses the next secret, switch to that secret."""
        plaintext = super().open(frame, end, secret_number)
        # The ring holds at most two secrets, so one that is not the current secret is the next.
        if plaintext is not None and secret_number != self.secret_number:
            self._numbers.set(_SWITCHED, self._checksum)
            self._switch()
        return plaintext

    def _switch(self) -> None:
        """Delete the old secret, and send with the next one."""
        secret = self.secrets[self._next_number]
        self.secrets.clear()
        self.seals.clear()
        self.secret_number = self._next_number
        self.add(self._next_number, secret)
