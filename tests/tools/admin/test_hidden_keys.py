"""Before a command hides keys that the gateway has published, it lists them, and asks."""

import pytest

from raftnow.client.config.cluster_config import editing
from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.protocol.requests import DONE
from raftnow.firmware.services.expiry import with_ttl
from raftnow.firmware.store.kvstore import set_command
from raftnow.tools.admin import hidden_keys
from tests.support.cli_deployment import CliDeployment

pytestmark = pytest.mark.costly

LAMP = {"lamp": {"component": "switch"}}
ALL = {"*": {}}
QUESTION = "[y/N]"
LISTED = 'Home Assistant will no longer see or set these keys: "temp/shed", "token".'


class Home(CliDeployment):
    """A cluster with three keys, and a gateway that has `entities`."""

    def __init__(self, folder, entities):
        super().__init__(folder, ["gateway"])
        self.declare(entities)
        self.run("config push --yes")
        expiring = with_ttl(set_command("temp/shed", 7), 9000, bytes(8))
        with self.host.in_simulation(), Link.to(self.cluster) as link:
            for command in set_command("lamp", True), set_command("token", "secret"), expiring:
                assert complete(link.propose(None, command, 10)).state == DONE

    def declare(self, entities):
        with editing(self.file) as cluster:
            cluster.gateway = cluster.gateway | {"entities": entities}

    def record_firmware(self, digest):
        """Record `digest` for all boards, and give the host another firmware than they have."""
        with editing(self.file) as cluster:
            for board in cluster.boards:
                board.firmware = digest
        self.host.usb.release = 1


@pytest.mark.parametrize("command", ["update", "flash"])
def test_first_new_firmware_lists_the_keys_without_an_entry_and_asks_once(tmp_path, command):
    home = Home(tmp_path, LAMP)
    home.record_firmware("")

    declined = home.run(command, answers="n", code=1)
    assert not any(board.firmware for board in home.cluster.boards)
    accepted = home.run(command, answers="y")
    later = home.run(command)

    assert LISTED in declined
    assert 'entities."*" = {}' in declined
    assert "config push" in declined
    assert accepted.count(LISTED) == 1
    assert accepted.count(QUESTION) == 1
    assert "Home Assistant" not in later


def test_entry_for_all_keys_spares_an_update_the_question_only_once_it_is_pushed(tmp_path):
    home = Home(tmp_path, LAMP)
    home.record_firmware("")
    home.declare(LAMP | ALL)

    assert LISTED in home.run("update", answers="n", code=1)
    home.run("config push --yes")
    assert QUESTION not in home.run("update")


def test_new_node_of_an_old_cluster_may_hide_keys_as_the_gateway(tmp_path):
    home = Home(tmp_path, LAMP)
    home.record_firmware("")

    assert LISTED in home.run("flash", answers="n", usb=[home.buy()], code=1)


def test_board_that_has_this_firmware_hides_nothing_although_an_adopted_file_omits_that(tmp_path):
    home = Home(tmp_path, LAMP)
    home.record_firmware("")
    assert LISTED in home.run("update --yes")
    home.record_firmware("")

    assert QUESTION not in home.run("update")


def test_later_update_does_not_ask(tmp_path):
    home = Home(tmp_path, LAMP)
    home.record_firmware("1234abcd")

    assert QUESTION not in home.run("update")


@pytest.mark.parametrize("command", ["config push", "flash"])
@pytest.mark.parametrize("firmware", ["", "1234abcd"])
def test_removal_of_an_entry_lists_its_keys(tmp_path, command, firmware):
    home = Home(tmp_path, LAMP | ALL)
    home.record_firmware(firmware)
    home.declare(LAMP)

    assert LISTED in home.run(command, answers="n", code=1)


def test_flash_asks_once_if_both_the_firmware_and_a_removed_entry_hide_keys(tmp_path):
    home = Home(tmp_path, LAMP | {"temp/*": {}})
    home.record_firmware("")
    home.declare(LAMP)

    output = home.run("flash", answers="y")

    assert output.count("Home Assistant") == output.count(LISTED) == 1


def test_exclusion_lists_a_key_that_old_firmware_publishes_without_an_entry(tmp_path):
    home = Home(tmp_path, LAMP)
    home.record_firmware("")
    home.declare(LAMP | {"token": {"exclude": True}})

    assert 'these keys: "token".' in home.run("config push", answers="n", code=1)


def test_cluster_without_a_leader_gets_the_question_without_the_list(tmp_path):
    home = Home(tmp_path, LAMP)
    home.record_firmware("")
    home.lose(2, 3, 4)

    output = home.run("flash", answers="n", code=1)

    assert 'could not be read. Home Assistant may lose keys that match "*".' in output


def test_gateway_without_an_entry_gets_a_remark_and_stays_healthy(tmp_path):
    home = Home(tmp_path, LAMP)
    assert hidden_keys.NO_ENTRY not in home.run("status")
    home.declare({})

    assert hidden_keys.NO_ENTRY in home.run("config push --yes")
    assert hidden_keys.NO_ENTRY in home.run("config push")
    home.world.run(20_000)
    assert hidden_keys.NO_ENTRY in home.run("status")


def test_push_says_that_withdrawn_options_are_dropped(tmp_path):
    home = Home(tmp_path, LAMP)
    home.declare(LAMP | {"temp/*": {"component": "sensor", "expire_after": 60}})

    output = home.run("config push --yes")

    assert "dropped: expire_after" in output
    assert "expiring key" in output
