"""`raftnow status --json` has the keys and types of docs/reference/health.md."""

import json
import re
from unittest.mock import patch

import pytest

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.config.time_of_day import NodeTime
from raftnow.client.connection.transport import Transport
from raftnow.client.observer.state.model import Model
from raftnow.client.paths import ROOT
from raftnow.client.status import home_assistant
from raftnow.client.status.counters import Wear
from raftnow.raft.wire.message import VOTER
from raftnow.tools.admin import node_time, status
from raftnow.tools.admin.health_probe import ProbeFailure
from raftnow.tools.admin.status.facts import combine
from tests.support.cli import run_cli
from tests.support.demo_cluster import DemoCluster
from tests.support.status_reports import COUNTS, ROLES, status_of

PAGE = (ROOT / "docs/reference/health.md").read_text().split("\n## JSON output\n")[1]
# {heading: {key: type}}
TABLES = {
    section.partition("\n")[0]: dict(re.findall(r"(?m)^\| `(\w+)` \| ([a-z?]+) \|", section))
    for section in PAGE.split("\n### ")[1:]
}
TYPES = {
    "string": [str],
    "integer": [int],
    "number": [int, float],
    "boolean": [bool],
    "list": [list],
    "object": [dict],
}


def check_object(values, heading):
    if values is None:
        return
    assert list(values) == list(TABLES[heading])
    for key, name in TABLES[heading].items():
        if values[key] is None:
            assert name.endswith("?"), key
        else:
            assert type(values[key]) in TYPES[name.removesuffix("?")], key


def checked_json(report):
    return checked(json.loads(status.to_json(report)))


def checked(values):
    check_object(values, "The top level")
    check_object(values["time"], "The time of day")
    check_object(values["gateway"], "The gateway")
    for problem in values["problems"]:
        check_object(problem, "A problem")
    for node in values["nodes"]:
        check_object(node, "A node")
        check_object(node["flash"], "The flash of a node")
    return values


def test_running_cluster_has_the_documented_keys():
    with DemoCluster(3, learners=["mailbox"]) as demo:
        values = checked_json(status.collect(demo.cluster))

    assert (values["state"], values["fault_tolerance"]) == ("healthy", 1)
    assert {(node["probe_failure"], node["app_error"]) for node in values["nodes"]} == {
        (None, None)
    }
    assert values["locks"] == {}


def test_cluster_of_which_nothing_is_known_has_the_same_keys():
    values = checked_json(status.summarize(combine(Model(), None, {}, COUNTS, 0, {})))

    assert [problem["check"] for problem in values["problems"]] == ["leader"]
    assert values["leader"] is values["missing_links"] is values["locks"] is None


def test_cluster_without_a_link_is_unknown():
    with DemoCluster(1) as demo:
        demo.network.is_down = True

        done = run_cli("status", "--json", on=demo)

    values = checked(json.loads(done.stdout))
    [problem] = values["problems"]
    assert (done.exit_code, values["state"], values["host_link"]) == (1, "unknown", None)
    assert problem["check"] == "link"
    assert f"{problem['message']}: {problem['hint']}" == str(done.exception)


def test_link_without_a_description_is_null():
    with DemoCluster(1) as demo, patch.object(Transport, "via", return_value=""):
        assert checked_json(status.collect(demo.cluster))["host_link"] is None


def test_node_that_has_sent_no_frame_has_no_measurements():
    report = status_of(members=ROLES | {6: VOTER}, node2={"wear": Wear(save_ms=8)})

    nodes = {node["id"]: node for node in checked_json(report)["nodes"]}

    assert nodes[2]["flash"]["save_ms"] == 8
    assert {key: value for key, value in nodes[6].items() if value is not None} == {
        "id": 6,
        "member": "voter",
        "role": "unreachable",
        "unreachable": True,
        "probe_failure": "no_response",
        "read_confirmed": False,
    }


@pytest.mark.parametrize("answer", [True, NodeTime(1.8e9, 2.5, "app", 2)])
@pytest.mark.parametrize("kind", [home_assistant.ACTIVE, home_assistant.NO_BROKER])
def test_time_and_gateway_have_the_same_keys_in_every_state(answer, kind):
    cluster = ClusterConfig.create("house", [1, 2, 3])
    gateway = home_assistant.describe(cluster, home_assistant.GatewayReport(1, 6, kind, 0))
    found = COUNTS | {"time": node_time.describe(answer, "UTC"), "gateway": gateway}

    values = checked_json(status_of(counts=found))

    assert values["time"]
    assert values["gateway"]


def test_page_names_every_failure_of_the_probe():
    assert [failure for failure in ProbeFailure if f"`{failure}`" not in PAGE] == []
