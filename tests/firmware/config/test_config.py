"""An invalid config is rejected, and the error names the setting."""

from raftnow.firmware.config import Config, ConfigError
from raftnow.raft.wire.message import VOTER
from tests.support.portable.network import raises

NODE = {
    "role": "node",
    "id": 2,
    "cluster": "demo",
    "secret": "30" * 16,
    "voters": [1, 2, 3],
}


def test_a_node_has_defaults():
    config = Config(NODE)

    assert (config.id, config.channel) == (2, 1)
    # Each member is (id, incarnation, role, chip).
    assert config.initial_configuration.members == (
        (1, 1, VOTER, 0),
        (2, 1, VOTER, 0),
        (3, 1, VOTER, 0),
    )
    assert config.new_state_machine().snapshot() == b""
    assert config.secret == b"0" * 16  # NODE gives it in hex, and 0x30 is "0".
    assert config.settings.election_min_ms == 150
    assert config.settings.election_max_ms == 300


def test_a_collector_has_only_the_discovery_key():
    values = {"role": "collector", "channel": 6, "udp_port": 5999, "cluster": "demo"}

    raises(ConfigError, Config, values)  # The discovery key is missing.
    config = Config(values | {"discovery_key": "00" * 32})

    assert (config.channel, config.collector.udp_port) == (6, 5999)
    assert config.collector.discovery_key == bytes(32)
    assert not hasattr(config, "secret")


def test_an_error_names_the_wrong_setting():
    for name, value in (
        ("role", "king"),
        ("id", 0),
        ("id", 224),
        ("id", "2"),
        ("cluster", ""),
        ("secret", "zz"),
        ("secret", "00"),
        ("secret", None),
        ("voters", [1, 3]),
        ("voters", [2, 2]),
        ("voters", [2, 999]),
        ("voters", 2),
        ("voters", [[2, 0]]),
        ("planned_voters", 4),
        ("drift_percent", 51),
        ("channel", 14),
        ("button", 49),
        ("button", "boot"),
        ("led", -2),
        ("led_low", 2),
        ("watchdog_s", 1),
        ("cpu_mhz", 200),
        ("txpower", 21),
        ("txpower", 1),
        ("election_min_ms", -1),
        ("heartbeat_ms", 149),
        ("colour", "red"),  # There is no such setting.
    ):
        error = raises(ConfigError, Config, NODE | {name: value})
        assert name in str(error), (name, str(error))
        assert ("unknown setting" in str(error)) == (name == "colour"), str(error)

    raises(ConfigError, Config, [])
    # This maximum is below the default of `election_min_ms`.
    raises(ConfigError, Config, NODE | {"election_max_ms": 100})


def test_an_error_names_the_missing_setting():
    for name in ("id", "cluster", "secret"):
        values = dict(NODE)
        del values[name]
        assert name in str(raises(ConfigError, Config, values))


def test_joining_node_has_no_initial_configuration():
    assert Config(NODE | {"voters": []}).initial_configuration.members == ()


def test_a_voter_may_have_an_incarnation_and_a_chip():
    # A voter is [id, incarnation] or [id, incarnation, chip]. `find` returns (incarnation, role,
    # chip).
    for voter, expected in (([2, 7], (7, VOTER, 0)), ([2, 7, 99], (7, VOTER, 99))):
        assert Config(NODE | {"voters": [1, voter, 3]}).initial_configuration.find(2) == expected


def test_the_size_of_the_store_is_a_setting():
    assert Config(NODE | {"bytes_max": 100}).new_state_machine().bytes_max == 100
    raises(ConfigError, Config, NODE | {"bytes_max": 1 << 20})
