"""`raftnow update --radio`: which changes can be sent by radio."""

import shutil
from types import SimpleNamespace

import pytest

from raftnow.firmware.admin import ADMIN_PATCH
from raftnow.firmware.apps import patches
from raftnow.tools import build
from raftnow.tools.boards import BoardError, patch

HASHES = b"".join(build.source_hashes().values())


@pytest.fixture
def root(tmp_path):
    """A copy of the source tree, which the test may modify."""
    for folder in build.FOLDERS:
        shutil.copytree(build.ROOT / folder, tmp_path / folder)
    shutil.copy(build.ROOT / "boot.py", tmp_path)
    return tmp_path


def change(root, *paths):
    for path in paths:
        with open(root / path, "a") as file:
            file.write("# changed\n")


def test_only_changed_modules_are_sent(root):
    assert patch.make(HASHES, root).number == 0
    change(root, "raft/log.py", "firmware/led.py")
    (root / "raft/new.py").write_text("x = 1\n")
    made = patch.make(HASHES, root)
    names = made.bundle.split(b"\n")[0].decode().split()[::2]
    assert names == [patches.firmware_name(HASHES), "raft/log", "raft/new", "firmware/led"]
    assert made.name == "raft/log.py, raft/new.py, firmware/led.py" and made.number


def test_changed_constant_is_also_sent_to_the_modules_that_have_it_inlined(root):
    leases = root / "firmware/leases.py"
    leases.write_text(leases.read_text().replace("\nMARGIN_MS = const(", "\nMARGIN_MS = const(1"))
    assert patch.make(HASHES, root).name == "firmware/leases.py, firmware/lock.py"


def test_constants_are_inlined_without_moving_a_line(root):
    (root / "raft/a.py").write_text("from raftnow.raft.message import const\nA = const(-2)\n")
    (root / "raft/b.py").write_text(
        "from raftnow.raft import a as other\n"
        "from raftnow.raft.a import (\n    A,\n    f,\n)\n"
        "_TEXT = 'é' * -A\nB = other.A + 1\n_SIZE = len(_TEXT)\n"
        "x = 'é', A**2, _TEXT, _SIZE, other.A\n",
        encoding="utf-8",
    )
    assert build.inlined_sources(root)["/raftnow/raft/b.py"].decode().split("\n") == [
        *("", "from raftnow.raft.a import f", "", "", ""),
        *("", "B = -1", "_SIZE = len(('éé'))"),
        *("x = 'é', (-2)**2, ('éé'), _SIZE, (-2)", ""),
    ]


@pytest.mark.parametrize(
    "source",
    [
        "N = 5\ndef f(N): return N",
        "N = 5\nx = [N for N in (1, 2)]",
        "N = 5\nx = N\nN = 6",
        "N = 5\ndef f():\n    global N\n    N += 1",
        "N = 5\nclass C:\n    N = 6\n    M = N",
        "from raftnow.a import N\ndef f():\n    from math import pi as N\n    return N",
        "from raftnow import a\ndef f(a): return a.N",
        "from raftnow import a\na.N = 6",
    ],
)
def test_build_fails_if_an_inlined_name_has_another_meaning(tmp_path, monkeypatch, source):
    (tmp_path / "a.py").write_text("N = 5\n")
    (tmp_path / "b.py").write_text(source)
    files = {"/raftnow/" + path.name: path for path in tmp_path.iterdir()}
    monkeypatch.setattr(build, "firmware_files", lambda root: files)
    with pytest.raises(ValueError, match=r"raftnow/b.py, line \d: (a\.)?N is inlined"):
        build.inlined_sources()


@pytest.mark.parametrize(
    "path",
    ["boot.py", "firmware/main.py", "firmware/health/supervisor.py", "firmware/apps/patches.py"]
    + ["firmware/apps/app_files.py", "raft/wire.py", "collector/main.py"],
)
def test_modules_that_boards_need_to_start_cannot_be_changed_by_radio(root, path):
    change(root, path)
    with pytest.raises(BoardError, match="cannot be changed by radio: plug the boards in"):
        patch.make(HASHES, root)


def test_a_change_that_needs_too_much_memory_cannot_be_sent_by_radio(root):
    change(root, *[str(path.relative_to(root)) for path in (root / "raft").glob("re*.py")])
    patch.make(HASHES, root)
    change(root, "firmware/driver.py")
    with pytest.raises(
        BoardError, match=r" 1\d\.\d KB when compiled, and boards accept 10 KB: plug"
    ):
        patch.make(HASHES, root)


def test_compile_error_is_reported_with_its_line(root):
    (root / "firmware/led.py").write_text("\nx = = 1\n")
    with pytest.raises(BoardError, match="firmware/led.py cannot be compiled(.|\n)*line 2"):
        patch.make(HASHES, root)


def test_reverted_patch_is_cleared_even_if_no_node_runs_it(monkeypatch):
    """The user presses Ctrl-C before any node has restarted, and then reverts the change."""
    sent = []
    link = SimpleNamespace(
        present=lambda: [1, 2],
        admin_request=lambda *request: sent.append(request[:2]),
        wait_leader=lambda timeout_s: 1,
    )
    monkeypatch.setattr(patch, "read_firmware", lambda link, node: patch.Firmware(0, HASHES))
    patch.update(link, print)
    assert sent == [(ADMIN_PATCH, 0)]
