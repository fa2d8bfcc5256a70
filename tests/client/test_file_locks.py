"""Files that several commands share: their locks, and what a failure leaves behind."""

import errno
import os
import subprocess
import sys
import time

import filelock
import pytest

from raftnow.client import file_locks, files
from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.tools.admin import backup

EDITS = 30
INCREMENT = f"""
import sys
from raftnow.client.config.cluster_config import editing
for _ in range({EDITS}):
    with editing(sys.argv[1]) as cluster:
        cluster.revision += 1
"""


def test_lock_is_held_until_its_file_is_closed(tmp_path):
    path = tmp_path / "demo.lock"

    with file_locks.lock(path):
        assert file_locks.is_locked(path)
        assert file_locks.try_lock(path) is None

    assert not file_locks.is_locked(path)


def test_lock_files_that_sudo_has_created_still_work(tmp_path, monkeypatch):
    def open_if_reading(path, mode):
        if mode != "rb":
            raise PermissionError(errno.EACCES, "Permission denied")
        return open(path, mode)

    path = tmp_path / "demo.lock"
    assert not file_locks.is_locked(path)

    with monkeypatch.context() as patch:
        patch.setattr(type(path), "open", open_if_reading)
        with file_locks.lock(path):
            assert file_locks.is_locked(path)


def test_probe_waits_for_another_instead_of_taking_it_for_a_holder(tmp_path, monkeypatch):
    path = tmp_path / "demo.lock"
    path.touch()
    lock_descriptor = filelock.lock_descriptor
    waits = []

    def wait(seconds):
        waits.append(seconds)
        raise TimeoutError

    def lock_and_probe(descriptor, blocking):
        has_locked = lock_descriptor(descriptor, blocking=blocking)
        if has_locked and os.path.samestat(os.fstat(descriptor), path.stat()):
            with pytest.raises(TimeoutError):
                file_locks.is_locked(path)
        return has_locked

    with monkeypatch.context() as patch:
        patch.setattr(filelock, "lock_descriptor", lock_and_probe)
        patch.setattr(time, "sleep", wait)
        assert not file_locks.is_locked(path)

    assert len(waits) == 1


@pytest.mark.costly
def test_processes_that_edit_the_cluster_file_at_once_lose_no_change(tmp_path):
    path = tmp_path / "cluster.toml"
    ClusterConfig.create("garden", [1]).save(path)

    editors = [subprocess.Popen([sys.executable, "-c", INCREMENT, path]) for _ in range(2)]

    assert [editor.wait() for editor in editors] == [0, 0]
    assert ClusterConfig.load(path).revision == 2 * EDITS


def test_cluster_file_and_backup_are_synced_once_they_are_complete(tmp_path, monkeypatch):
    synced = set()

    def fsync(descriptor):
        status = os.fstat(descriptor)
        synced.add((status.st_ino, status.st_size))

    monkeypatch.setattr(os, "fsync", fsync)

    ClusterConfig.create("garden", [1]).save(tmp_path / "cluster.toml")
    backup.save(backup.new("garden", 1, {"lamp": True}), tmp_path / "backup.json")

    for name in "cluster.toml", "backup.json":
        status = (tmp_path / name).stat()
        assert (status.st_ino, status.st_size) in synced


def test_full_disk_leaves_no_partial_file_that_would_block_the_next_try(tmp_path, monkeypatch):
    def fsync(descriptor):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(os, "fsync", fsync)

    with pytest.raises(OSError, match="No space"):
        files.save(tmp_path, ".gitignore", b"*\n")

    assert not (tmp_path / ".gitignore").exists()
