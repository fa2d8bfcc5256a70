"""The HTTP and WebSocket server for a cluster's web UI.

Other sites open in the same browser can neither read nor change the cluster: the Origin check
rejects cross-site requests, and the Host check defeats DNS rebinding.
"""

import asyncio
import base64
import contextlib
import hmac
import ipaddress
import json
import secrets
import socket
import time
import weakref
from collections.abc import AsyncIterator, Callable
from pathlib import Path

from aiohttp import WSCloseCode, WSMsgType, web
from aiohttp.typedefs import Handler

from raftnow.host_ui.client.cluster_config import ClusterConfig
from raftnow.host_ui.model.watch import POLL_S, Watch
from raftnow.host_ui.web_ui.presenter import Presenter

FILES = Path(__file__).with_name("web_ui")
TYPES = {".html": "text/html", ".css": "text/css", ".js": "text/javascript"}
COOKIE = "raftnow"
PAGES_MAX = 16  # simultaneous WebSocket connections
COMMAND_MAX = 10_000  # bytes
REFRESH_S = 0.05
GUESS_S = 1  # After a wrong password, the server waits this long before it checks another.


class PasswordCheck:
    """Checks passwords, allowing one wrong guess per GUESS_S from all addresses together.

    The check of a correct password is delayed too. Otherwise, an attacker could take any delay as a
    rejection, and guess again at once. Addresses take turns, so a flood of guesses delays the owner
    by only one guess per address.
    """

    def __init__(self, password: str) -> None:
        self._password = password
        self._next_check_s = 0.0  # the earliest time of the next attempt
        self._turn = asyncio.Lock()  # This lock serves its waiters in the order of their arrival.
        # An attempt first takes the lock of its address. So at most one attempt per address waits
        # for `_turn`.
        self._queues = weakref.WeakValueDictionary[str | None, asyncio.Lock]()

    async def accepts(self, address: str | None, candidate: str) -> bool:
        """Wait for the turn of `address`, and return True if `candidate` is the password.

        After a wrong password, the next attempt from any address waits for GUESS_S.
        """
        # Each address may queue only one attempt for `_turn`, so it cannot crowd out the others.
        queue = self._queues.setdefault(address, asyncio.Lock())
        async with queue, self._turn:
            await asyncio.sleep(self._next_check_s - time.monotonic())
            if _matches_secret(candidate, self._password):
                return True
            self._next_check_s = time.monotonic() + GUESS_S
            return False


