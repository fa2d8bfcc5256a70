"""One browser for all tests of the page, and an empty page for each."""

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
    """An empty page, whose errors fail the test."""
    page = chromium.new_page()
    page.set_default_timeout(browsing.WAIT_MS)
    errors = []
    page.on("pageerror", errors.append)
    yield page
    page.close()
    assert errors == []
