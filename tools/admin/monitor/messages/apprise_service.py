"""Sends messages through Apprise, the extra `notify`. Its URL is a secret, which nothing shows.

Apprise tells only whether a message has failed, and its log quotes the URL and the service's
answer. So this module listens in on the HTTP answers, and on the errors that Apprise handles.
"""

import logging
import socket
import ssl
import sys
from http import HTTPStatus

import requests
from apprise import Apprise, AppriseAsset, NotifyBase, NotifyFormat

from raftnow.client.errors import UserError

_CHARACTERS_MAX = 1000  # ntfy refuses over 4096 bytes, and a character may have four.
_ANSWER_S = 30
_FENCE = "```"
_ERRORS = {
    socket.gaierror: "the server's name is not found",
    ConnectionRefusedError: "the server refuses the connection",
    TimeoutError: "the server does not answer",
    ssl.SSLCertVerificationError: "the server's certificate is not valid",
    ssl.SSLError: "TLS fails",
}
_ESCAPES = "In a user or a password, write @ : / ? # % as %40 %3A %2F %3F %23 %25"

_causes: list[str] = []  # of the present message's failure. Only one is sent at a time.


def _redirect_target(self: requests.Session, resp: requests.Response) -> str | None:
    """Note an HTTP failure. Follow no redirect that turns a POST into a GET, without its text."""
    status = resp.status_code
    if resp.is_redirect and (status in (307, 308) or resp.request.method == "GET"):
        return _usual_redirect_target(self, resp)
    if status >= HTTPStatus.MULTIPLE_CHOICES:
        name = f" ({HTTPStatus(status).phrase})" if status in HTTPStatus else ""
        advice = ", so give the address that it redirects to" if resp.is_redirect else ""
        _causes.append(f"the server answers with HTTP {status}{name}{advice}")
    return None


def _note_error(record: logging.LogRecord) -> bool:
    """Note the error that Apprise is handling as it logs `record`, and discard that record."""
    if record.levelno >= logging.WARNING and (error := sys.exception()):
        _causes.append(_kind_of(error))
    return False


def _kind_of(error: BaseException) -> str:
    """Name the first cause of `error`, without its text."""
    while error.__context__:
        error = error.__context__
    texts = (text for kind, text in _ERRORS.items() if isinstance(error, kind))
    return next(texts, f"it fails with {type(error).__name__}")


_usual_redirect_target = requests.Session.get_redirect_target
requests.Session.get_redirect_target = _redirect_target
logging.getLogger("apprise").addFilter(_note_error)


class AppriseService:
    """The main.Service at `url`. Raises UserError if that cannot work. It does no I/O yet."""

    def __init__(self, url: str) -> None:
        # Otherwise it sends in a thread of its own, for which Python waits at its exit.
        self._apprise = Apprise(asset=AppriseAsset(async_mode=False, service_timeout=0))
        url = url.strip().strip("\"'")  # On Windows, `set` leaves the quotes in a variable.
        if not self._apprise.add(url) or len(self._apprise) != 1:
            raise UserError(
                "the URL for --notify is malformed: give one URL of Apprise, such as"
                " ntfys://ntfy.sh/TOPIC, tgram://BOT_TOKEN/CHAT_ID or"
                f" mailtos://USER:PASSWORD@DOMAIN. {_ESCAPES}"
            )
        service = self._apprise[0]
        if problem := _problem_with(url, service):
            raise UserError(f"the URL for --notify {problem}")

        # A message is sent again if its answer is late. E-mail has only the second of these.
        service.socket_read_timeout = max(_ANSWER_S, service.socket_read_timeout)
        service.socket_connect_timeout = max(_ANSWER_S, service.socket_connect_timeout)
        # Apprise escapes no Markdown for it, and no escape stops a mention such as @all.
        self._needs_fence = str(service.service_name) == "Mattermost"
        self.characters_max = min(_CHARACTERS_MAX, service.body_maxlen)

    def failure_to_send(self, text: str) -> str:
        if self._needs_fence:  # No line can end it, as each begins with the cluster's name.
            text = f"{_FENCE}\n{text}\n{_FENCE}"
        _causes.clear()
        try:
            # Naming the format makes Apprise escape the text for a service that expects markup.
            if self._apprise.notify(text, "raftnow", body_format=NotifyFormat.TEXT):
                return ""
        except Exception as error:
            return _kind_of(error)
        return _causes[0] if _causes else "the service has not taken it: check the URL"


def _problem_with(url: str, service: NotifyBase) -> str:
    """Return why `service`, which Apprise has made of `url`, is not what the owner wants, or ""."""
    name, address = str(service.service_name), url.partition("://")[2]
    targets = getattr(service, "targets", None)
    location, _, options = address.partition("?")
    server, *path = location.split("/")
    # A sign in the password may have ended it too early. But a recipient may have an @ too.
    rest = [*path, options.partition("=")[0]]
    has_later_at = any(
        "@" in part[1:] and part.lower() not in str(targets).lower() for part in rest
    )
    if ":" in server and (has_later_at or server.count("@") > 1 or "#" in server):
        return f"has an @ after what would be its server. {_ESCAPES}"
    if not 0 <= (service.port or 0) < 1 << 16:
        return "has a port above 65535"
    if len(service) > 1:  # The failure of one would repeat the message at the others.
        return "has several recipients: give one, or a group"
    if not targets and (name == "E-Mail" or (name == "Telegram" and any(path))):
        return "has no valid recipient"
    if name == "ntfy":
        # Without a server and a topic, Apprise takes what it finds for a topic on ntfy.sh.
        is_meant = service.host or address.lower().startswith("ntfy.sh/") or "mode=cloud" in address
        if not (is_meant and getattr(service, "topics", None)):
            return (
                "needs a server and a topic, as in ntfys://ntfy.sh/TOPIC. A topic has up to 64"
                " ASCII letters, digits, - and _"
            )
    return ""
