"""`raftnow cluster rebuild`, on simulated boards. The workshop's fuzz runs add any order."""

import shlex
from pathlib import Path
from unittest.mock import patch

import pytest

from raftnow.firmware.store.kvstore import set_command
from raftnow.host_ui.client.config.cluster_config import ClusterConfig
from raftnow.tools.boards import ports
from raftnow.tools.boards.flash import Flasher
from raftnow.tools.cluster import backup
from tests.rigs.fuzz.household.house import Board
from tests.rigs.fuzz.household.workshop import Workshop, WorkshopHost, config_of
from tests.support.cli import DEGRADED, output_of
from tests.support.home import terminal

pytestmark = pytest.mark.costly

NAMES = "hall", "attic", "cellar"
VALUES = {"total": 4711, "motto": "x" * 100}


class Shop(Workshop):
    """Three voters that have the NAMES, and whose store has the VALUES."""

    def __init__(self, folder: Path, *features: str) -> None:
        super().__init__(1, 3, features)
        self.host = WorkshopHost(self)
        self.file = folder / "cluster.toml"
        self.hall, self.attic, self.cellar = self.boards[:3]
        self.first_file.save(self.file)
        self.world.run(3000)
        for key, value in VALUES.items():
            self.world.propose(1, set_command(key, value))
            self.world.run(1000)

    def _new_file(self, voters: int) -> ClusterConfig:
        file = super()._new_file(voters)
        nodes = [entry for entry in file.boards if entry.id]
        for entry, name in zip(nodes, NAMES, strict=False):
            entry.name = name
        return file

    @property
    def cluster(self) -> ClusterConfig:
        return ClusterConfig.load(self.file)

    def run(self, words: str, *usb: Board, answers: str = "y", code: int = 0) -> str:
        """Run `raftnow WORDS` with the boards `usb` plugged in, and return its output."""
        plugged = [ports.Port(board.mac) for board in usb]
        with self.host.in_simulation(), patch.object(ports, "choose", return_value=plugged):
            with terminal():
                words = *shlex.split(words), "--cluster", self.file
                return output_of(*words, code=code, typed="\n".join(answers))

    def switch_off(self, *boards: Board) -> None:
        for board in boards:
            board.node.stop()
        self.world.run(3000)

    def switch_on(self, *boards: Board) -> None:
        for board in boards:
            board.node.is_halted = False
            board.node.start()
        self.world.run(3000)

    def store_on(self, board: Board) -> dict:
        self.world.run(3000)
        return dict(board.node.running.state_machine.items())

    def backups(self) -> list[Path]:
        return list(self.file.parent.glob("saved/rebuild/*/store.json"))


@pytest.fixture
def shop(tmp_path):
    return Shop(tmp_path)


def test_one_survivor_is_enough_and_the_old_boards_join_under_their_names(shop):
    old = shop.cluster
    shop.switch_off(shop.attic, shop.cellar)

    output = shop.run("cluster rebuild", shop.hall)

    assert output.count("[y/N]") == 1
    assert "last acknowledged writes may be missing" in output
    assert "No app will run" in output
    assert "must stay off until flashed: attic, cellar" in output
    assert shop.store_on(shop.hall) == VALUES
    (saved,) = shop.backups()
    assert backup.load(saved) == VALUES
    assert ClusterConfig.load(saved.with_name("cluster.toml")) == old

    shop.run("flash", shop.attic, shop.cellar, answers="yy")
    assert shop.store_on(shop.cellar) == VALUES
    assert shop.cluster.names == old.names


def test_status_reports_an_old_majority_that_returns(shop):
    shop.switch_off(shop.attic, shop.cellar)
    shop.run("cluster rebuild", shop.hall)
    shop.run("status")

    shop.switch_on(shop.attic, shop.cellar)

    report = shop.run("status", code=DEGRADED)
    assert "boards with another secret are running" in report
    assert "raftnow flash --app" in report


@pytest.mark.parametrize(
    "options, plugged, answer, reason",
    [
        ("", [0], "y", "would go on as a second cluster: attic, cellar"),
        ("--bytes-max 100", [0, 1], "y", "does not fit"),
        ("--bytes-max 7", [0, 1], "y", "bytes_max"),
        ("--app broken.py", [0, 1], "y", "broken.py"),
        ("", [3], "y", "plug in a node that may vote"),
        ("", [0, 1], "n", "nothing was changed"),
    ],
)
def test_refusal_changes_nothing(tmp_path, monkeypatch, options, plugged, answer, reason):
    monkeypatch.chdir(tmp_path)
    Path("broken.py").write_text("async def main(cluster:\n")
    shop = Shop(tmp_path, "battery")
    old = shop.cluster
    boards = [shop.boards[position] for position in plugged]

    output = shop.run("cluster rebuild " + options, *boards, answers=answer, code=1)

    assert reason in output
    assert shop.cluster == old
    assert not shop.backups()
    assert all(old.owns(config_of(board)) for board in boards)


