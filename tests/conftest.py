"""Skips the tests of the window if Qt or one of its libraries is missing.

pytest-qt would then stop all tests. So pyproject.toml keeps it from loading, and we load it here.
"""

import signal

import pytest

if signal.getsignal(signal.SIGINT) is signal.SIG_IGN:
    # A shell starts background jobs like this. The programs that tests start and interrupt would
    # ignore Ctrl-C, too.
    signal.signal(signal.SIGINT, signal.default_int_handler)

try:
    import PyQt6.QtWidgets  # noqa: F401
except ImportError as error:
    MISSING = str(error)
else:
    MISSING = None
    pytest_plugins = ["pytestqt.plugin"]


def pytest_collection_modifyitems(items):
    """Run all tests of a file in the same process, as they may share things that start slowly."""
    # Tests with virtual boards take longest, so they begin first.
    items.sort(key=lambda item: item.path.parent.name not in ("boards", "virtual"))
    for item in items:
        if item.get_closest_marker("xdist_group") is None:
            item.add_marker(pytest.mark.xdist_group(item.path.stem))


def pytest_report_header():
    return ["the window's tests are skipped: %s" % MISSING] if MISSING else []


@pytest.fixture(autouse=True, scope="session")
def no_memory_of_the_user(tmp_path_factory):
    """Windows in tests must not change the user's own preferences."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("XDG_CONFIG_HOME", str(tmp_path_factory.mktemp("config")))
        yield
