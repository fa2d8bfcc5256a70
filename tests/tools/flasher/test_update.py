"""Rolling updates of boards whose USB adapters do not reveal which node they belong to."""

import re

import pytest

from tests.support.usb_testbed import usb_testbed

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]


def test_leader_is_updated_last_even_if_it_has_the_first_port(tmp_path):
    with usb_testbed(3, tmp_path) as testbed:
        testbed.run("flash", "--all", "--yes")
        testbed.run("transfer-leader", 1)

        output = testbed.run("update", "--all")

    assert re.findall(r"node (\d) is back", output) == ["2", "3", "1"]
