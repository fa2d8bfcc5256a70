"""An app arrives in chunks, and its file can be imported. Damaged files are deleted."""

import os

from raftnow.firmware.apps import app_files
from raftnow.firmware.apps.app_download import Download
from raftnow.firmware.apps.deploy import SPARE_KB
from raftnow.firmware.board import files as board_files
from raftnow.firmware.frame_types import APP_CHUNK_MAX
from raftnow.tools.sim.hardware.memory_flash import FlashPowerCut
from tests.rigs.portable.rng import Rng
from tests.support.portable.app_folder import (
    BLOCK,
    FILES,
    AppFolder,
    download_app,
    store_app,
    switch_to,
    use_all_space,
)
from tests.support.portable.bundles import number_of
from tests.support.portable.network import raises

_SIZE = 9_000


def bundle_of(letter, size=_SIZE):
    """Return a bundle of `size` bytes, whose modules "lamp" and "rooms" are full of `letter`."""
    # The header takes about 17 bytes and "rooms" takes 100, so "lamp" gets the rest.
    header = b"lamp %d rooms 100\n" % (size - 117)
    return (header + letter * size)[:size]


def test_chunks_may_arrive_in_any_order_with_little_flash_wear():
    """A download may erase as many flash blocks as the app occupies, plus four."""
    rng = Rng(1)
    with AppFolder("apps") as folder:
        numbers = []
        for letter in b"abcde":
            bundle = bundle_of(bytes([letter]))
            # Only MicroPython has a simulated flash that counts erases.
            erases_before = folder.disk.erases if folder.disk else 0

            # Keep at most three apps on the flash.
            if len(numbers) > 2:
                app_files.remove(FILES, numbers[-3])
            numbers.append(download_app(bundle, rng))

            if folder.disk:
                app_blocks = (_SIZE + BLOCK - 1) // BLOCK
                assert folder.disk.erases - erases_before <= app_blocks + 4
            app = app_files.load(FILES, numbers[-1])

            assert b"".join([app.read(at) for at in range(0, _SIZE, APP_CHUNK_MAX)]) == bundle
            # A read from the middle of a chunk stops at the end of that chunk.
            assert app.read(300) == bundle[300 : 2 * APP_CHUNK_MAX]
            app.close()
        assert sorted(app_files.numbers(FILES)) == sorted(numbers[-3:])
        assert [number for number in numbers if app_files.is_intact(FILES, number)] == numbers[-3:]


def test_the_modules_of_an_app_are_files_in_a_folder():
    with AppFolder("apps"):
        number = download_app(bundle_of(b"a", 500), Rng(2))
        folder = app_files.AppFileSystem(app_files.load(FILES, number))
        assert folder.names == ["lamp", "rooms"]
        raises(OSError, folder.stat, "/lamp.py")
        # 0x8000 is the mode of a regular file.
        assert folder.stat("/rooms.mpy")[0] == 0x8000

        file = folder.open("/lamp.mpy", "rb")
        buffer = bytearray(300)
        # The module "lamp" takes 383 of the bundle's 500 bytes.
        assert [file.readinto(buffer) for _ in range(3)] == [300, 83, 0]
        folder.umount()


def test_an_incomplete_or_damaged_app_is_deleted():
    bundle = bundle_of(b"a", 500)
    number = number_of(bundle)

    with AppFolder("apps"):
        download = Download(FILES, number, len(bundle))

        # A download stops after its first chunk.
        download.take(0, bundle[:APP_CHUNK_MAX])
        download.close()
        assert not app_files.is_intact(FILES, number)

        # A download completes, but one byte of the file changes afterwards.
        download_app(bundle, Rng(3))
        with open("raftnow-pushed/%d" % number, "r+b") as file:
            file.seek(250)
            file.write(b"b")
        assert not app_files.is_intact(FILES, number)
        assert FILES.names() == [], "the damaged file must be deleted"

        # A file that holds only a few bytes is not accepted as an app either.
        for size in (0, 1, 2, 5):
            with open("raftnow-pushed/%d" % number, "wb") as file:
                file.write(b"\xff" * size)
            assert not app_files.is_intact(FILES, number)


