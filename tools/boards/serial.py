"""One board that runs MicroPython, at its serial port: files, code, restarts, what it prints.

    with SerialBoard("/dev/ttyUSB0") as board:
        print(board.read("/crash.log").decode())

mpremote does the talking. A virtual board has such a port too:

    with VirtualBoards("build/virtual/mine") as boards:
        boards.add("node1", config, files=start_files(), modules=modules())
        boards.start("node1")
        with SerialBoard(boards.port("node1")) as board:
            print(board.files())
"""

import contextlib
import errno
import hashlib
import os
import struct
import time

import serial
from mpremote import transport_serial
from mpremote.transport import TransportError, TransportExecError

from raftnow.tools.boards import BoardError

_BAUD = 115200
_READ_S = 1  # the port gives up a read after so long, and is asked again
_WRITE_S = 60
_CHUNK = 1024  # bytes of a file in one command: the board holds it twice
# How to get to the prompt: with a soft reset, which frees memory; at last without one, since that
# runs boot.py again, which may take its time.
_ATTEMPTS = (True, True, False)
_PROMPT_S = 2
_STOPPED_S = 0.5  # until a program that was interrupted has said so
_ENDED = "The firmware is not running"  # firmware.health.supervisor


class NotRunning(BoardError):
    """The port is there, and nobody answers, or not as our firmware does. `said`: what came."""

    def __init__(self, text, said=""):
        super().__init__(text)
        self.said = said


def _give_up(said=b"", **_):
    """mpremote prints what it heard when it gives up. A chip with nothing to start says so, and
    needs no further attempt."""
    if isinstance(said, bytes) and b"invalid header: 0x" in said:
        raise NotRunning("there is no program on the board", said.decode(errors="replace"))


transport_serial.__dict__["print"] = _give_up  # hides the built-in function in that module


