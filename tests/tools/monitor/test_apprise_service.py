"""Which URLs are refused, and when a message counts as sent. It sends only to loopback."""

import socket

import pytest

from raftnow.client.errors import UserError
from raftnow.tools.admin.monitor.messages.apprise_service import AppriseService
from tests.support.phone import listening_phone

pytestmark = pytest.mark.real_time  # The phone has a thread.


@pytest.fixture
def phone():
    with listening_phone() as phone:
        yield phone


@pytest.mark.parametrize(
    "url, problem",
    [
        ("ntfy://127.0.0.1/one/tulip", "several recipients"),
        ("ntfys://tulip", "a server and a topic"),
        ("ntfys://tulip.example", "a server and a topic"),
        ("ntfys://tulip:8080/", "a server and a topic"),
        ("ntfys://ntfy.sh/my.tulip", "a server and a topic"),
        ("ntfys://me:tu@lip@home.example/garden", "%40"),
        ("ntfys://me:tu/lip@home.example/garden", "%40"),
        ("ntfys://me:tu@li.p/x@home.example/garden", "%40"),
        ("json://me:12/tulip@home.example/", "%40"),
        ("json://tulip:99999/", "port"),
        ("mailtos://me:pw@home.example/tulip", "no valid recipient"),
        ("tgram://123456:ABCdef/tulip!", "no valid recipient"),
        ("json://me:p@ss.word/tulip@home.example/", "%40"),
        ("ntfys://me:12/tulip==@home.example/garden", "%40"),
    ],
)
def test_url_that_cannot_work_as_it_reads_is_refused_and_not_shown(url, problem):
    with pytest.raises(UserError, match=problem) as raised:
        AppriseService(url)

    assert "lip" not in str(raised.value)


@pytest.mark.parametrize(
    "url",
    [
        "ntfys://ntfy.sh/garden",
        "https://ntfy.sh/garden",
        "ntfys://me:tu%40lip@home.example/garden?email=me@home.example",
        "tgram://123456:ABCdef/@garden",
        "mailtos://me:pw@home.example/You@Home.example",
        "mailto://pi:25?from=pi@home.example&to=me@home.example",
    ],
)
def test_good_url_is_accepted(url):
    assert AppriseService(url).characters_max == 1000


@pytest.mark.parametrize("status", [301, 302, 303, 401, 429, 500])
def test_failure_names_its_status(phone, status):
    phone.status, phone.location = status, "/login"

    assert f"HTTP {status}" in AppriseService(phone.url).failure_to_send("text")


@pytest.mark.parametrize("status", [307, 308])
def test_redirect_that_keeps_the_message_is_followed(phone, status):
    with listening_phone() as proxy:
        proxy.status, proxy.location = status, f"http://127.0.0.1:{phone.server_port}/"

        assert AppriseService(proxy.url).failure_to_send("text") == ""
    assert phone.lines == ["text"]


@pytest.mark.parametrize("url", ["json://%s/tulip", "mailto://%s?from=a@b.example&to=a@b.example"])
def test_failure_names_its_kind_of_error(url):
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        service = AppriseService(url % f"127.0.0.1:{closed.getsockname()[1]}")

        assert service.failure_to_send("text") == "the server refuses the connection"


def test_mattermost_gets_text_as_code(monkeypatch):
    service = AppriseService("mmost://127.0.0.1/token")
    texts = []
    monkeypatch.setattr(type(service._apprise[0]), "send", lambda _, body, **__: texts.append(body))

    service.failure_to_send("garden: @all")

    assert texts[0].splitlines()[-3:] == ["```", "garden: @all", "```"]
