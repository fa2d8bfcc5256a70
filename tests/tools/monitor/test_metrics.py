"""The monitor's metrics, and the alerts in examples/host/alerts.yml."""

import contextlib
import json
import socket
import subprocess
import sys
import time
from http.client import HTTPConnection
from types import SimpleNamespace

import pytest
from prometheus_client import CollectorRegistry, generate_latest
from prometheus_client.parser import text_string_to_metric_families

from raftnow.client.errors import UserError
from raftnow.client.operations.confirmation import GAP_MS
from raftnow.client.paths import ROOT
from raftnow.client.status.app_status import AppStatus
from raftnow.tools.admin import status
from raftnow.tools.admin.monitor import monitor as monitor_module
from raftnow.tools.admin.monitor.metrics import Metrics, serve
from raftnow.tools.admin.monitor.monitor import CheckedStatus
from raftnow.tools.demo.demo import Demo
from tests.rigs.network.ports import free_tcp_port
from tests.rigs.simulated_time.running_monitor import running_monitor
from tests.support.cli import output_of
from tests.support.demo_cluster import DemoCluster
from tests.support.harness.waiting import REAL_WAIT_S, WAIT_S, wait_until
from tests.support.status_reports import COUNTS, status_of

ALERTS = ROOT / "examples/host/alerts.yml"
HOST = "127.0.0.1"
ODD_TEXT = 'a"} 7\nraftnow_term{b="\\n ü'
DEAD = {"unreachable": True}
LINK_ERROR = {"link_errors": [{"message": "the cable garbles frames", "hint": "replace it"}]}


def monitor_with(report=None, values=None):
    """Return a monitor with `report`, which may also have its `failed_apps` and `is_recording`."""
    checked = report and CheckedStatus(report, 0)
    return SimpleNamespace(
        current_values=lambda: values or {},
        current_status=lambda: checked,
        failed_apps=lambda: report.get("failed_apps", []) if report else [],
        is_recording=report and report.get("is_recording", True),
    )


def page_of(monitor):
    registry = CollectorRegistry()
    registry.register(Metrics(monitor))
    return generate_latest(registry).decode()


def parse(page):
    """Return {metric without its prefix: {value of its label, or "": number}}."""
    return {
        family.name.removeprefix("raftnow_"): {
            "".join(sample.labels.values()): sample.value for sample in family.samples
        }
        for family in text_string_to_metric_families(page)
        if family.samples
    }


def scrape(monitor):
    return parse(page_of(monitor))


def verdict(monitor):
    (state,) = (state for state, number in scrape(monitor)["status"].items() if number)
    return state


def get(port, path):
    with contextlib.closing(HTTPConnection(HOST, port, timeout=REAL_WAIT_S)) as connection:
        connection.request("GET", path)
        return connection.getresponse().read().decode()


def with_app(error="", failed=""):
    """Return a report in which the app of node 2 has `error`, and a newer one has `failed`."""
    app = AppStatus(1, 1, 1, 0, frozenset(), 0, 500, "pump.py", error, failed)
    return status_of(node2={"app_error": app.app_error})


@pytest.fixture
def demo():
    with DemoCluster(3, names=["hall", "attic", "shed"]) as demo:
        yield demo


@pytest.fixture
def monitor(demo, tmp_path, monkeypatch):
    """Provide a monitor of `demo` that has a verdict. It checks more often than a real one."""
    monkeypatch.setattr(monitor_module, "STATUS_S", 1)
    with running_monitor(demo.cluster.path, tmp_path / "cluster.db") as monitor:
        wait_until(lambda: monitor.current_status() and monitor.current_values(), WAIT_S)
        yield monitor


def test_metrics_show_the_values_and_a_killed_node(demo, monitor):
    before = scrape(monitor)

    demo.kill(3)
    wait_until(lambda: verdict(monitor) == "degraded", WAIT_S)

    after = scrape(monitor)
    assert before["status"] == {"healthy": 1, "degraded": 0, "down": 0, "unknown": 0}
    assert before["value"] == dict.fromkeys("01234", 0)
    assert before["node_up"] == {"hall": 1, "attic": 1, "shed": 1}
    assert before["node_is_leader"] == {"hall": 1, "attic": 0, "shed": 0}
    assert before["fault_tolerance"] == {"": 1}
    assert after["node_up"] == {"hall": 1, "attic": 1, "shed": 0}
    assert after["fault_tolerance"] == {"": 0}


@pytest.mark.costly
@pytest.mark.parametrize("delay_s", [0, 0.6, 1.1, 1.3, 1.6, 2, 2.5])
def test_broken_link_ends_the_values_and_never_looks_like_dead_nodes(demo, monitor, delay_s):
    """The link breaks between two runs of `status`, or at some point during one."""
    time.sleep(delay_s)
    demo.network.is_down = True
    stale_s = time.monotonic() + GAP_MS / 1000 + 0.1

    def look():
        time.sleep(0.1)
        metrics = scrape(monitor)
        assert all(metrics.get("node_up", {}).values())
        assert not metrics["status"]["down"]
        assert "value" not in metrics or time.monotonic() < stale_s

    wait_until(lambda: time.monotonic() > stale_s and verdict(monitor) == "unknown", WAIT_S, look)

    assert scrape(monitor).keys() == {"status", "problems"}


