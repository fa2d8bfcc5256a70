"""In-memory journal storage, files and identity. A power cut loses unsynced data."""

import errno
import io

from raftnow.firmware.flash.records import APP_FOLDER, FULL, WearCounters

TYPE_CHECKING = False  # MicroPython has no module `typing`
if TYPE_CHECKING:
    from typing import Any

    from raftnow.raft.interfaces import Buffer


class MemorySpool:
    """A `raft.interfaces.Spool` in memory. As on flash, a write can only clear bits."""

    def __init__(self) -> None:
        self.reset(0)

    def reset(self, size: int) -> None:
        self.size = size
        self._data = bytearray(b"\xff" * size)

    def write(self, offset: int, data: Buffer) -> None:
        """Write `data`. As on flash, this can only clear bits. Data beyond the end is dropped."""
        old = self.read(offset, len(data))
        is_blank = old == b"\xff" * len(old)
        if is_blank:
            new = data[: len(old)]
        else:
            new = bytes([a & b for a, b in zip(old, data)])  # noqa: B905
        self._data[offset : offset + len(old)] = new

    def read(self, offset: int, size: int) -> Buffer:
        return self._data[offset : offset + size]


class MemoryStorage(WearCounters):
    """Journal storage in memory. `image` is what survives a power cut."""

    def __init__(self, image: Buffer = b"") -> None:
        super().__init__()
        self.spool = MemorySpool()
        self.image = bytearray(image)
        self.pending = bytearray()
        self._at = 0
        self._compacted_size = 0  # the size of the image after the last compaction
        self.failing = False

    def find(self) -> None:
        """Do nothing, because the journal always begins at the start of `image`."""
        pass

    def next_part(self) -> None:
        """Return None, because this journal has only one part."""
        return None

    def location(self, at: int) -> str:
        return "byte %d of the journal" % at

    def is_torn(self, at: int, is_short: bool) -> bool:
        """Return True if the record at `at` is torn. Here a power cut can only shorten a record."""
        return is_short

    def mark(self, at: int) -> None:
        """Do nothing, because records in memory need no mark to show that they are complete."""
        pass

    def read(self, n: int) -> Buffer:
        chunk = bytes(self.image[self._at : self._at + n])
        self._at += len(chunk)
        return chunk

    def append(self, record: Buffer, sequence: int) -> None:
        if self.failing:
            raise OSError(FULL)
        super().append(record, sequence)  # Only updates the wear counters.
        self.pending.extend(bytes(record))

    def sync(self) -> None:
        if self.failing:
            raise OSError(errno.EIO)
        self.image.extend(self.pending)
        self.pending = bytearray()

    def begin(self) -> None:
        """Begin a compaction, whose records collect in `pending`."""
        self.pending = bytearray()

    def finish(self) -> None:
        """Finish a compaction: its records replace the journal."""
        if self.failing:
            raise OSError(errno.EIO)
        self.image = self.pending
        self._compacted_size = len(self.image)
        self.pending = bytearray()

    def discard(self) -> None:
        """Do nothing, because `finish` replaces the old journal anyway."""
        pass

    def background_erase(self) -> None:
        """Do nothing, because memory needs no erasing."""
        pass

    def needs_erase(self) -> bool:
        return False

    def needs_compaction(self) -> bool:
        growth_bytes = len(self.image) - self._compacted_size
        return growth_bytes > 24 * 1024

    def cut(self, at: int) -> None:
        """Truncate the journal to `at` bytes."""
        self.image = bytearray(self.image[:at])


class MemoryFiles:
    """A fake `firmware.board.files.Files` with a capacity of `free_kb` KB.

    Attributes:
        contents: {path: data} of all files. A path has no leading slash.
        folders: The paths of all folders.
    """

    def __init__(self, free_kb: int = 1000) -> None:
        self.capacity_kb = free_kb
        self.contents: dict[str, bytes] = {}
        self.folders: set[str] = set()

    def names(self) -> list[str]:
        """Return the names of the files in APP_FOLDER."""
        return [name for name in self.contents if name.startswith(APP_FOLDER)]

    def open(self, name: str, mode: str) -> Any:
        """Open a file to read ("rb"), append ("ab") or overwrite it. Writing creates its folder."""
        if mode != "rb":
            if "/" in name:
                self.make_folder(name.split("/")[0])
            kept = self.contents.get(name, b"") if mode == "ab" else b""
            return _WritableFile(self.contents, name, kept)
        if name not in self.contents:
            raise OSError(errno.ENOENT)
        return io.BytesIO(self.contents[name])

    def put(self, name: str, data: bytes) -> None:
        """Write a file as a host does by USB, which takes none of the node's time."""
        self.contents[name] = data

    def make_folder(self, folder: str) -> bool:
        """Create `folder` and return True, or return False if that name is taken."""
        is_new = folder not in self.folders and folder not in self.contents
        if is_new:
            self.folders.add(folder)
        return is_new

    def size(self, name: str) -> int:
        return len(self.contents.get(name, b""))

    def rename(self, name: str, new: str) -> None:
        self.contents[new] = self.contents.pop(name)

    def remove(self, name: str) -> None:
        del self.contents[name]

    def free_kb(self) -> int:
        return (self.space() + 1023) // 1024

    def space(self) -> int:
        """Return the free bytes."""
        return 1024 * self.capacity_kb - sum([len(data) for data in self.contents.values()])

    def keep_reserve(self) -> tuple[()]:
        """Return no steps to run, because this file system keeps no reserve of space."""
        return ()

    def reserve_kb(self) -> int:
        return 0

    def release_reserve(self) -> None:
        """Report that the file system is full, because it has no reserve to release."""
        raise OSError(FULL)


class _WritableFile:
    """A file open for writing. Its contents become visible when it is closed."""

    def __init__(self, contents: dict[str, bytes], name: str, data: bytes) -> None:
        self._contents = contents
        self._name = name
        self._data = bytearray(data)
        contents[name] = data

    def tell(self) -> int:
        return len(self._data)

    def write(self, data: Buffer) -> None:
        self._data.extend(data)

    def close(self) -> None:
        self._contents[self._name] = bytes(self._data)


class MemoryIntegers:
    """A fake `firmware.board.nvs.NvsIntegers`."""

    def __init__(self) -> None:
        self._numbers = {}

    def get(self, name: str) -> int:
        return self._numbers.get(name, 0)

    def set(self, name: str, value: int) -> bool:
        self._numbers[name] = value
        return True


class MemoryIdentity:
    """A fake `firmware.board.identity.ChipIdentity`."""

    def __init__(self, chip_id: int, joined: bool = False) -> None:
        self.chip_id = chip_id
        self.joined = joined
        self.numbers = MemoryIntegers()

    def has_joined(self) -> bool:
        return self.joined

    def mark_joined(self) -> None:
        self.joined = True

    def channel(self) -> int:
        """Return the stored channel, or 0 if there is none or the node has not joined a cluster."""
        return self.numbers.get("channel") if self.joined else 0

    def keep_channel(self, channel: int) -> None:
        self.numbers.set("channel", channel)
