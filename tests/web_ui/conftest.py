"""Fixtures for browser tests: one browser per module, and a blank page per test."""

import pytest

from rigs.docs import browsing
from tests import needs


@pytest.fixture(scope="module")
def chromium():
    needs.skip_without("browser")
    with browsing.chromium() as chromium:
        yield chromium


@pytest.fixture
def page(chromium):
    """Yield a blank page. Any uncaught JavaScript error fails the test."""
    page = chromium.new_page()
    page.set_default_timeout(browsing.WAIT_MS)
    errors = []
    page.on("pageerror", errors.append)
    yield page
    page.close()
    assert errors == []