class Server:
    """The web UI's server.

    Args:
        cluster: The cluster to show and change.
        password: The password that browsers must send. If empty, anyone who can connect has access.
    """

    def __init__(self, cluster: ClusterConfig, password: str = "") -> None:
        self._name = cluster.name
        self._watch = Watch(cluster)
        self._password = password
        # A browser gets this session cookie once it has authenticated.
        self._session_cookie = secrets.token_urlsafe()
        self._check = PasswordCheck(password)
        self._pages = 0

    def run(self, host: str, port: int, ready: Callable[[], None]) -> None:
        """Serve until Ctrl-C, and call `ready()` once connections are accepted.

        Raises:
            OSError: If the port cannot be bound.
        """
        # aiohttp calls its `print` argument once it is listening, so use that to call `ready`.
        web.run_app(self.app(), host=host, port=port, print=lambda _: ready(), access_log=None)

    def app(self) -> web.Application:
        app = web.Application(middlewares=[self._check_access])
        app.router.add_get("/source.json", self._serve_source)
        app.router.add_get("/socket", self._serve_socket)
        app.router.add_get("/{name:[a-z.]*}", self._serve_file)
        app.cleanup_ctx.append(self._poll_in_background)
        return app

    async def _poll_in_background(self, _app: web.Application) -> AsyncIterator[None]:
        """Poll the cluster in the background for as long as the server runs."""

        async def listen() -> None:
            while True:
                self._watch.poll()
                # The finished commands are discarded, because each page tracks its own.
                self._watch.link.client.finished()
                await asyncio.sleep(POLL_S / 2)

        with self._watch:
            task = asyncio.create_task(listen())
            yield
            task.cancel()

    # Access control.

    @web.middleware
    async def _check_access(self, request: web.Request, handler: Handler) -> web.StreamResponse:
        if not is_own_host(request.host):
            text = "Unknown host name: open the address that 'raftnow web' printed."
            raise web.HTTPForbidden(text=text)
        if self._password and not await self._knows_password(request):
            challenge = {"WWW-Authenticate": 'Basic realm="raftnow"'}
            raise web.HTTPUnauthorized(
                headers=challenge, text="Use the password from 'raftnow web'."
            )
        return await handler(request)

    async def _knows_password(self, request: web.Request) -> bool:
        """Return whether `request` has the session cookie or the password. Any user name works."""
        if _matches_secret(request.cookies.get(COOKIE, ""), self._session_cookie):
            return True

        scheme, _, credentials = request.headers.get("Authorization", "").partition(" ")
        if scheme.lower() != "basic":
            return False
        try:
            _, _, candidate = base64.b64decode(credentials).decode().partition(":")
        except ValueError:
            return False
        return await self._check.accepts(request.remote, candidate)

    # Routes.

    async def _serve_file(self, request: web.Request) -> web.Response:
        path = FILES / (request.match_info["name"] or "index.html")
        if path.suffix not in TYPES or not path.is_file():
            raise web.HTTPNotFound

        response = web.Response(text=path.read_text("utf-8"), content_type=TYPES[path.suffix])
        # A browser must not use stale files after raftnow has been updated.
        response.headers["Cache-Control"] = "no-cache"
        # Other sites must not embed the page in a frame.
        response.headers["Content-Security-Policy"] = "frame-ancestors 'none'"
        # The cookie is needed because browsers send no basic authentication with a WebSocket.
        if self._password:
            response.set_cookie(COOKIE, self._session_cookie, httponly=True, samesite="Strict")
        return response

    async def _serve_source(self, _request: web.Request) -> web.Response:
        # An empty object tells the page to use the WebSocket instead of the in-browser demo.
        return web.json_response({})

    async def _serve_socket(self, request: web.Request) -> web.WebSocketResponse:
        """Serve one page's WebSocket: send it view states, and execute its commands."""
        # A page from another site must not control the cluster through the user's browser.
        _, _, origin = request.headers.get("Origin", "").partition("://")
        if origin != request.host:
            raise web.HTTPForbidden

        browser = web.WebSocketResponse(max_msg_size=COMMAND_MAX, heartbeat=10)
        await browser.prepare(request)
        if self._pages >= PAGES_MAX:
            text = b"Too many pages show this cluster: close one."
            await browser.close(code=WSCloseCode.TRY_AGAIN_LATER, message=text)
            return browser

        self._pages += 1
        presenter = Presenter(self._watch.link, self._watch.live)
        sending = asyncio.create_task(self._send_view_states(browser, presenter))
        try:
            async for message in browser:
                if message.type == WSMsgType.TEXT:
                    execute(presenter, message.data)
        finally:
            self._pages -= 1
            sending.cancel()
        return browser

    async def _send_view_states(self, browser: web.WebSocketResponse, presenter: Presenter) -> None:
        """Send the cluster's name to the page, and then a view state every REFRESH_S."""
        # Sending fails once the browser has disconnected.
        with contextlib.suppress(ConnectionError):
            await browser.send_json({"about": {"name": self._name}})
            while True:
                await browser.send_json({"viewState": presenter.view_state()})
                await asyncio.sleep(REFRESH_S)


def is_own_host(host: str) -> bool:
    """Return True if the Host header ("name:port") is an IP address or a name of this host.

    Other names are rejected because anyone can point a domain at this host (DNS rebinding).
    """
    name, _, port = host.rpartition(":")
    if not port.isdigit():
        name = host  # The header has no port.

    # `ip_address` raises ValueError for anything but an address. IPv6 comes in brackets.
    with contextlib.suppress(ValueError):
        ipaddress.ip_address(name.strip("[]"))
        return True
    own_name = socket.gethostname().lower()
    return name.lower() in ("localhost", own_name, own_name + ".local")


def execute(presenter: Presenter, text: str) -> None:
    """Execute a command from a browser. The presenter validates it, and reports any error."""
    try:
        command = json.loads(text)
    except (ValueError, RecursionError):
        command = None  # The presenter reports None as a malformed command.
    presenter.execute(command)


def _matches_secret(candidate: str, secret: str) -> bool:
    """Compare in constant time."""
    return hmac.compare_digest(candidate.encode(errors="replace"), secret.encode())
