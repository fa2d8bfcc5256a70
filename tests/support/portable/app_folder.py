"""A folder in which a test downloads and unpacks apps, as a board does."""

import os
import sys
from hashlib import sha256

from raftnow.firmware.apps import app_files
from raftnow.firmware.apps.app_download import Download
from raftnow.firmware.apps.app_unpack import unpack
from raftnow.firmware.board.files import Files
from raftnow.firmware.frame_types import APP_CHUNK_MAX
from raftnow.tools.sim.hardware.memory_flash import MemoryFlash
from tests.rigs.portable.rng import Rng
from tests.support.portable.bundles import number_of
from tests.support.portable.folder import TemporaryFolder

FILES = Files()
BLOCK = 4096


class AppFolder(TemporaryFolder):
    """An empty folder for app files. On MicroPython it is a littlefs whose `disk` counts erases."""

    def __enter__(self):
        """Use a simulated flash (`disk`) on MicroPython, or a temporary folder on CPython."""
        self.disk = None
        if sys.implementation.name != "micropython":
            return super().__enter__()
        import vfs

        self._back = os.getcwd()
        self.disk = MemoryFlash(25)
        vfs.VfsLfs2.mkfs(self.disk)
        vfs.mount(vfs.VfsLfs2(self.disk), "/flash")
        os.chdir("/flash")
        return self

    def mount(self, image):
        """Boot from a copy of the flash contents `image`, and return the new `disk`."""
        import vfs

        self.disk = MemoryFlash(rng=Rng(5), image=bytearray(image))
        vfs.umount("/flash")
        vfs.mount(vfs.VfsLfs2(self.disk), "/flash")
        os.chdir("/flash")
        return self.disk

    def __exit__(self, *_):
        super().__exit__()
        if self.disk:
            import vfs

            vfs.umount("/flash")


def download_app(bundle, rng):
    """Deliver all chunks in random order, with duplicates, and return the app's number."""
    number = number_of(bundle)
    download = Download(FILES, number, len(bundle))
    offsets = list(range(0, len(bundle), APP_CHUNK_MAX))
    while offsets:
        assert download.wanted() == min(offsets)
        assert not app_files.is_intact(FILES, number)

        offset = offsets[rng.below(len(offsets))]
        # `missing` returns a bitmap with one bit for each chunk.
        byte, bit = divmod(offset // APP_CHUNK_MAX, 8)
        assert download.missing()[byte] & (1 << bit)

        offsets.remove(offset)
        data = bundle[offset : offset + APP_CHUNK_MAX]
        is_complete = download.take(offset, data)
        assert is_complete == (not offsets)
        if not is_complete:
            # A duplicate must not count as one of the missing chunks.
            assert not download.take(offset, data)

    # The check yields None until it has a verdict.
    verdicts = [verdict for verdict in download.check() if verdict is not None]
    assert verdicts == [True]
    return number


def store_app(files, version=0):
    """Store an app that has `files`, and return its number."""
    bundle = b"app%d 0\n" % version
    for path, data in sorted(files.items()):
        stamp = sha256(data).digest()[:8].hex()
        bundle += ("%d %s %s\n" % (len(data), stamp, path)).encode() + data
    return download_app(bundle, Rng(4))


def switch_to(number, is_rollback=False, follows_failure=False):
    """Unpack an app, and return the lines that are logged."""
    lines = []
    list(unpack(FILES, number, is_rollback, follows_failure, lines.append))
    return lines


def use_all_space(folder):
    """Fill the simulated flash, like an app whose log keeps growing. On CPython, do nothing."""
    if not folder.disk:
        return
    try:
        while True:
            with open("other", "ab") as file:
                file.write(bytes(BLOCK))
    except OSError:
        pass