@pytest.mark.costly
def test_verdict_ends_if_status_keeps_failing(monitor, monkeypatch):
    monkeypatch.setattr(monitor_module, "REPORT_MS", 3000)
    monkeypatch.setattr(status, "check", lambda cluster, beside: 1 / 0)

    wait_until(lambda: verdict(monitor) == "unknown", WAIT_S)

    assert scrape(monitor).keys() == {"status", "value"}


def test_numbers_and_booleans_are_served_and_keys_and_names_stay_text():
    values = {ODD_TEXT: -1.5, "on": True, "zero": 0, "text": "7", "bytes": b"7"}

    metrics = scrape(monitor_with(status_of(node1={"name": ODD_TEXT}), values))

    assert metrics["value"] == {ODD_TEXT: -1.5, "on": 1, "zero": 0}
    assert metrics["node_is_leader"][ODD_TEXT] == 1
    assert metrics["term"] == {"": 7}


def test_node_does_not_hide_another_with_its_name():
    report = status_of(node2={"name": "shed"} | DEAD, node3={"name": "shed"})

    assert scrape(monitor_with(report))["node_up"] == {"1": 1, "2": 0, "3": 1, "4": 1}


def test_node_that_may_sleep_is_neither_dead_nor_restarting():
    counts = COUNTS | {"may_be_offline": [4]}

    asleep = scrape(monitor_with(status_of(counts=counts, node4=DEAD)))
    awake = scrape(monitor_with(status_of(counts=counts)))

    assert "4" not in asleep["node_up"]
    assert awake["node_up"]["4"] == 1
    assert awake["node_uptime_seconds"] == {"1": 500, "2": 500, "3": 500}


@pytest.mark.real_time
@pytest.mark.costly
def test_metrics_are_served_at_the_given_address():
    port = free_tcp_port()

    with serve(monitor_with(values={"pump": True}), HOST, port) as server:
        try:
            page = get(port, "/metrics")
        finally:
            server.shutdown()

    assert server.server_address == (HOST, port)
    assert parse(page)["value"] == {"pump": 1}


def test_port_in_use_gets_advice():
    with socket.create_server((HOST, 0)) as other:
        _, port = other.getsockname()

        with pytest.raises(UserError, match=f"{HOST}:{port} .*give --metrics a free port"):
            serve(monitor_with(), HOST, port)


