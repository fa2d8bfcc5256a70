"""Apps on a board's flash that came by radio. Each is one file, named by its number.

The number is a part of the SHA-256 of what `raftnow app push` sends, which is all modules together:

    "lamp 1234 rooms 567" newline | the .mpy file of lamp, which has `main` | the .mpy file of rooms

Simulated nodes get the source files instead. The file has the chunks in the order in which they
arrived by radio, so that none has to wait in memory, and none is written twice:

    chunks, FREE_IN_APP_CHUNK bytes each | position of each chunk, u8 each | size of the app u16

`files` is a firmware.storage.files.Files, or a simulated one.
"""

import errno
import io
import sys
from hashlib import sha256

from raftnow.firmware.storage.files import FULL
from raftnow.raft.message import APP_CHUNK, COUNTER_LIMIT, const
from raftnow.raft.wire import BODY_SIZES, FRAME_MAX, HEADER_SIZE, TAG_SIZE

FREE_IN_APP_CHUNK = FRAME_MAX - HEADER_SIZE - TAG_SIZE - BODY_SIZES[APP_CHUNK]
APP_CHUNKS_MAX = const(254)
READ_ERRORS = OSError, ValueError, IndexError  # the exceptions that reading a damaged file raises
_FILES = "program."  # the number follows
_NEW = _FILES + "new"  # an app that is not complete, or not checked yet
_FOLDER = "/program"
_MISSING = const(0xFF)
_GET_BUFFER_SIZE = const(11)  # MP_STREAM_GET_BUFFER_SIZE (py/stream.h)
_IS_FILE = const(0x8000)


def number_of(digest):
    """The number of the app whose SHA-256 is `digest`; never 0."""
    return int.from_bytes(digest[:4], "little") % (COUNTER_LIMIT - 1) + 1


def count_chunks(total):
    """How many chunks an app of `total` bytes has."""
    return (total + FREE_IN_APP_CHUNK - 1) // FREE_IN_APP_CHUNK


def numbers(files):
    """The numbers of all apps on the flash."""
    names = [name[len(_FILES) :] for name in files.names() if name.startswith(_FILES)]
    return [int(name) for name in names if name.isdigit()]


def remove(files, number):
    """Delete app `number`."""
    files.remove(_FILES + str(number))


def is_intact(files, number):
    """True if app `number` is there and undamaged. Deletes a damaged one. Takes some 100 ms."""
    if number not in numbers(files):
        return False
    if True in _check(files, _FILES + str(number), number):
        return True
    remove(files, number)
    return False


def _check(files, name, number):
    """A generator that checks if file `name` is app `number`. Reads a chunk with each `next`;
    yields None until the result is known, then True or False."""
    try:
        app = AppFile(files, name)
        digest = sha256()
        for at in range(0, app.total, FREE_IN_APP_CHUNK):
            digest.update(app.read(at))
            yield None
        app.close()
        yield number_of(digest.digest()) == number
    except READ_ERRORS:
        yield False


