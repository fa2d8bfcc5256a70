"""Open the demo page in Chromium, for its tests and its screenshots in docs/."""

import contextlib
import functools
import http.server
import os
import pathlib
import shutil
import tempfile
import threading
from collections.abc import Iterator
from typing import TYPE_CHECKING

from raftnow.host_ui.client.errors import UserError
from tests.rigs.docs import demo_page

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page

CHROMIUM = shutil.which(os.environ.get("CHROMIUM") or "chromium") or shutil.which("google-chrome")
_DISABLED_FEATURES = ("quic", "background-networking", "component-update", "sync", "gpu")
# Generous, because a browser runs in real time and the host may be slow.
WAIT_MS = 120_000
# The width and height of each screenshot.
SHOTS = {"browser.png": (1100, 720), "phone.png": (390, 720)}
_LEADER_IN_TITLE = """other => {
  const id = Number(title.textContent.match(/^Node ([0-9]+) leads/)?.[1]);
  return id !== other && id;
}"""


@contextlib.contextmanager
def chromium(log: pathlib.Path | None = None) -> Iterator["Browser"]:
    """Start headless Chromium, which logs to `log`. Raises UserError if it is not installed."""
    if CHROMIUM is None:
        raise UserError("cannot find Chromium: install it, or set CHROMIUM to its path")
    # Imported here, so that pytest can collect the tests without Playwright installed.
    from playwright.sync_api import sync_playwright

    with sync_playwright() as playwright:
        options = ["--disable-" + feature for feature in _DISABLED_FEATURES]
        if log is not None:
            options += ["--enable-logging", f"--log-file={log}"]
        # Chromium puts a socket into TMPDIR, and aborts if that path is long.
        environment: dict = {name: value for name, value in os.environ.items() if name != "TMPDIR"}
        browser = playwright.chromium.launch(
            executable_path=CHROMIUM, args=options, env=environment
        )
        yield browser
        browser.close()


@contextlib.contextmanager
def strict_page(browser: "Browser") -> Iterator["Page"]:
    """Open a page, and watch it for uncaught errors and crashes.

    Such a failure closes the page, so that a call that is waiting for the page fails at once.

    Raises:
        AssertionError: The page had such an error.
    """
    page = browser.new_page()
    page.set_default_timeout(WAIT_MS)
    errors = []

    def fail(text: str) -> None:
        errors.append(text)
        page.close()

    page.on("pageerror", lambda error: fail(error.stack or error.message))
    page.on("crash", lambda _: fail("the page has crashed"))
    try:
        yield page
    finally:
        page.close()
        assert not errors, "\n".join(errors)


class _Silent(http.server.SimpleHTTPRequestHandler):
    def log_message(self, format: str, *args: object) -> None:
        pass


@contextlib.contextmanager
def serve_folder(folder: pathlib.Path) -> Iterator[str]:
    """Serve `folder` over HTTP, and yield its URL."""
    handler = functools.partial(_Silent, directory=str(folder))
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), handler) as server:
        thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05})
        thread.start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/"
        finally:
            server.shutdown()
            thread.join()


def wait_for_leader(page: "Page", other_than: int = 0) -> int:
    """Wait until `page` shows a leader that is not node `other_than`, and return its id."""
    # The id comes from the wait itself, because the title may change before a second look.
    leader = page.wait_for_function(_LEADER_IN_TITLE, arg=other_than, timeout=WAIT_MS)
    return leader.json_value()


def take(folder: pathlib.Path) -> None:
    """Save the screenshots in `folder`. They show the lamps lit and the first leader dead."""
    with tempfile.TemporaryDirectory() as site:
        demo_page.make(pathlib.Path(site, "try"))
        with serve_folder(pathlib.Path(site)) as address, chromium() as browser:
            page = browser.new_page(color_scheme="light")
            page.goto(address + "try/")
            first_leader = wait_for_leader(page)
            page.get_by_role("button", name="lamp on").nth(4).wait_for()
            page.get_by_role("switch", name=f"Power of node {first_leader}").click()
            wait_for_leader(page, other_than=first_leader)
            for name, (width, height) in SHOTS.items():
                page.set_viewport_size({"width": width, "height": height})
                # Wait for the animations to end.
                page.wait_for_timeout(3000)
                page.screenshot(path=folder / name)