def test_majority_that_cannot_be_switched_off_can_be_ignored(shop):
    shop.run("cluster rebuild --ignore-others", shop.hall)

    assert shop.cluster.owns(config_of(shop.hall))
    assert shop.store_on(shop.hall) == VALUES


def test_write_made_while_the_question_is_open_is_kept(shop, monkeypatch):
    def write_and_agree(*_):
        shop.world.run(3000)
        shop.world.propose(1, set_command("late", 1))
        shop.world.run(1000)

    monkeypatch.setattr("raftnow.tools.boards.reporter.ConsoleReporter.confirm", write_and_agree)

    shop.run("cluster rebuild", shop.hall, shop.attic, shop.cellar)

    assert shop.store_on(shop.hall) == VALUES | {"late": 1}


def test_collector_gets_a_new_password_and_the_gateway_returns(tmp_path):
    shop = Shop(tmp_path, "collector", "gateway")
    old = shop.cluster

    output = shop.run("cluster rebuild --bytes-max 6000", shop.collector, *shop.boards[:3])

    password = config_of(shop.collector)["password"]
    assert password != old.password
    assert f"has a new password: {password}" in output
    assert shop.hall.node.config.gateway
    assert shop.hall.node.running.state_machine.bytes_max == 6000


def test_password_that_the_user_has_chosen_stays():
    cluster = ClusterConfig.create("garden", [1], password="of the router")

    assert cluster.successor().password == "of the router"


def test_interrupted_rebuild_begins_again_from_its_backup(shop):
    boards = shop.boards[:3]
    with patch.object(backup, "restore", side_effect=KeyboardInterrupt):
        assert "run 'raftnow cluster rebuild' again" in shop.run("cluster rebuild", *boards, code=1)
    half_built = shop.cluster
    assert "run 'raftnow cluster rebuild' again" in shop.run("flash", *boards, code=1)
    assert "a rebuild is unfinished" in shop.run("status", code=DEGRADED)

    output = shop.run("cluster rebuild", *boards)

    assert "another cluster" not in output
    assert shop.cluster.cluster_id != half_built.cluster_id
    assert len(shop.backups()) == 1
    assert shop.store_on(shop.hall) == VALUES
    assert "restore_from" not in shop.file.read_text()


def test_rebuild_that_is_interrupted_after_the_restore_is_finished_by_flash(shop, app_file):
    boards = shop.boards[:3]
    app = app_file("async def main(cluster):\n    pass\n")
    run = Flasher.run

    def run_only_before_the_restore(flasher, chosen):
        if not shop.cluster.restore_from:
            raise KeyboardInterrupt
        return run(flasher, chosen)

    with patch.object(Flasher, "run", run_only_before_the_restore):
        output = shop.run(f"cluster rebuild --app '{app}'", *boards, code=1)

    assert f"finish with 'raftnow flash --all --app {app}'" in output
    shop.run(f"flash --app '{app}'", *boards, answers="")
    assert shop.store_on(shop.hall) == VALUES


def test_advice_after_an_interruption_keeps_the_app(shop, app_file):
    app = app_file("async def main(cluster):\n    pass\n")

    with patch.object(backup, "restore", side_effect=KeyboardInterrupt):
        output = shop.run(f"cluster rebuild --app '{app}'", *shop.boards[:3], code=1)

    assert f"run 'raftnow cluster rebuild --app {app}' again" in output


def test_backup_that_was_moved_is_named_in_the_cluster_file(shop):
    boards = shop.boards[:3]
    with patch.object(backup, "restore", side_effect=KeyboardInterrupt):
        shop.run("cluster rebuild", *boards, code=1)
    (saved,) = shop.backups()
    saved.rename(shop.file.with_name("moved.json"))

    assert "or correct restore_from in" in shop.run("cluster rebuild", *boards, code=1)

    shop.file.write_text(shop.file.read_text().replace(shop.cluster.restore_from, "moved.json"))
    shop.run("cluster rebuild", *boards)
    assert shop.store_on(shop.hall) == VALUES


def test_question_names_a_silent_board_whose_newer_copy_would_be_erased(shop):
    shop.switch_off(shop.cellar)
    shop.world.propose(1, set_command("late", 1))
    shop.world.run(2000)
    shop.switch_off(shop.hall, shop.attic)
    shop.switch_on(shop.cellar)

    output = shop.run("cluster rebuild", shop.hall, shop.cellar, answers="n", code=1)

    assert "did not answer, and may have a newer copy: hall." in output


def test_collector_that_is_not_plugged_in_is_not_said_to_have_a_new_password(tmp_path):
    shop = Shop(tmp_path, "collector")

    output = shop.run("cluster rebuild", *shop.boards[:3])

    assert "new password" not in output