class Download:
    """App `number`, of `total` bytes, while it arrives. Raises OSError if the flash is full or
    the app too long; so does `take`."""

    def __init__(self, files, number, total):
        if count_chunks(total) > APP_CHUNKS_MAX:
            raise OSError(errno.EINVAL)
        self._files = files
        self._number = number
        self._slots = bytearray(bytes([_MISSING]) * count_chunks(total))
        self._total = total
        self._count = 0
        self._uses_reserve = False
        self._file = files.open(_NEW, "wb")

    def wanted(self):
        """Offset of the first missing chunk."""
        return bytes(self._slots).find(bytes([_MISSING])) * FREE_IN_APP_CHUNK

    def missing(self):
        """Bytes with a bit for each chunk, which is 1 if the chunk is missing."""
        bits = bytearray((len(self._slots) + 7) // 8)
        for number, slot in enumerate(self._slots):
            if slot == _MISSING:
                bits[number // 8] |= 1 << number % 8
        return bytes(bits)

    def lacks(self, offset):
        """True if the chunk at `offset` is missing."""
        number = offset // FREE_IN_APP_CHUNK
        return number < len(self._slots) and self._slots[number] == _MISSING

    def take(self, offset, data):
        """Save the chunk at `offset` if it is missing. Returns True if the app is complete now:
        then `check` it."""
        size = min(FREE_IN_APP_CHUNK, self._total - offset)
        if size <= 0 or len(data) != size or offset % FREE_IN_APP_CHUNK or not self.lacks(offset):
            return False
        self._write(data)
        self._slots[offset // FREE_IN_APP_CHUNK] = self._count
        self._count += 1
        if self._count < len(self._slots):
            self._write(bytes(FREE_IN_APP_CHUNK - size))
            return False
        self._write(self._slots)
        self._write(self._total.to_bytes(2, "little"))
        self._file.close()
        return True

    def check(self):
        """A generator that checks the complete app, a chunk with each `next`. Yields None until
        the result is known; then True if the app can be used, False if it was deleted."""
        for found in _check(self._files, _NEW, self._number):
            if found:
                self._files.rename(_NEW, _FILES + str(self._number))
            elif found is not None:
                self.close()
            yield found

    def _write(self, data):
        """Write all of `data`. If the flash is full, use the reserve."""
        end = self._file.tell() + len(data)
        while self._file.tell() < end:
            try:
                self._file.write(data[self._file.tell() - end :])
            except OSError as error:
                if error.errno != FULL:
                    raise
                self._files.give_reserve()
                self._uses_reserve = True

    def close(self):
        """Stop, and delete what has arrived."""
        try:
            self._file.close()
        except OSError:
            pass  # the flash may be full
        self._files.remove(_NEW)
        if self._uses_reserve:
            for _ in self._files.keep_reserve():
                pass  # all blocks at once, before the running app can take the space


class AppFile:
    """An app on the flash, in file `name`. Raises OSError or ValueError if the file is missing
    or damaged."""

    def __init__(self, files, name):
        self._file = files.open(name, "rb")
        end = self._file.seek(0, 2) - 2
        if end < 0:
            raise ValueError("the app is not complete")
        self._file.seek(end)
        self.total = int.from_bytes(self._file.read(2), "little")
        self._file.seek(end - count_chunks(self.total))
        self._slots = self._file.read(count_chunks(self.total))

    def read(self, at):
        """The bytes from `at` to the end of that chunk."""
        start = at % FREE_IN_APP_CHUNK
        self._file.seek(self._slots[at // FREE_IN_APP_CHUNK] * FREE_IN_APP_CHUNK + start)
        return self._file.read(min(FREE_IN_APP_CHUNK - start, self.total - at))

    def close(self):
        self._file.close()


def load(files, number):
    """Open app `number`; returns an AppFile. Raises like that."""
    return AppFile(files, _FILES + str(number))


def mount(files, number):
    """Make the modules of app `number` importable. Returns their names, the one with `main`
    first."""
    import vfs  # not on a host

    folder = AppFileSystem(load(files, number))
    vfs.mount(folder, _FOLDER)
    sys.path.insert(0, _FOLDER)
    return folder.names


def unmount():
    """Undo `mount`. Does nothing if no app is mounted."""
    import vfs

    if _FOLDER in sys.path:
        sys.path.remove(_FOLDER)
    try:
        vfs.umount(_FOLDER)
    except OSError:
        pass


class AppFileSystem:
    """A read-only file system with the modules of `app`, an AppFile. MicroPython calls the
    methods. `names`: of the modules. Raises ValueError if the first line is damaged."""

    def __init__(self, app):
        self._app = app
        head = self._app.read(0).split(b"\n")[0]
        words = str(head, "utf8").split()
        if not words or len(words) % 2:
            raise ValueError("no names and sizes of modules")
        self.names = words[::2]
        self._spans = {}
        at = len(head) + 1
        for i in range(0, len(words), 2):
            end = at + int(words[i + 1])
            self._spans["/" + words[i] + ".mpy"] = at, end
            at = end

    def mount(self, readonly, mkfs):
        pass

    def umount(self):
        self._app.close()

    def stat(self, path):
        if path not in self._spans:
            raise OSError(errno.ENOENT)
        return (_IS_FILE, 0, 0, 0, 0, 0, 0, 0, 0, 0)

    def open(self, path, mode):
        return _Module(self._app, *self._spans[path])


class _Module(io.IOBase):
    """The open file of a module, for MicroPython's import."""

    def __init__(self, app, at, end):
        self._app = app
        self._at = at
        self._end = end

    def readinto(self, buffer):
        """Fill `buffer` completely, except at the end: MicroPython stops at a shorter read."""
        count = 0
        size = min(len(buffer), self._end - self._at)
        while count < size:
            data = self._app.read(self._at)[: size - count]
            buffer[count : count + len(data)] = data
            count += len(data)
            self._at += len(data)
        return count

    def ioctl(self, request, argument):
        return FREE_IN_APP_CHUNK if request == _GET_BUFFER_SIZE else 0