def promtool(*words, page=None):
    done = subprocess.run(["promtool", *words], input=page, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr


@pytest.mark.slow
@pytest.mark.needs("prometheus")
def test_promtool_accepts_the_metrics_and_the_rules():
    report = status_of(node2={"app_error": "OSError", "name": ODD_TEXT}, node3=DEAD)

    promtool("check", "metrics", page=page_of(monitor_with(report, {ODD_TEXT: 1})))
    promtool("check", "rules", ALERTS)


def series_of(reports):
    """Return promtool's input for a scrape each minute. None is no report, and False no monitor."""
    series = {}
    for minute, report in enumerate(reports):
        page = "up 0" if report is False else page_of(monitor_with(report)) + "up 1"
        for family in text_string_to_metric_families(page):
            for sample in family.samples:
                labels = sample.labels | {"job": "raftnow", "instance": "pi"}
                name = sample.name + "{" + ",".join(f'{k}="{v}"' for k, v in labels.items()) + "}"
                series.setdefault(name, ["stale"] * len(reports))[minute] = str(sample.value)
    return [{"series": name, "values": " ".join(values)} for name, values in series.items()]


def restarting():
    return [status_of(node2={"uptime_s": uptime_s}) for uptime_s in (10, 70)] * 5


def all_troubles():
    own = {"failed_apps": ["hall"], "is_recording": False}
    nodes = {"node3": {"leader_rssi": -95}, "node4": DEAD}
    reports = [status_of(node2={"uptime_s": uptime_s}, **nodes) for uptime_s in (10, 70)] * 5
    return [report | own for report in (*reports, *5 * [status_of(leader=None, **nodes)])]


ALL_ALERTS = "AppFailed", "Blind", "Down", "NodeDown", "NodeRestarts", "NotRecording", "Problem"
# The scrapes that follow ten healthy ones, and the alerts that fire at the last.
HISTORIES = {
    "health": (lambda: [], []),
    "no leader": (lambda: [status_of(leader=None)] * 10, ["Down"]),
    "dead node": (lambda: [status_of(node4=DEAD)] * 10, ["NodeDown"]),
    "short outage": (lambda: [status_of(node4=DEAD)] * 2, []),
    "weak signal": (lambda: [status_of(node2={"leader_rssi": -95})] * 10, ["Problem"]),
    "restarts": (restarting, ["NodeRestarts"]),
    "failing app": (lambda: [with_app(error="OSError")] * 90, ["Problem"]),
    "rollback": (lambda: [with_app(failed="KeyError")] * 90, ["Problem"]),
    "one failure of the link": (lambda: [None] + [status_of()] * 6, []),
    "dead node behind a flaky link": (
        lambda: [None, *3 * [status_of(node4=DEAD)]] * 10,
        ["Blind", "NodeDown"],
    ),
    "no leader behind a flaky link": (
        lambda: [*2 * [status_of(leader=None)], None] * 10,
        ["Blind", "Down"],
    ),
    "flapping leader": (lambda: [*2 * [status_of(leader=None)], status_of()] * 10, ["Down"]),
    "one election": (lambda: [status_of(leader=None), *3 * [status_of()]], []),
    "full disk": (lambda: [status_of() | {"is_recording": False}] * 5, ["NotRecording"]),
    "one crash": (lambda: [status_of() | {"failed_apps": ["hall"]}], ["AppFailed"]),
    "all troubles, and then no monitor": (lambda: [*all_troubles(), *[False] * 90], ALL_ALERTS),
    "all troubles, and then no link": (lambda: [*all_troubles(), *[None] * 90], ALL_ALERTS),
    "all troubles, and then none": (lambda: [*all_troubles(), False, *[status_of()] * 70], []),
    "broken link": (lambda: [status_of(counts=COUNTS | LINK_ERROR, node2=DEAD)] * 10, ["Blind"]),
    "stopped status": (lambda: [None] * 10, ["Blind"]),
    "stopped monitor": (lambda: [False] * 10, ["Blind"]),
    "monitor that keeps crashing": (lambda: [False, None] * 5, ["Blind"]),
}


@pytest.mark.slow
@pytest.mark.needs("prometheus")
@pytest.mark.parametrize("history", HISTORIES)
def test_each_trouble_fires_its_alert_and_no_other(history, tmp_path):
    later_reports, alerts = HISTORIES[history]
    reports = [status_of()] * 10 + later_reports()
    firing = {
        "expr": 'group by (alertname) (ALERTS{alertstate="firing"})',
        "eval_time": f"{len(reports) - 1}m",
        "exp_samples": [{"labels": f'{{alertname="Raftnow{a}"}}', "value": 1} for a in alerts],
    }
    test = {"interval": "1m", "input_series": series_of(reports), "promql_expr_test": [firing]}
    file = tmp_path / "test.yml"
    file.write_text(json.dumps({"rule_files": [str(ALERTS)], "tests": [test]}))

    promtool("test", "rules", file)


@contextlib.contextmanager
def process(*command):
    with subprocess.Popen(command) as child:
        try:
            yield
        finally:
            child.terminate()


@pytest.mark.slow
@pytest.mark.nightly
@pytest.mark.needs("prometheus")
def test_prometheus_fires_the_alert_for_a_killed_node_also_through_a_restart_of_the_monitor(
    tmp_path,
):
    """The rules wait for seconds instead of minutes, and `status` runs more often."""
    port, prometheus_port = free_tcp_port(), free_tcp_port()
    rules = tmp_path / "alerts.yml"
    rules.write_text(ALERTS.read_text().replace("for: 3m", "for: 3s").replace("[2m]", "[2s]"))
    config = {
        "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
        "rule_files": [str(rules)],
        "scrape_configs": [
            {"job_name": "raftnow", "static_configs": [{"targets": [f"{HOST}:{port}"]}]}
        ],
    }
    (tmp_path / "prometheus.yml").write_text(json.dumps(config))
    raftnow = (
        "from raftnow.tools.admin.monitor import monitor; monitor.STATUS_S = 2;"
        " from raftnow.tools.cli.main import main; main()"
    )

    def query(expression):
        """Return the labels of each result. There are none until Prometheus is ready."""
        with contextlib.suppress(ConnectionError, json.JSONDecodeError):
            answer = json.loads(get(prometheus_port, f"/api/v1/query?query={expression}"))
            return [each["metric"] for each in answer["data"]["result"]]
        return []

    file = tmp_path / "cluster.toml"
    monitor = sys.executable, "-c", raftnow, "monitor", f"--metrics={port}", f"--cluster={file}"
    firing = "ALERTS{alertstate='firing'}"
    with (
        Demo(3, file=file, seed=1, names=["hall", "attic", "shed"]) as demo,
        process(
            "prometheus",
            f"--config.file={tmp_path / 'prometheus.yml'}",
            f"--storage.tsdb.path={tmp_path / 'data'}",
            f"--web.listen-address={HOST}:{prometheus_port}",
        ),
    ):
        with process(*monitor):
            wait_until(lambda: len(query("raftnow_node_up==1")) == 3, REAL_WAIT_S)
            output_of("fault", "kill", 3, on=demo)
            wait_until(lambda: query(firing), REAL_WAIT_S)

        wait_until(lambda: query("absent_over_time(raftnow_node_up[5s])"), REAL_WAIT_S)
        alerts = query(firing)
        with process(*monitor):
            wait_until(lambda: query("raftnow_node_up==0"), REAL_WAIT_S)
            # This series has the time at which the alert became active.
            has_stayed = query("changes(ALERTS_FOR_STATE{alertname='RaftnowNodeDown'}[5m])==0")

    assert [(each["alertname"], each["node"]) for each in alerts] == [("RaftnowNodeDown", "shed")]
    assert has_stayed