class SerialBoard:
    """The board at `port`, from now on only ours.

    To look at files or run code, the firmware is stopped; leaving the `with` block starts it again.
    Every method raises BoardError.
    """

    def __init__(self, port):
        self.port = port
        self._is_stopped = False
        self._unread = b""
        self._transport = _open(port)

    def __enter__(self):
        return self

    def __exit__(self, kind, error, trace):
        try:
            if self._is_stopped:
                self.restart()
        except BoardError:
            if kind is None:
                raise
        finally:
            self.close()

    def close(self):
        """Let go of the port; a firmware that was stopped stays so."""
        with contextlib.suppress(OSError):
            self._transport.close()

    def stop(self):
        """Stop what runs on the board; all others do this when it is needed."""
        if self._is_stopped:
            return
        for soft_reset in _ATTEMPTS:
            with self._translate_errors(), contextlib.suppress(TransportError):
                if not soft_reset:
                    self._transport.serial.write(b"\x03")
                    time.sleep(_STOPPED_S)
                self._transport.enter_raw_repl(soft_reset, _PROMPT_S)
                self._catch_up()
                self._is_stopped = True
                return
        raise NotRunning(
            "the board at %s does not answer: press its RESET button, then run this again."
            " 'raftnow flash' brings MicroPython to a board that has none" % self.port
        )

    def _catch_up(self):
        """Read over what a slow board has yet to say to earlier attempts."""
        mark = os.urandom(4).hex()
        self._transport.serial.write(b"print('%s')\x04" % mark.encode())
        end = b"%s\r\n\x04\x04" % mark.encode()
        if not self._transport.read_until(1, end, timeout_overall=_PROMPT_S).endswith(end):
            raise TransportError("no answer")

    def run(self, code):
        """Run Python there; returns what it printed. A BoardError has the last line of what it
        raised, never the code."""
        self.stop()
        with self._translate_errors():
            return self._transport.exec(code).decode().replace("\r\n", "\n")

    def files(self, folder=""):
        """{absolute path: SHA-256 in hexadecimal digits} of all files."""
        self.stop()
        found = {}
        with self._translate_errors():
            for entry in self._transport.fs_listdir(folder or "/"):
                path = folder + "/" + entry.name
                found |= self.files(path) if entry.st_mode & 0x4000 else {path: self._digest(path)}
        return found

    def read(self, path):
        """Bytes of a file."""
        self.stop()
        with self._translate_errors():
            data = bytes(self._transport.fs_readfile(path, _CHUNK))
            self._compare(path, data)
        return data

    def write(self, path, data):
        """Put `data` into a file: at any moment the old or the new one is there, whole."""
        self.stop()
        fresh = path + ".new"
        try:
            with self._translate_errors():
                self._transport.fs_writefile(fresh, data, _CHUNK)
                self._compare(fresh, data)
        except BoardError:
            with contextlib.suppress(BoardError):
                self.run("f.close()")
                self.delete(fresh)
            raise
        self.run("import os; os.rename(%r, %r)" % (fresh, path))

    def delete(self, path):
        """Remove a file, or an empty folder."""
        self.run("import os; os.remove(%r)" % path)

    def restart(self):
        """Reset the chip: the firmware starts anew."""
        self.stop()
        with self._translate_errors():
            self._transport.exec_raw_no_follow("import machine; machine.reset()")
        self._is_stopped = False
        self._unread = b""

    def wait_for(self, text, timeout_s=20):
        """The first line with `text` in it that the board prints from now on. NotRunning if none
        comes; BoardError if our firmware says why it stops."""
        said = [""]
        for line in self.lines(timeout_s):
            if text in line:
                return line.strip()
            if _ENDED in line:
                raise BoardError("the board at %s: %s" % (self.port, line.strip()))
            said.append(line)
        last = next((line for line in reversed(said) if line.strip()), "")
        raise NotRunning(
            "the board at %s did not say %r within %g s; its last line is %r"
            % (self.port, text, timeout_s, last),
            "\n".join(said),
        )

    def lines(self, timeout_s):
        """What the board prints from now on, for so long. Nothing is stopped for it."""
        end = time.monotonic() + timeout_s
        while time.monotonic() < end:
            line, newline, rest = self._unread.partition(b"\n")
            if newline:
                self._unread = rest
                yield line.decode(errors="replace").rstrip()
                continue
            try:
                port = _port_of(self._transport)
                # Every subclass of SerialBase has in_waiting, but pyserial does not declare it.
                waiting = port.in_waiting  # pyright: ignore[reportAttributeAccessIssue]
                self._unread += port.read(max(1, waiting))
            except OSError:
                self._reopen(end)

    def _reopen(self, end):
        """A chip with USB of its own takes its port away while it restarts."""
        self.close()
        while True:
            try:
                self._transport = _open(self.port)
                return
            except BoardError:
                if time.monotonic() >= end:
                    raise
                time.sleep(0.1)

    def _digest(self, path):
        return self._transport.fs_hashfile(path, "sha256", _CHUNK).hex()

    def _compare(self, path, data):
        if self._digest(path) != hashlib.sha256(data).hexdigest():
            text = "a file was damaged on its way to or from the board at %s: try another cable"
            raise BoardError(text % self.port)

    @contextlib.contextmanager
    def _translate_errors(self):
        """Turn what goes wrong into a BoardError."""
        try:
            yield
        except TransportExecError as error:
            last = (error.error_output.strip().splitlines() or ["no reason"])[-1]
            raise BoardError("the board at %s: %s" % (self.port, last)) from None
        except (TransportError, struct.error, ValueError):  # mpremote read half an answer, or none
            raise BoardError("the board at %s stopped answering: try again" % self.port) from None
        except OSError as error:
            path = error.strerror or ""
            if error.errno is None or not path.startswith("/"):
                raise BoardError(gone(self.port)) from None
            # Of the board, as mpremote tells it.
            why = os.strerror(error.errno)
            raise BoardError("the board at %s: %s: %s" % (self.port, path, why)) from None


def _port_of(transport: transport_serial.SerialTransport) -> serial.SerialBase:
    """The serial port itself. mpremote wraps it only while a folder is mounted."""
    assert isinstance(transport.serial, serial.SerialBase)
    return transport.serial


def _open(port):
    try:
        transport = transport_serial.SerialTransport(port, _BAUD, timeout=_READ_S)
        _port_of(transport).write_timeout = _WRITE_S
        return transport
    except TransportError:
        pass  # which does not say why
    try:
        serial.serial_for_url(port, exclusive=True).close()
    except (OSError, ValueError) as error:
        raise BoardError(why_not(port, error)) from None
    raise BoardError("%s cannot be opened: try again" % port)


def gone(port):
    """A sentence for a board that was there until now."""
    return "the board at %s is gone: plug it in again, and run this once more" % port


def why_not(port, error):
    """A sentence for what the system answered when a port was opened."""
    number, text = getattr(error, "errno", None), str(error)  # on Windows, the text has it all
    if number in (errno.EACCES, errno.EPERM):
        return (
            "no permission to open %s: add yourself to the group that owns it"
            " (on Debian: sudo adduser $USER dialout), then log in again" % port
        )
    if number in (errno.EBUSY, errno.EAGAIN) or "lock" in text or "PermissionError" in text:
        return "another program uses %s: close it, then run this again" % port
    if number in (errno.ENOENT, errno.ENXIO, errno.ENODEV, errno.EIO) or "FileNotFound" in text:
        return "there is no board at %s: is it plugged in, with a cable that carries data?" % port
    return "%s cannot be opened: %s" % (port, error)
