"""The portable tests, run on a host build of MicroPython against the source as it is built."""

import subprocess

import pytest

from raftnow.client.paths import ROOT
from raftnow.tools.build import inlined_sources, modules
from tests.rigs.unix_port.interpreter import chosen_path, micropython
from tests.rigs.unix_port.portable import FILES, MODULES

pytestmark = pytest.mark.needs("micropython")

# `make test` runs every module on CPython, but only these on MicroPython: most tests of the core,
# and a few others.
FAST = {name for name in MODULES if name.split(".")[-2] in ("raft", "board", "config")}
FAST -= {"raft.test_snapshot", "raft.test_membership", "raft.test_raw_node", "raft.test_proposals"}
FAST -= {"raft.test_invalid_frames"}
FAST |= {"firmware.services.test_restarts", "firmware.flash.test_journal"}
FAST |= {"firmware.store.test_text"}
# These take longest, and tests/firmware/virtual/test_gateway.py also runs the gateway there.
NIGHTLY = {name for name in MODULES if name.startswith("firmware.home_assistant.test_gateway")}


@pytest.fixture(scope="module")
def build_folder(tmp_path_factory):
    """A folder with the tests, and with the board code after its constants have been inlined."""
    folder = tmp_path_factory.mktemp("built")
    # The portable tests import from all of these folders.
    paths = [*FILES, *ROOT.glob("client/*/*.py")]
    paths += [*ROOT.glob("tools/sim/*/*.py"), *ROOT.glob("tests/rigs/portable/*.py")]
    scripts = [path.read_bytes() for path in paths]

    for name, source in inlined_sources(scripts=scripts).items():
        path = folder / name.removeprefix("/")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(source)
    (folder / "tests").symlink_to(ROOT / "tests")
    (folder / "raftnow" / "tools").symlink_to(ROOT / "tools")
    return folder


def run_portable(folder, *names):
    # The default of 2 MB is too small for tests with whole flash chips in memory.
    heap = ("-X", "heapsize=16M")
    command = micropython(*heap, "tests/support/portable/run.py", *names)
    return subprocess.run(command, cwd=folder, capture_output=True, text=True)


def marks_of(module):
    # If MICROPYTHON is set, all modules run on that interpreter, even in `make test`.
    if module in FAST or chosen_path():
        return []
    return [pytest.mark.slow, pytest.mark.nightly] if module in NIGHTLY else [pytest.mark.slow]


@pytest.mark.parametrize("module", [pytest.param(name, marks=marks_of(name)) for name in MODULES])
def test_on_micropython(module, build_folder):
    # The build leaves RawNode out, so its tests run on the source.
    folder = ROOT if module == "raft.test_raw_node" else build_folder

    process = run_portable(folder, module)

    assert process.returncode == 0, process.stdout + process.stderr
    assert f"{len(MODULES[module])} passed, 0 failed" in process.stdout


@pytest.mark.costly
def test_source_also_runs_as_it_is_written():
    """A custom firmware freezes the source without inlining its constants (manifest.py)."""
    process = run_portable(ROOT, "firmware.api.test_cluster")
    assert process.returncode == 0, process.stdout + process.stderr


def test_module_without_any_test_counts_as_a_failure():
    # tests/support/portable/network.py has only helpers.
    process = run_portable(ROOT, "support.portable.network")
    assert process.returncode == 1
    assert "0 passed, 0 failed" in process.stdout


REPLACE_A_COMMITTED_ENTRY = """
from raftnow.raft.core import Raft
from raftnow.firmware.store.kvstore import KeyValueStore
from raftnow.raft.wire.configuration import Configuration
from raftnow.raft.settings import Settings

raft = Raft(1, 1, Configuration(), KeyValueStore(), None, Settings(), lambda n: 0)
raft.commit(raft.append((1, 0, b"")))
raft.truncate(1)
"""


@pytest.mark.costly
def test_safety_checks_raise_in_the_bytecode_that_ships(tmp_path):
    for name, bytecode in modules().items():
        path = (tmp_path / name).with_suffix(".mpy")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(bytecode)

    command = micropython("-c", REPLACE_A_COMMITTED_ENTRY)
    process = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True)

    assert "AssertionError: a committed entry would be replaced" in process.stdout + process.stderr
