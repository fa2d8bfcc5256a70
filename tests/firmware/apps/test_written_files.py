"""No push and no rollback loses a file that an app has written."""

import os

from raftnow.firmware.board import files as board_files
from raftnow.tools.sim.hardware.memory_flash import FlashPowerCut, MemoryFlash
from tests.rigs.portable.rng import Rng
from tests.support.portable.app_folder import (
    BLOCK,
    FILES,
    AppFolder,
    store_app,
    switch_to,
    use_all_space,
)

FIRST = {"config": b"default 1", "www/page": b"page 1"}
SECOND = {"config": b"default 2", "www/page": b"page 2", "log": b"header", "same": b"equal"}
# The log takes a block of its own. The name "config.old" is taken.
WRITTEN = {"config": b"calibrated", "config.old": b"own", "log": b"1\n" * 200, "same": b"equal"}


def write_files(contents):
    for path, data in contents.items():
        with open(path, "wb") as file:
            file.write(data)


def read_files():
    """Return {path: contents} of the apps' files, without the filler of `use_all_space`."""
    names = os.listdir()
    if "www" in names:
        names += ["www/" + name for name in os.listdir("www")]
    contents = {}
    for name in names:
        if name not in ("www", "other") and "raftnow-" not in name:
            with open(name, "rb") as file:
                contents[name] = file.read()
    return contents


def test_push_keeps_what_the_app_has_written_and_a_rollback_brings_it_back():
    with AppFolder("apps"):
        first = store_app(FIRST)
        switch_to(first)
        write_files(WRITTEN)

        lines = switch_to(store_app(SECOND))
        copies = {"config.old": b"own", "config.old2": b"calibrated", "log.old": WRITTEN["log"]}
        assert read_files() == SECOND | copies
        assert lines[0] == "an app has written config, so it is kept as config.old2"

        write_files({"log": b"new rows"})
        assert "config.old2 is config again" in switch_to(first, is_rollback=True)
        assert read_files() == FIRST | WRITTEN | {"log.old2": b"new rows"}
        assert switch_to(first, is_rollback=True) == []


def test_file_that_a_failed_app_has_written_does_not_return_with_the_corrected_app():
    with AppFolder("apps"):
        first = store_app({"config": b"default 1"})
        second = store_app({"config": b"default 2"})
        switch_to(second)
        write_files({"config": b"damaged"})
        switch_to(first, is_rollback=True, follows_failure=True)

        switch_to(second)

        assert read_files() == {"config": b"default 2", "config.old": b"damaged"}


def test_later_app_that_omits_a_file_keeps_its_newest_contents():
    with AppFolder("apps"):
        write_files({"log": b"old rows"})
        switch_to(store_app({"log": b"header"}))
        write_files({"log": b"new rows"})

        switch_to(None)
        switch_to(None, is_rollback=True)

        assert read_files() == {"log": b"new rows", "log.old": b"old rows"}


def test_random_pushes_lose_nothing_and_a_rollback_restores_the_files():
    for seed in range(8):
        rng = Rng(seed)
        paths = ("a", "b") if seed % 2 else ("a", "a.old", "a.old2")
        with AppFolder("apps"):
            apps = [None]
            for version in range(4):
                chosen = [path for path in paths if rng.below(3)]
                apps.append(store_app({path: b"v%d" % rng.below(2) for path in chosen}, version))
            for step in range(20):
                number = rng.pick(apps)
                before = read_files()
                switch_to(number)
                kept = list(read_files().values())
                assert all([data in kept for data in before.values() if b"own" in data]), seed

                write_files({rng.pick(paths): b"own %d" % step})
                before = read_files()
                # The rollback may skip a push.
                for _ in range(1 + rng.below(2)):
                    switch_to(rng.pick(apps))
                switch_to(number, is_rollback=True, follows_failure=bool(rng.below(2)))
                after = read_files()
                own = [path for path in before if b"own" in before[path]]
                assert all([before[path] in after.values() for path in own]), seed
                if seed % 2:
                    for path in set(own) & set(paths):
                        assert after[path] == before[path], (seed, step, path)


def images_after_cuts(folder, image, number, is_rollback):
    """Unpack an app on `image`. Yield the flash after a cut at each operation, and after none."""
    operation = 0
    is_cut = True
    while is_cut:
        operation += 1
        folder.mount(image).cut_at = operation
        is_cut = False
        try:
            switch_to(number, is_rollback)
        except FlashPowerCut:
            is_cut = True
        except OSError:
            pass  # The files do not fit.
        yield folder.disk.image


def test_power_cuts_in_a_push_and_its_rollback_lose_no_byte_even_on_a_full_flash():
    for free_blocks in None, 0, 1, 2:
        with AppFolder("apps") as folder:
            if not folder.disk:
                return  # Only MicroPython has a simulated flash whose power can be cut.
            make_large_flash(folder)
            first = store_app(FIRST)
            second = store_app(SECOND | {"config": b"default 2" * 100})
            switch_to(first)
            write_files(WRITTEN)
            if free_blocks is not None:
                write_files({"spare": bytes(free_blocks * (BLOCK - 8))})
                use_all_space(folder)
                os.remove("spare")
            cuts = 0

            for pushed in images_after_cuts(folder, folder.disk.image, second, False):
                cuts += 1
                folder.mount(pushed)
                switch_to(first, is_rollback=True)
                assert read_files() == FIRST | WRITTEN, (free_blocks, cuts)

            # The last push was not cut. Its app fills the flash before it fails.
            folder.mount(pushed)
            if free_blocks is not None:
                use_all_space(folder)
            for image in images_after_cuts(folder, folder.disk.image, first, True):
                cuts += 1
                folder.mount(image)
                switch_to(first, is_rollback=True)
                assert read_files() == FIRST | WRITTEN, (free_blocks, cuts)
            assert cuts > 50 or free_blocks == 0, "too few power cuts were tried"
            assert FILES.reserve_kb() >= board_files.RESERVE_KB - 4


def make_large_flash(folder):
    """Replace the simulated flash by one that has a reserve, and space besides."""
    import vfs

    disk = MemoryFlash(40)
    vfs.VfsLfs2.mkfs(disk)
    folder.mount(disk.image)
    list(FILES.keep_reserve())