def test_invalid_chunk_is_ignored():
    bundle = bundle_of(b"a", 2 * APP_CHUNK_MAX)
    with AppFolder("apps"):
        download = Download(FILES, 1, len(bundle))
        whole = bytes(APP_CHUNK_MAX)
        for offset, data in (
            (1, whole),  # misaligned
            (0, whole[1:]),  # too short
            (2 * APP_CHUNK_MAX, b""),  # at the end
            (9999, whole),  # beyond the end
        ):
            assert not download.take(offset, data)

        # The download still wants its first chunk.
        assert download.wanted() == 0

        download.close()
        # An app that is too large is refused before any chunk arrives.
        too_many_bytes = 0xFFFF
        raises(OSError, Download, FILES, 1, too_many_bytes)


def test_app_that_does_not_fit_leaves_no_file():
    """Try several amounts of free space, all too small."""
    bundle = bundle_of(b"a", 5 * BLOCK)
    for free in range(0, 4 * BLOCK, BLOCK):
        with AppFolder("apps") as folder:
            # A board creates this folder before it starts any app.
            os.mkdir("raftnow-pushed")
            # Only MicroPython has a simulated flash that can be filled.
            if folder.disk:
                fill(free)
            download = Download(FILES, number_of(bundle), len(bundle))
            is_full = False
            # Download more bytes than are free, but not the whole app.
            try:
                for offset in range(0, free + BLOCK, APP_CHUNK_MAX):
                    download.take(offset, bundle[offset : offset + APP_CHUNK_MAX])
            except OSError:
                is_full = True

            download.close()

            assert is_full == bool(folder.disk), free
            assert FILES.names() == []


def test_download_succeeds_while_the_running_app_fills_the_flash():
    """The download takes its space from a reserve. If aborted, it gives that space back."""
    bundle = bundle_of(b"a", 50 * APP_CHUNK_MAX)
    with AppFolder("apps") as folder:
        list(FILES.keep_reserve())  # Running this generator to its end fills the reserve.
        full_reserve_kb = FILES.reserve_kb()
        largest_app_kb = app_files.APP_CHUNKS_MAX * APP_CHUNK_MAX // 1024
        assert full_reserve_kb > largest_app_kb + SPARE_KB

        # The first download is aborted after 30 of the 50 chunks, and the second is completed.
        for stops_after in (30, 50):
            download = Download(FILES, number_of(bundle), len(bundle))
            for offset in range(0, stops_after * APP_CHUNK_MAX, APP_CHUNK_MAX):
                use_all_space(folder)
                download.take(offset, bundle[offset : offset + APP_CHUNK_MAX])
            if stops_after < 50:
                download.close()
                assert FILES.reserve_kb() == full_reserve_kb

        assert True in download.check()
        # The download has used part of the reserve, but only on MicroPython, where the simulated
        # flash is full.
        if folder.disk:
            assert 0 < FILES.reserve_kb() < full_reserve_kb

        # Removing the app frees enough space to refill the reserve.
        use_all_space(folder)
        app_files.remove(FILES, number_of(bundle))
        list(FILES.keep_reserve())
        assert FILES.reserve_kb() == full_reserve_kb


def test_free_flash_is_the_reserve_if_littlefs_counts_negative_free_blocks():
    class FullLittlefs:
        listdir = staticmethod(os.listdir)
        statvfs = staticmethod(lambda path: (BLOCK, BLOCK, 512, -6))

    with AppFolder("apps"):
        list(FILES.keep_reserve())
        board_files.os = FullLittlefs
        try:
            assert FILES.free_kb() == FILES.reserve_kb()
        finally:
            board_files.os = os


