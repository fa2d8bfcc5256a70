"""A mock of the chip's bootloader, for the real esptool."""

import queue
import threading
from unittest.mock import patch

from esp32_mock_bootloader import protocol, server

# The mock has one flash id for all its sessions, and the flasher talks to several boards at once.
_FLASH_ID_LOCK = threading.Lock()


class Bootloader:
    """One session of the mock bootloader. Its thread runs only during `exchange`."""

    flash_id: int | None = None  # Set this for a flash chip that is broken.

    def __init__(self, chip: str, flash: server.FlashImage) -> None:
        self._requests = queue.SimpleQueue()
        self._replies = queue.SimpleQueue()
        self._output = b""
        if self.flash_id is None:
            # The third byte of a flash chip's id is the logarithm of its size.
            size_byte = len(flash.data).bit_length() - 1
            self.flash_id = size_byte << 16 | protocol.MOCK_FLASH_ID & 0xFFFF
        connection = server.BootloaderConnection(sock=self)  # pyright: ignore[reportArgumentType]
        arguments = connection, threading.Event(), chip
        options = {"flash": flash, "exit_on_disconnect": True}
        self._thread = threading.Thread(target=server.handle_client, args=arguments, kwargs=options)
        self._thread.daemon = True
        self._thread.start()
        # Wait until the mock asks for its first request.
        self._replies.get()

    def exchange(self, data: bytes) -> bytes:
        with _FLASH_ID_LOCK, patch.object(protocol, "MOCK_FLASH_ID", self.flash_id):
            self._requests.put(data)
            return self._replies.get(timeout=60)

    def end(self) -> None:
        self._requests.put(b"")  # As on a socket, reading b"" means that the connection is closed.
        self._thread.join()

    # The mock bootloader uses this object as its socket, through the following methods.

    def recv(self, size: int) -> bytes:
        """Hand the mock's output to `exchange`, and wait for the host's next request."""
        self._replies.put(self._output)
        self._output = b""
        data = self._requests.get()
        if not data:
            # `end` has closed the connection. Put its b"" back, so that later calls get it too.
            self._requests.put(data)
        return data

    def sendall(self, data: bytes) -> None:
        self._output += data

    def settimeout(self, seconds: float) -> None:
        pass

    def close(self) -> None:
        pass
