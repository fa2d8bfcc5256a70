"""The typed fields of a board's config agree with what boards get."""

from raftnow.client.config import board_config
from raftnow.client.config.cluster_config import BoardEntry, ClusterConfig
from raftnow.firmware.apps.settings_files import PUSHED, USB_ONLY, comparable


def test_node_settings_are_those_that_a_node_reports():
    reported = comparable(dict.fromkeys(PUSHED + USB_ONLY))

    assert board_config.NodeSettings.__annotations__.keys() == reported.keys()


def test_plain_cluster_gives_its_boards_exactly_the_required_fields():
    cluster = ClusterConfig.create("garden", [1])

    assert cluster.node_config(1).keys() == board_config.NodeConfig.__required_keys__
    assert cluster.collector_config().keys() == board_config.CollectorConfig.__required_keys__


def test_timeouts_are_known_without_a_valid_config_for_a_node_that_does_not_exist():
    # Only its own pin makes the board's config valid.
    board = BoardEntry("02" * 6, "node", 2, led=2)
    settings = {"led": 99, "long_timeouts": True}
    cluster = ClusterConfig.create("garden", [2], boards=[board], settings=settings)
    cluster.validate()

    assert cluster.has_long_timeouts
