"""The web UI of a cluster for browsers on this computer, or on others, too.

Another page in the same browser can neither read nor change the cluster: its requests say where it
comes from (Origin), or ask for a name that is none of ours (Host, after DNS rebinding).
"""

import asyncio
import base64
import contextlib
import hmac
import ipaddress
import json
import secrets
import socket
from collections.abc import Callable
from pathlib import Path

from aiohttp import WSMsgType, web

from raftnow.host_ui.client.cluster_config import ClusterConfig
from raftnow.host_ui.watch import POLL_S, Watch
from raftnow.host_ui.web_ui.presenter import Presenter

FILES = Path(__file__).with_name("web_ui")
TYPES = {".html": "text/html", ".css": "text/css", ".js": "text/javascript"}
COOKIE = "raftnow"
PAGES_MAX = 16  # that look at the same time
COMMAND_MAX = 10_000  # bytes
REFRESH_S = 0.05
GUESS_S = 1  # between two wrong passwords


class Server:
    """Shows `cluster`, and changes it, to whoever knows the `password`; empty: to everybody who
    reaches us."""

    def __init__(self, cluster: ClusterConfig, password: str = ""):
        self._name = cluster.name
        self._watch = Watch(cluster)
        self._password = password
        self._ticket = secrets.token_urlsafe()  # who has it knew the password
        self._guess = asyncio.Lock()
        self._pages = 0

    def run(self, host: str, port: int, ready: Callable[[], None]) -> None:
        """Serve until Ctrl-C. `ready()` is called when browsers can come. Raises OSError if that
        port cannot be had."""

        def tell(_):  # what aiohttp would print then
            ready()

        with self._watch:
            web.run_app(self.app(), host=host, port=port, print=tell, access_log=None)

    def app(self) -> web.Application:
        app = web.Application(middlewares=[self._guard])
        app.router.add_get("/source.json", self._source)
        app.router.add_get("/socket", self._socket)
        app.router.add_get("/{name:[a-z.]*}", self._file)
        app.cleanup_ctx.append(self._listening)
        return app

    async def _listening(self, _app):
        async def listen():
            while True:
                self._watch.poll()
                self._watch.link.client.finished()  # each page asks its own commands
                await asyncio.sleep(POLL_S / 2)

        task = asyncio.create_task(listen())
        yield
        task.cancel()

    # Who may.

    @web.middleware
    async def _guard(self, request, handler):
        if not is_ours(request.host):
            text = "This page has an address, not that name: see what 'raftnow web' has printed."
            raise web.HTTPForbidden(text=text)
        if self._password and not await self._knows_password(request):
            asks = {"WWW-Authenticate": 'Basic realm="raftnow"'}
            raise web.HTTPUnauthorized(headers=asks, text="The password is where raftnow runs.")
        return await handler(request)

    async def _knows_password(self, request):
        if _same(request.cookies.get(COOKIE, ""), self._ticket):
            return True
        scheme, _, pair = request.headers.get("Authorization", "").partition(" ")
        if scheme.lower() != "basic":
            return False
        with contextlib.suppress(ValueError):
            if _same(base64.b64decode(pair).decode().partition(":")[2], self._password):
                return True
        async with self._guess:
            await asyncio.sleep(GUESS_S)
        return False

    # What there is.

    async def _file(self, request):
        path = FILES / (request.match_info["name"] or "index.html")
        if path.suffix not in TYPES or not path.is_file():
            raise web.HTTPNotFound
        response = web.Response(text=path.read_text("utf-8"), content_type=TYPES[path.suffix])
        response.headers["Cache-Control"] = "no-cache"  # after an update, all is new
        response.headers["Content-Security-Policy"] = "frame-ancestors 'none'"
        if self._password:  # browsers do not send it with a WebSocket
            response.set_cookie(COOKIE, self._ticket, httponly=True, samesite="Strict")
        return response

    async def _source(self, _request):
        return web.json_response({})  # a socket

    async def _socket(self, request):
        if request.headers.get("Origin", "").partition("://")[2] != request.host:
            raise web.HTTPForbidden
        browser = web.WebSocketResponse(max_msg_size=COMMAND_MAX, heartbeat=10)
        await browser.prepare(request)
        if self._pages >= PAGES_MAX:
            text = b"Too many pages show this cluster: close one."
            await browser.close(code=1013, message=text)
            return browser
        self._pages += 1
        presenter = Presenter(self._watch.link, self._watch.live)
        drawing = asyncio.create_task(self._draw(browser, presenter))
        try:
            async for message in browser:
                if message.type == WSMsgType.TEXT:
                    execute(presenter, message.data)
        finally:
            self._pages -= 1
            drawing.cancel()
        return browser

    async def _draw(self, browser, presenter):
        with contextlib.suppress(ConnectionError):  # it has gone
            await browser.send_json({"about": {"name": self._name}})
            while True:
                await browser.send_json({"viewState": presenter.view_state()})
                await asyncio.sleep(REFRESH_S)


def is_ours(host: str) -> bool:
    """True if a browser that asks for `host` ("name:port") means this computer: anybody can have a
    name of his own lead here."""
    name = host.rpartition(":")[0] if host.rpartition(":")[2].isdigit() else host
    with contextlib.suppress(ValueError):
        return bool(ipaddress.ip_address(name.strip("[]")))
    own = socket.gethostname().lower()
    return name.lower() in ("localhost", own, own + ".local")


def execute(presenter: Presenter, text: str) -> None:
    """Do what a browser has sent, whatever that is."""
    with contextlib.suppress(AttributeError, TypeError, ValueError, RecursionError):
        presenter.execute(json.loads(text, parse_constant=int))  # which takes no NaN


def _same(told, secret):
    """How long this takes tells nobody how much is right."""
    return hmac.compare_digest(told.encode(errors="replace"), secret.encode())
