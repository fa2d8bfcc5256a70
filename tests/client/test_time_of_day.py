"""Time zones: the rules that the host works out, as a node applies them."""

import random
import time
from datetime import datetime
from unittest.mock import Mock
from zoneinfo import ZoneInfo

import pytest
import tzlocal

from raftnow.client.config.cluster_config import ClusterConfig, ClusterError
from raftnow.client.config.time_of_day import encode_zone, host_zone_name
from raftnow.firmware.config import Config
from raftnow.firmware.services.time_of_day import END_S, FIRST_S, TimeOfDay

# Zones with unusual cases: the southern hemisphere, offsets that are not whole hours, a daylight
# saving shift of 30 minutes, and clock changes for Ramadan.
ZONES = """
    UTC Europe/Berlin Europe/Dublin America/St_Johns America/Santiago America/Nuuk Asia/Kathmandu
    Australia/Lord_Howe Pacific/Chatham Pacific/Kiritimati Etc/GMT+12 Africa/Casablanca Asia/Gaza
"""


@pytest.mark.parametrize("name", ZONES.split())
@pytest.mark.costly(fast_cases=3)
def test_local_time_of_a_node_matches_zoneinfo(name):
    rules = Config(ClusterConfig.create("garden", [1], timezone=name).node_config(1)).zone_rules
    service = TimeOfDay(Mock(), Mock(), Mock(), rules, Mock())
    zone = ZoneInfo(name)
    moments = [FIRST_S, END_S - 1, *random.Random(name).sample(range(FIRST_S, END_S), 500)]

    # The UTC offset can change where one rule ends and the next begins, so also test the second on
    # each side of that transition. The first two bytes of a rule are its duration.
    rule_bytes = 3
    transition_s = FIRST_S
    for at in range(0, len(rules) - rule_bytes, rule_bytes):
        quarter_hours = int.from_bytes(rules[at : at + 2])
        transition_s += quarter_hours * 15 * 60
        moments += [transition_s - 1, transition_s]

    for unix_s in moments:
        assert service.localtime(unix_s) == datetime.fromtimestamp(unix_s, zone).timetuple()[:8]


@pytest.fixture
def host_in_berlin(monkeypatch):
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "Europe/Berlin")
        time.tzset()
        yield patch
    time.tzset()


def test_new_cluster_has_the_zone_of_the_host_even_if_that_has_no_name(host_in_berlin):
    assert ClusterConfig.create("garden", [1]).timezone == "Europe/Berlin"

    # TZ now holds Berlin's time zone rules, but not the zone's name. `__wrapped__` bypasses the
    # cache.
    host_in_berlin.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
    time.tzset()
    assert host_zone_name() == ""
    assert encode_zone.__wrapped__("") == encode_zone("Europe/Berlin")


def test_zone_of_the_host_is_the_one_that_tzlocal_finds(monkeypatch):
    """On Windows, only the registry has it."""
    monkeypatch.setattr(tzlocal, "reload_localzone", lambda: ZoneInfo("Asia/Tokyo"))

    assert host_zone_name() == "Asia/Tokyo"


def test_zone_that_contradicts_the_clock_of_the_host_is_not_used(monkeypatch):
    def find_stale_zone():
        zone = ZoneInfo("Asia/Tokyo")
        tzlocal.utils.assert_tz_offset(zone, error=False)
        return zone

    monkeypatch.setattr(tzlocal, "reload_localzone", find_stale_zone)

    assert host_zone_name() == ""


def test_zone_of_a_windows_host_is_right_after_2038(host_in_berlin):
    """There, `tm_gmtoff` is 2**32 too low from January 2038 on (python/cpython#130047)."""
    localtime = time.localtime

    def windows_localtime(unix_s):
        error_s = 2**32 if unix_s >= 2**31 else 0
        return Mock(tm_gmtoff=localtime(unix_s).tm_gmtoff - error_s)

    host_in_berlin.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
    time.tzset()
    host_in_berlin.setattr(time, "localtime", windows_localtime)

    assert encode_zone.__wrapped__("") == encode_zone("Europe/Berlin")


@pytest.mark.parametrize(
    "name", ["Berlin", "Europe", "../etc/passwd", "/etc/localtime", "+1", "\0"]
)
def test_unknown_zone_is_rejected_with_an_example(name, tmp_path):
    ClusterConfig.create("garden", [1], timezone=name).save(tmp_path / "cluster.toml")
    with pytest.raises(ClusterError, match="timezone .* is unknown.*Europe/Berlin"):
        ClusterConfig.load(tmp_path / "cluster.toml")