def test_an_empty_block_of_the_reserve_is_filled_again():
    with AppFolder("apps"):
        # Each sum is the number of 4 KB blocks that were written.
        assert sum(FILES.keep_reserve()) == FILES.reserve_kb() // 4
        open("raftnow-reserve/3", "wb").close()  # Empties one block's file.
        assert sum(FILES.keep_reserve()) == 1
        assert not sum(FILES.keep_reserve())


OLD = {"same.json": b"1", "goal": b"21", "www/a b/index.html": b"old" * 50, "gone": b"0"}
NEW = {"same.json": b"1", "goal": b"22", "www/a b/index.html": b"new" * 50, "www/empty": b""}


def unpack_and_read(number, paths):
    """Unpack an app, and return {path: contents}."""
    switch_to(number)
    contents = {}
    for path in paths:
        with open(path, "rb") as file:
            contents[path] = file.read()
    return contents


def test_power_cut_at_any_flash_operation_leaves_the_old_files_or_the_new_ones():
    """The node may run either app afterwards. A file that the app has saved is not touched."""
    with AppFolder("apps") as folder:
        old_app = store_app(OLD)
        new_app = store_app(NEW)
        saved = {"same.json": b"saved"}
        apps = [(old_app, OLD | saved), (new_app, NEW | saved)]
        assert unpack_and_read(old_app, OLD) == OLD

        with open("same.json", "wb") as file:
            file.write(b"saved")
        # Only MicroPython has a simulated flash whose power can be cut.
        image_before = folder.disk.image if folder.disk else None
        operations = range(1, 1000) if folder.disk else ()
        for operation in operations:
            folder.mount(image_before).cut_at = operation
            try:
                switch_to(new_app)
                # The unpacking finished before the power cut was due, so a cut has now been tried
                # at every flash operation.
                assert operation > 10, "too few power cuts were tried"
                break
            except FlashPowerCut:
                image_after_cut = folder.disk.image
            # Try both apps on the flash that the power cut left behind. Each must unpack correctly.
            for number, files in apps:
                folder.mount(image_after_cut)
                assert unpack_and_read(number, files) == files, operation
                assert ("gone" in os.listdir()) == ("gone" in files), operation
                assert ("empty" in os.listdir("www")) == ("www/empty" in files), operation
        assert unpack_and_read(new_app, NEW) == NEW | saved


def test_file_that_the_next_app_lacks_is_deleted_unless_it_was_changed():
    """The files are deleted while the flash is full."""
    with AppFolder("apps") as folder:
        number = store_app(OLD)
        unpack_and_read(number, OLD)
        with open("goal", "wb") as file:
            file.write(b"19")
        use_all_space(folder)

        # Unpacking None (no app) is like unpacking an app without any files.
        switch_to(None)
        remaining = [path for path in OLD if FILES.size(path)]
        assert remaining == ["goal"]

        if folder.disk:
            # Free the space that `use_all_space` has taken.
            os.remove("other")
        assert unpack_and_read(number, OLD) == OLD | {"goal": b"19"}


def test_file_that_does_not_fit_changes_nothing():
    with AppFolder("apps") as folder:
        old = store_app(OLD)
        new = store_app(OLD | {"goal": bytes(3 * BLOCK)})
        unpack_and_read(old, OLD)

        # Only MicroPython has a simulated flash that can be filled.
        if folder.disk:
            use_all_space(folder)
            raises(OSError, switch_to, new)
            assert "raftnow-new" not in os.listdir()
            assert FILES.size("goal") == len(OLD["goal"])

        assert unpack_and_read(old, OLD) == OLD


def fill(free):
    """Fill the flash until only `free` bytes remain."""
    block_size, _, _, free_blocks = os.statvfs("/flash")[:4]
    with open("other", "wb") as file:
        try:
            for _ in range(free_blocks - free // block_size):
                file.write(bytes(block_size))
        except OSError:
            # The flash has filled up sooner than `statvfs` predicted.
            pass
