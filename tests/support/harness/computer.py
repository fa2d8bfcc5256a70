"""A pytest plugin that shows every test the same computer, whichever one it really runs on.

That computer has an empty home folder, UTC, UTF-8, one font, and no screen, board or local
network. It has programs only for the tests that declare one (needs.py). Its virtual boards compute
in no time, so its speed does not matter.
"""

import html
import os
import re
import sys
import tempfile
import time
import zoneinfo
from pathlib import Path

import pytest

from raftnow.client import connect
from raftnow.client.paths import ROOT
from tests.rigs.unix_port import interpreter
from tests.support.harness import needs

# All other environment variables are removed. These say where things are, or how to run the tests.
_INHERITED = re.compile(
    f"PATH|LD_LIBRARY_PATH|XDG_DATA_DIRS|TMPDIR|PYTEST_.*|PYTHONHASHSEED|{interpreter.VARIABLE}"
)
_FIXED = {
    "TZ": "UTC",
    "LC_ALL": "C.UTF-8",
    "PYTHONUTF8": "1",
    "PYTHONTZPATH": "",  # Time zones come from the pinned package tzdata.
    "QT_QPA_PLATFORM": "offscreen",
}
_FONTS_CONF = """<fontconfig>
  <dir>{folder}</dir>
  <cachedir prefix="xdg">fontconfig</cachedir>
</fontconfig>"""


# By now, pytest has read the user's terminal settings. xdist has not yet started its workers.
@pytest.hookimpl(tryfirst=True)
def pytest_sessionstart(session):
    home = tempfile.TemporaryDirectory(prefix="raftnow-home-")
    session.config.add_cleanup(home.cleanup)
    patch = pytest.MonkeyPatch()
    session.config.add_cleanup(patch.undo)

    for name in list(os.environ):
        if not _INHERITED.fullmatch(name):
            patch.delenv(name)
    for name, value in _FIXED.items():
        patch.setenv(name, value)
    patch.setenv("HOME", home.name)
    patch.setenv("FONTCONFIG_FILE", str(_install_font(Path(home.name))))
    time.tzset()
    zoneinfo.reset_tzpath()


def _install_font(home: Path) -> Path:
    """Write a configuration for Fontconfig that has no font but the tests', and return its path."""
    folder = home / "fonts"
    folder.mkdir()
    for file in needs.font_files():
        (folder / file.name).symlink_to(file)
    config = home / "fonts.conf"
    config.write_text(_FONTS_CONF.format(folder=html.escape(str(folder))), "utf-8")
    return config


@pytest.hookimpl(wrapper=True)
def pytest_runtest_protocol(item):
    """Withhold what a test does not declare, so that its author notices a missing mark."""
    with pytest.MonkeyPatch.context() as patch:
        if needs.of(item).isdisjoint(needs.PROGRAMS):
            patch.setenv("PATH", os.devnull)
        # Virtual boards need Linux, so their module is patched only if a test has imported it.
        boards = sys.modules.get("tests.rigs.virtual.process")
        if boards and not item.get_closest_marker("busy_loop"):
            patch.setattr(boards, "SLICE_US", 0)
        return (yield)


@pytest.fixture(autouse=True, scope="session")
def no_real_collectors():
    """Keep the tests away from the user's collectors. foreign_device.py hides the user's boards."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr("raftnow.client.connection.transport.NEAR", ("127.0.0.1",))
        patch.setattr("raftnow.client.connection.transport._subnet_broadcasts", list)
        yield


@pytest.fixture(autouse=True, scope="session")
def own_clusters(tmp_path_factory):
    """Keep the tests' clusters apart from those of another worker, or the user's."""
    folder = tmp_path_factory.mktemp("clusters")
    temporary = Path(tempfile.gettempdir()).resolve()
    users_folders = {ROOT, *ROOT.parents, temporary, *temporary.parents}
    nearest_cluster_file = connect.nearest_cluster_file

    def nearest_file_of_a_test() -> Path:
        """Act as if none of `users_folders` had a cluster.toml."""
        if Path.cwd() in users_folders:
            return folder / connect.PATH
        own_folders = {Path.cwd(), *Path.cwd().parents} - users_folders
        has_file = any((each / connect.PATH).exists() for each in own_folders)
        return nearest_cluster_file() if has_file else connect.PATH

    with pytest.MonkeyPatch.context() as patch:
        for module in ("tools.cli.common", "client.connect"):
            patch.setattr(f"raftnow.{module}.nearest_cluster_file", nearest_file_of_a_test)
        for module in ("client.running_demo", "tools.cli.common", "client.connect"):
            patch.setattr(f"raftnow.{module}.CLUSTER_FILE", folder / "demo" / "cluster.toml")
        # Virtual boards need Linux, so their module is patched only if a test has imported it.
        if virtual := sys.modules.get("tests.rigs.virtual.cluster"):
            patch.setattr(virtual, "BUILD", folder / "virtual")
        yield
