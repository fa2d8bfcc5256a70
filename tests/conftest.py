"""Suite-wide pytest configuration: simulated time, skipping, and grouping into processes."""

import os
import signal
from concurrent.futures import ThreadPoolExecutor

import pytest

from rigs import interpreter
from tests.harness import marks, needs

if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    # Shells start background jobs with SIGINT ignored. Child processes would inherit that, so tests
    # could not interrupt them.
    signal.signal(signal.SIGINT, signal.default_int_handler)

# Some tests run make, which must not inherit the options of `make test ARGS=...`.
os.environ.pop("MAKEFLAGS", None)

# By default, pytest shows the values in a failed assertion only in test files, not in helpers.
pytest.register_assert_rewrite(
    "tests.client",
    "tests.model",
    "tests.portable",
    "tests.sim",
    "tests.support",
    "tests.viewer",
    "tests.virtual",
)

pytest_plugins = ["pytester", "tests.harness.isolation"]
# Without Qt, pytest-qt would abort the whole run, so pyproject.toml disables its autoloading.
if not needs.missing("qt"):
    pytest_plugins.append("pytestqt.plugin")


def pytest_configure():
    """Reject a mistyped MICROPYTHON variable. Otherwise the MicroPython tests are skipped."""
    try:
        if path := interpreter.chosen_path():
            # Store the absolute path, because some tests change the working directory.
            os.environ[interpreter.VARIABLE] = path
    except interpreter.InterpreterMissing as error:
        raise pytest.UsageError(str(error)) from None


# This hook must run before xdist reads the groups, and before -m reads the marks.
@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items):
    """Defer the costly tests, and keep each file in one process to share its fixtures."""
    marks.defer_costly(items)
    for item in items:
        if item.get_closest_marker("xdist_group") is None:
            item.add_marker(pytest.mark.xdist_group(item.path.stem))


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item):
    for marker in item.iter_markers("needs"):
        needs.skip_without(*marker.args)


def _fail_if_skipped_in_ci(report):
    """In CI, which has everything installed, turn a skip into a failure. Return the report."""
    # pytest also reports an expected failure (xfail) as skipped. Such a report has `wasxfail`.
    if report.skipped and os.environ.get("CI") and not hasattr(report, "wasxfail"):
        report.outcome = "failed"
        _, _, reason = report.longrepr
        report.longrepr = f"no test may be skipped in CI. {reason}"
    return report


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_runtest_makereport():
    return _fail_if_skipped_in_ci((yield))


@pytest.hookimpl(wrapper=True, tryfirst=True)
def pytest_make_collect_report():
    return _fail_if_skipped_in_ci((yield))


@pytest.fixture(autouse=True, scope="session")
def isolated_user_config(tmp_path_factory):
    """Keep the viewer's preferences and the USB link's state out of the user's folders."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_CONFIG_HOME", str(tmp_path_factory.mktemp("config")))
        patch.setenv("XDG_STATE_HOME", str(tmp_path_factory.mktemp("state")))
        yield


@pytest.fixture(autouse=True)
def own_demo(request, tmp_path_factory, monkeypatch):
    """Keep commands from finding the demo of another worker, or the user's."""
    # Slow tests keep the real file, because their child processes would not see the patch.
    if marks.runs_like_a_fast_test(request.node):
        file = tmp_path_factory.getbasetemp() / "demo" / "cluster.toml"
        for module in ("demo.running_demo", "cli.common", "connect"):
            monkeypatch.setattr(f"raftnow.tools.{module}.CLUSTER_FILE", file)


@pytest.fixture(autouse=True)
def short_waits(request, monkeypatch):
    """Let a fast test fail quickly."""
    if marks.runs_like_a_fast_test(request.node):
        monkeypatch.setattr("tests.harness.waiting.CONDITION_S", 5)


@pytest.fixture
def simulated_time():
    """Run the test, and each Demo that it starts, in simulated time (rigs/clock.py)."""
    # The import is local, so that other tests do not load the demo.
    from rigs.demo_clock import demos_in_simulated_time

    with demos_in_simulated_time():
        yield


@pytest.fixture
def worker_thread(monkeypatch):
    """Run a campaign in one thread. Unlike worker processes, it sees what the test has patched."""
    monkeypatch.setattr("rigs.workers.ProcessPoolExecutor", lambda **_: ThreadPoolExecutor(1))


@pytest.fixture
def broker(tmp_path):
    # The import is local, so that other tests do not load the virtual boards.
    from rigs.virtual.mqtt import Mosquitto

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
    monkeypatch.setattr("raftnow.tools.sim.board.fake_chip._LINE_US", 250)
