"""Which cluster file a command uses, and what it says about another user's."""

import contextlib
import os
import shutil
import subprocess
import sys
from pathlib import Path

import platformdirs
import pytest

from raftnow.client.config import cluster_config
from raftnow.client.config.cluster_config import ClusterConfig, ClusterError
from raftnow.client.text.printing import shell_words
from raftnow.tools.cli import common
from tests.support.cli import output_of

COMMANDS_ON_USB = ["flash", "update", "cluster rebuild", "cluster destroy"]
with_owners = pytest.mark.skipif(sys.platform == "win32", reason="Windows has no user ids")


@pytest.fixture
def demo_file(tmp_path, monkeypatch):
    """The file of a demo that seems to run. The current folder has no cluster file."""
    path = tmp_path / "demo.toml"
    ClusterConfig.create("demo", [1]).save(path)
    monkeypatch.setattr(common, "CLUSTER_FILE", path)
    monkeypatch.setattr(common, "is_running", lambda _: True)
    monkeypatch.chdir(tmp_path)
    return path


@pytest.mark.parametrize("command", COMMANDS_ON_USB)
def test_command_on_usb_never_uses_the_file_of_the_demo(demo_file, command):
    words = *command.split(), "--yes"

    by_default = output_of(*words, code=1)
    named = output_of(*words, "--cluster", demo_file, code=1)

    assert "there is no cluster.toml" in by_default or "no board found" in by_default
    assert "belongs to the demo" in named
    assert demo_file.exists()


@pytest.mark.parametrize("command", ["use-port nowhere", "logs --port nowhere"])
def test_command_for_one_port_never_uses_the_file_of_the_demo(demo_file, command):
    assert "belongs to the demo" in output_of(*command.split(), "--cluster", demo_file, code=1)


@pytest.fixture
def another_user(tmp_path, monkeypatch):
    """Make all files seem to belong to another user."""
    monkeypatch.setattr(os, "geteuid", lambda: tmp_path.stat().st_uid + 1)


@with_owners
@pytest.mark.parametrize("command", ["flash", "status"])
@pytest.mark.parametrize("folder", [".", "app"])
def test_file_of_another_user_is_neither_used_nor_skipped(tmp_path, another_user, command, folder):
    path = tmp_path / "cluster.toml"
    path.touch()
    (tmp_path / "app").mkdir()

    with contextlib.chdir(tmp_path / folder):
        output = output_of(command, code=1)

    assert f"{path} belongs to the user" in output
    assert "--cluster" in output


@with_owners
@pytest.mark.parametrize("owner", ["root", "eve"])
def test_only_the_files_of_root_are_to_be_taken_over(tmp_path, monkeypatch, another_user, owner):
    def deny(*_):
        raise PermissionError(13, "Permission denied")

    path = tmp_path / "cluster.toml"
    path.touch()
    (tmp_path / "saved").mkdir()
    monkeypatch.setattr(cluster_config, "read_text", deny)
    monkeypatch.setattr(type(path), "owner", lambda _: owner)

    with pytest.raises(ClusterError, match=f"belongs to the user {owner}") as raised:
        ClusterConfig.load(path)

    advice = f"'sudo chown -R $USER {shell_words(str(path), str(tmp_path / 'saved'))}'"
    assert (advice in str(raised.value)) == (owner == "root")
    assert "--cluster" not in str(raised.value), "the user has named this file already"


def test_demos_file_is_in_the_users_data_folder_even_in_a_clone():
    """A script in a clone must find the demo of an installed copy, and the other way round."""
    code = "from raftnow.client.running_demo import CLUSTER_FILE; print(CLUSTER_FILE)"

    printed = subprocess.check_output([sys.executable, "-c", code], text=True)

    assert Path(printed.strip()).is_relative_to(platformdirs.user_data_path("raftnow"))


def test_advice_for_a_script_quotes_the_demos_file(demo_file, monkeypatch):
    """A Mac's data folder has a space in its path."""
    monkeypatch.setattr(common, "CLUSTER_FILE", Path("Application Support", "cluster.toml"))
    shutil.copy(demo_file, "cluster.toml")

    output = output_of("status", code=1)

    assert f"--cluster {shell_words(str(common.CLUSTER_FILE))} for it" in output
