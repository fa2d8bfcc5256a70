"""Suite-wide pytest configuration: simulated time, skipping, and grouping into processes."""

import os
import signal
import socket
import sys
from concurrent.futures import ThreadPoolExecutor
from unittest.mock import Mock

import pytest

if sys.platform == "win32":
    sys.exit("raftnow's own tests do not run on Windows: run 'make test' in WSL ('wsl --install')")

# By default, pytest shows the values in a failed assertion only in test files, not in helpers.
pytest.register_assert_rewrite(
    "tests.client", "tests.firmware", "tests.host_ui", "tests.support", "tests.tools"
)

from tests.rigs.unix_port import interpreter  # noqa: E402
from tests.support.harness import marks, needs  # noqa: E402

if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    # Shells start background jobs with SIGINT ignored. Child processes would inherit that, so tests
    # could not interrupt them.
    signal.signal(signal.SIGINT, signal.default_int_handler)

pytest_plugins = [
    "xdist.plugin",
    "_hypothesis_pytestplugin",
    "tests.support.harness.computer",
    "tests.support.harness.costly",
    "tests.support.harness.foreign_device",
    "tests.support.harness.isolation",
]
# Without Qt, pytest-qt would abort the whole run.
if not needs.missing("qt"):
    pytest_plugins.append("pytestqt.plugin")


def pytest_addoption(parser):
    parser.addoption("--no-skips", action="store_true", help="fail a test that lacks something")
    parser.addoption("--exhaustive", action="store_true", help="kill `flash` at every step")


def pytest_configure():
    """Reject a mistyped MICROPYTHON variable. Otherwise the MicroPython tests are skipped."""
    try:
        if path := interpreter.chosen_path():
            # Store the absolute path, because some tests change the working directory.
            os.environ[interpreter.VARIABLE] = path
    except interpreter.InterpreterMissing as error:
        raise pytest.UsageError(str(error)) from None


# Must run before xdist reads the groups, and before -m reads the marks.
@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    """Add derived marks, and keep each file in one process to share its fixtures."""
    marks.defer_costly(items)
    marks.defer_repeated(items)
    for item in items:
        if not needs.of(item).isdisjoint(needs.SYSTEM):
            item.add_marker(pytest.mark.system)
        if item.get_closest_marker("xdist_group") is None:
            item.add_marker(pytest.mark.xdist_group(item.path.stem))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    needs.skip_without(*sorted(needs.of(item)))


def _fail_if_skipped(report, config):
    """With --no-skips, turn a skip into a failure. Return the report."""
    # pytest also reports an expected failure (xfail) as skipped. Such a report has `wasxfail`.
    if report.skipped and config.getoption("no_skips") and not hasattr(report, "wasxfail"):
        report.outcome = "failed"
        _, _, reason = report.longrepr
        report.longrepr = f"no test may be skipped. {reason}"
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport(item):
    return _fail_if_skipped((yield), item.config)


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report(collector):
    return _fail_if_skipped((yield), collector.config)


@pytest.fixture(autouse=True)
def no_chosen_cluster(monkeypatch):
    """Forget the cluster of an earlier test's command, as a new process would."""
    monkeypatch.setattr("raftnow.client.text.advice._chosen_file", None)


@pytest.fixture(autouse=True)
def short_waits(request, monkeypatch):
    """Let a fast test fail quickly."""
    if marks.runs_like_a_fast_test(request.node):
        monkeypatch.setattr("tests.support.harness.waiting.CONDITION_S", 5)


@pytest.fixture
def simulated_time():
    """Run the test, and each Demo that it starts, in simulated time."""
    # The import is local, so that other tests do not load the demo.
    from tests.rigs.simulated_time.demo_clock import demos_in_simulated_time

    with demos_in_simulated_time():
        yield


@pytest.fixture
def worker_thread(monkeypatch):
    """Run a campaign in one thread. Unlike worker processes, it sees what the test has patched."""
    monkeypatch.setattr(
        "tests.rigs.common.workers.ProcessPoolExecutor", lambda **_: ThreadPoolExecutor(1)
    )


@pytest.fixture
def no_name_server(monkeypatch):
    """Fail each lookup at once. A real name server may be slow, or may answer for any name."""
    for function in ("getaddrinfo", "gethostbyname"):
        monkeypatch.setattr(socket, function, Mock(side_effect=socket.gaierror("unknown name")))


@pytest.fixture
def broker(tmp_path):
    # The import is local, so that other tests do not load the virtual boards.
    from tests.rigs.virtual.mqtt import Mosquitto

    broker = Mosquitto(tmp_path)
    yield broker
    broker.kill()


@pytest.fixture
def cluster():
    from tests.support.demo_cluster import DemoCluster

    with DemoCluster() as demo:
        yield demo


@pytest.fixture
def app_file(tmp_path):
    """Provide `app_file(source)`, which writes an app of one file and returns its path."""

    def write(source, name="app.py"):
        (tmp_path / name).write_text(source)
        return tmp_path / name

    return write


@pytest.fixture
def slow_chip(monkeypatch):
    """Slow down the simulated chip, so that an app's busy loop times out after fewer lines."""
    monkeypatch.setattr("raftnow.tools.board_sim.fake_chip._LINE_US", 250)
