"""Fixtures for browser tests: one browser per module, and a blank page per test."""

import pytest

from tests.rigs.docs import browsing


def pytest_itemcollected(item):
    if "chromium" in item.fixturenames:
        item.add_marker(pytest.mark.needs("browser"))


@pytest.fixture(scope="module")
def chromium_log(tmp_path_factory):
    path = tmp_path_factory.mktemp("chromium") / "chromium.log"
    path.touch()
    return path


@pytest.fixture(scope="module")
def chromium(chromium_log):
    with browsing.chromium(chromium_log) as chromium:
        yield chromium


@pytest.fixture
def page(chromium, chromium_log):
    """Yield a blank page. A crash or an uncaught JavaScript error fails the test at once."""
    start = chromium_log.stat().st_size
    try:
        with browsing.strict_page(chromium) as page:
            yield page
    finally:
        # pytest shows the browser's log if the test has failed.
        print(chromium_log.read_bytes()[start:].decode(errors="replace"))
