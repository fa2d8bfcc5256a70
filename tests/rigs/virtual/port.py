"""The serial port of a virtual board. A host can open it like a real one."""

import os
import pty
import select
import tty
from pathlib import Path

# The output buffer size in bytes. On overflow, the oldest bytes are lost, as on a real board.
_UNREAD_MAX = 1 << 16


class SerialPort:
    """A pseudo-terminal. While no program has it open, the board's output is discarded.

    Args:
        link: Where to create a symbolic link to the port, which gives it a stable name.

    Attributes:
        path: The device to open.
    """

    def __init__(self, link: Path) -> None:
        self._master, slave = pty.openpty()
        tty.setraw(slave)
        self.path = os.ttyname(slave)
        # With our copy closed, the kernel can tell whether another program has the port open.
        os.close(slave)
        os.set_blocking(self._master, False)
        self._poll = select.poll()
        self._poll.register(self._master, select.POLLIN)
        self._unread = b""
        self._link = link
        link.unlink(missing_ok=True)
        link.symlink_to(self.path)

    def fileno(self) -> int:
        return self._master

    def close(self) -> None:
        # Remove the symlink, because the kernel may reuse the device path for another terminal.
        self._link.unlink(missing_ok=True)
        os.close(self._master)

    def is_open(self) -> bool:
        """Return True if a program has the port open."""
        return not self._events() & select.POLLHUP

    def may_have_input(self) -> bool:
        """Return True if a program has the port open, or has left input behind."""
        is_closed_and_empty = self._events() == select.POLLHUP
        return not is_closed_and_empty

    def has_output(self) -> bool:
        """Return True if output is waiting for a slow reader."""
        return bool(self._unread)

    def _events(self) -> int:
        """Return the current poll flags. POLLHUP means that no program has the port open."""
        return sum(events for _, events in self._poll.poll(0))

    def read(self) -> bytes:
        """Return the pending input, or b"" if there is none."""
        try:
            return os.read(self._master, 4096)
        except OSError:
            # Nothing was typed, or the port is not open.
            return b""

    def write(self, data: bytes) -> None:
        """Send the board's output. Passing b"" only tries to flush the buffer."""
        self.write_raw(data.replace(b"\r", b"").replace(b"\n", b"\r\n"))
        if data:
            self._unread = self._unread[-_UNREAD_MAX:]

    def write_raw(self, data: bytes) -> None:
        """Like `write`, but leave the ends of lines as they are, and drop nothing."""
        if not self.is_open():
            # No program on the host has the port open, so the output is lost.
            self._unread = b""
            return
        self._unread += data
        try:
            written = os.write(self._master, self._unread)
            self._unread = self._unread[written:]
        except OSError:
            # The terminal is full, because its reader is slow.
            return

        # The data must be readable before simulated time advances. The kernel normally moves it to
        # the reading end of the terminal a little later, but does so at once when that end is
        # polled. So open the reading end and poll it.
        reader = os.open(self.path, os.O_RDONLY | os.O_NOCTTY | os.O_NONBLOCK)
        arrival = select.poll()
        arrival.register(reader, select.POLLIN)
        arrival.poll(0)
        os.close(reader)
