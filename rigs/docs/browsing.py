"""Take the web UI's screenshots for docs/, from `raftnow web` on the demo, in Chromium."""

import contextlib
import os
import pathlib
import shutil
import signal
import subprocess
import sys
from collections.abc import Iterator
from typing import TYPE_CHECKING

from raftnow.host_ui.client.errors import UserError
from raftnow.host_ui.client.link import Link
from raftnow.tools.build import DATA, ROOT
from raftnow.tools.demo.demo import Demo
from rigs.ports import free_tcp_port

if TYPE_CHECKING:
    from playwright.sync_api import Browser, Page

CHROMIUM = shutil.which(os.environ.get("CHROMIUM") or "chromium") or shutil.which("google-chrome")
_DISABLED_FEATURES = ("quic", "background-networking", "component-update", "sync", "gpu")
APP = ROOT / "examples" / "lamp.py"
# `WAIT_MS` is a generous timeout, because a browser runs in real time and the host may be slow.
WAIT_MS = 120_000
# This maps the file name of each screenshot to its width, its height and the part of the web UI
# that it shows.
SHOTS = {
    "browser.png": (1100, 720, ""),
    "phone.png": (390, 720, ""),
    "wall.png": (900, 420, "#wall"),
}
_LEADER_IN_TITLE = """other => {
  const id = Number(title.textContent.match(/^Node ([0-9]+) leads/)?.[1]);
  return id !== other && id;
}"""


@contextlib.contextmanager
def chromium(log: pathlib.Path | None = None) -> Iterator["Browser"]:
    """Start headless Chromium, which logs to `log`. Raises UserError if it is not installed."""
    if CHROMIUM is None:
        raise UserError("cannot find Chromium: install it, or set CHROMIUM to its path")
    # This import is local, so that pytest can collect the tests without Playwright installed.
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


@contextlib.contextmanager
def serving(cluster_file: pathlib.Path, port: int) -> Iterator[str]:
    """Run `raftnow web` for a `with` block, and yield its URL."""
    options = ["web", "--cluster", str(cluster_file), "--port", str(port)]
    command = [sys.executable, "-m", "raftnow", *options]
    with subprocess.Popen(command, cwd=ROOT, stderr=subprocess.PIPE, text=True) as process:
        assert process.stderr is not None
        try:
            address = f"http://localhost:{port}"
            first_line = process.stderr.readline()
            assert address in first_line, first_line
            yield address + "/"
        finally:
            process.send_signal(signal.SIGINT)
        assert process.wait(30) == 0, process.stderr.read()


def wait_for_leader(page: "Page", other_than: int = 0) -> int:
    """Wait until `page` shows a leader that is not node `other_than`, and return its id."""
    # The id comes from the wait itself, because the title may change before a second look.
    leader = page.wait_for_function(_LEADER_IN_TITLE, arg=other_than, timeout=WAIT_MS)
    return leader.json_value()


def take(folder: pathlib.Path) -> None:
    """Save the screenshots in `folder`. They show the lamps lit and the first leader dead."""
    modules = {APP.stem: APP.read_bytes()}
    file = DATA / "screenshots" / "cluster.toml"
    with chromium() as browser, Demo(app=modules, file=file) as demo:
        with Link.to(demo.cluster) as link, serving(file, free_tcp_port()) as address:
            page = browser.new_page(color_scheme="light")
            page.goto(address)
            first_leader = wait_for_leader(page)
            link.set(node=None, key="lamp", value=True, timeout_s=30)
            link.set(node=None, key="goal", value=21, timeout_s=30)
            page.get_by_role("switch", name=f"Power of node {first_leader}").click()
            wait_for_leader(page, other_than=first_leader)
            for name, (width, height, url_suffix) in SHOTS.items():
                page.set_viewport_size({"width": width, "height": height})
                page.goto(address + url_suffix)
                wait_for_leader(page)
                # Wait for the animations to end.
                page.wait_for_timeout(2000)
                page.screenshot(path=folder / name)
