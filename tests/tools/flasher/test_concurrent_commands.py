"""A command that has waited for its user does not undo what another has done meanwhile."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from unittest.mock import patch

import pytest

from raftnow.client.config.cluster_config import BoardEntry, ClusterConfig, editing
from raftnow.client.usb import cable, ports
from raftnow.tools.flasher.commands import destroy
from raftnow.tools.flasher.reporter import ConsoleReporter
from raftnow.tools.flasher.steps.sequence import Steps
from tests.rigs.fuzz.deployment.provisioning import config_of
from tests.support.cli import output_of
from tests.support.cli_deployment import CliDeployment


def during_question(change: Callable[[], object]) -> AbstractContextManager:
    def decide(reporter: ConsoleReporter, question: str) -> bool:
        change()
        return True

    return patch.object(ConsoleReporter, "decide", decide)


@pytest.mark.costly
def test_destroy_erases_nothing_if_the_file_has_changed(tmp_path):
    site = CliDeployment(tmp_path)
    rebuilt = site.cluster.successor()

    with during_question(lambda: rebuilt.save(site.file)):
        assert "nothing was changed" in site.run("cluster destroy", code=1)
    assert site.cluster == rebuilt

    site.first_file.save(site.file)
    with during_question(site.file.unlink):
        assert "was deleted meanwhile" in site.run("cluster destroy", code=1)
    assert all(config_of(board) for board in site.boards)


@pytest.mark.costly
def test_interrupted_destroy_says_that_the_boards_have_stopped(tmp_path):
    site = CliDeployment(tmp_path)

    with patch.object(destroy, "_erase", side_effect=KeyboardInterrupt):
        assert "press RESET" in site.run("cluster destroy --yes", code=130)


@pytest.mark.costly
def test_flash_does_not_bring_a_destroyed_file_back(tmp_path):
    site = CliDeployment(tmp_path)
    confirm = Steps.confirm

    def confirm_after_destroy(*arguments):
        confirm(*arguments)
        site.file.unlink(missing_ok=True)

    with patch.object(Steps, "confirm", confirm_after_destroy):
        assert "was deleted meanwhile" in site.run("flash --yes", usb=[site.buy()], code=1)

    assert not site.file.exists()


@pytest.mark.costly
def test_adoption_does_not_overwrite_a_new_file(tmp_path):
    site = CliDeployment(tmp_path)
    site.file.unlink()
    other = ClusterConfig.create("other", [1])

    with during_question(lambda: other.save(site.file)):
        assert "was created meanwhile" in site.run("flash --all", code=1)

    assert site.cluster == other


def test_use_port_keeps_a_board_that_was_added_while_it_waited(tmp_path, monkeypatch):
    path = tmp_path / "cluster.toml"
    ClusterConfig.create("garden", [1], boards=[BoardEntry("02" * 6, "node", 1)]).save(path)

    def identify(port, cluster):
        with editing(path) as latest:
            latest.boards.append(BoardEntry("04" * 6, "node", 2))
        return 1

    monkeypatch.setattr(cable, "identify", identify)
    monkeypatch.setattr(ports, "_path_identity", str)

    output_of("use-port", "COM3", "--cluster", path)

    assert [board.usb for board in ClusterConfig.load(path).boards] == ["COM3", ""]
