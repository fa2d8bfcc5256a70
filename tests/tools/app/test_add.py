"""`raftnow app add`, against a package index on loopback."""

import functools
import hashlib
import http.server
import json
import shlex
import socket
import ssl
import threading
import urllib.request
from pathlib import Path

import pytest
import truststore

from raftnow.client.errors import UserError
from raftnow.tools.app import libraries, modules
from tests.support.app_folder import MAIN, write
from tests.support.cli import output_of

pytestmark = pytest.mark.real_time

DRIVER = "import bus\n"
BUS = "ADDRESS = 60\n"
FONT = "WIDTH = 8\n"
APP = {"clock/clock.py": "import ssd1306\n" + MAIN}


def digest(text):
    return hashlib.sha256(text.encode()).hexdigest()[:8]


def package(files, deps=()):
    hashes = [[path, digest(text)] for path, text in files.items()]
    return json.dumps({"v": 1, "hashes": hashes, "deps": [[name, "latest"] for name in deps]})


SITE = {
    **{f"file/{digest(text)[:2]}/{digest(text)}": text for text in (DRIVER, BUS)},
    "package/py/ssd1306/latest.json": package({"ssd1306.py": DRIVER}, ["bus"]),
    "package/py/bus/latest.json": package({"bus/__init__.py": BUS}),
    "package/py/bus/1.0.json": package({"bus.py": BUS}),
    "package/py/half/latest.json": package({"half.py": BUS, "missing.py": "not on the site"}),
    "package/py/escape/latest.json": package({"../clock.py": BUS}),
    "package/py/circle/latest.json": package({}, ["circle"]),
    "package/py/empty/latest.json": "{}",
    "package/py/portal/latest.json": "<html>Log in to use this network</html>",
    "package/py/list/latest.json": "[]",
    "package/py/swapped/latest.json": package({"swapped.py": FONT}),
    f"file/{digest(FONT)[:2]}/{digest(FONT)}": "Log in to use this network",
    "package/py/time/latest.json": package({"time.py": BUS}),
    "package/py/os-path/latest.json": package({"os/path.py": BUS}),
    "package/py/logger/latest.json": package({"logger.py": BUS}, ["os-path"]),
    "package/py/requests/latest.json": package({"requests/__init__.py": BUS}),
    "github/maker/oled/HEAD/portal.py": "\n<html>Log in to use this network</html>",
    "github/maker/oled/HEAD/package.json": json.dumps(
        {"urls": [["oled/font.py", "github:maker/oled/src/font.py"]]}
    ),
    "github/maker/oled/HEAD/src/font.py": BUS,
    "github/maker/oled/v2/src/font.py": DRIVER,
}


class QuietHandler(http.server.SimpleHTTPRequestHandler):
    def log_message(self, *arguments):
        pass


class GitHubAt(urllib.request.HTTPSHandler):
    """Sends the requests for GitHub to `address`, and lets no other HTTPS request out."""

    def __init__(self, address):
        self._address = address

    def https_open(self, request):
        assert request.host == "raw.githubusercontent.com"
        return urllib.request.urlopen(self._address + request.selector)


@pytest.fixture
def index(tmp_path_factory):
    """The address of an index that serves SITE, and that stands in for GitHub."""
    site = write(tmp_path_factory.mktemp("site"), SITE)
    handler = functools.partial(QuietHandler, directory=site)
    with http.server.HTTPServer(("127.0.0.1", 0), handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.01,)).start()
        address = f"http://127.0.0.1:{server.server_port}"
        urllib.request.install_opener(urllib.request.build_opener(GitHubAt(address + "/github")))
        yield address
        urllib.request.install_opener(None)
        server.shutdown()


@pytest.fixture(autouse=True)
def project(tmp_path, monkeypatch):
    monkeypatch.chdir(write(tmp_path, APP))


def contents():
    """Return {path: text} of the project's files. An empty folder has the text None."""
    return {
        path.as_posix(): path.read_text() if path.is_file() else None
        for path in Path().rglob("*")
        if path.is_file() or not any(path.iterdir())
    }


def add(index, *words, code=0):
    return output_of("app", "add", *words, "--index", index, code=code)


def test_command_that_the_check_suggests_fetches_the_driver_and_its_dependencies(index):
    with pytest.raises(UserError) as missing:
        modules.find(Path("clock"))
    assert "make the app a folder" not in str(missing.value)
    suggestion = str(missing.value).split("'")[-2]
    _raftnow, *words = shlex.split(suggestion)

    output = output_of(*words, "--index", index)

    assert str(Path("clock/lib/ssd1306.py")) in output
    found = [module.name for module in modules.find(Path("clock"))]
    assert found == ["clock", "bus/__init__", "ssd1306"]


def test_download_trusts_the_certificates_of_the_operating_system(index, monkeypatch):
    contexts = []
    monkeypatch.setattr(
        libraries.mip, "do_mip", lambda *_: contexts.append(ssl.create_default_context())
    )

    output_of("app", "add", "ssd1306", "--app", "clock", "--index", index, code=1)

    assert [type(context) for context in contexts] == [truststore.SSLContext]
    assert type(ssl.create_default_context()) is not truststore.SSLContext


def test_app_is_the_current_folder_by_default_and_adding_again_changes_nothing(index, monkeypatch):
    monkeypatch.chdir("clock")
    add(index, "ssd1306")
    added = contents()
    assert added["lib/ssd1306.py"] == DRIVER

    add(index, "ssd1306")
    assert contents() == added


@pytest.mark.parametrize(
    "name, path, text",
    [
        ("bus@1.0", "bus.py", BUS),
        ("requests", "requests/__init__.py", BUS),  # Stock MicroPython prefers its own copy too.
        ("github:maker/oled", "oled/font.py", BUS),
        ("github:maker/oled/src/font.py", "font.py", BUS),
        ("github:maker/oled/src/font.py@v2", "font.py", DRIVER),
    ],
)
def test_versions_repositories_and_single_files_can_be_added(index, name, path, text):
    add(index, name, "--app", "clock")

    assert contents() == APP | {"clock/lib/" + path: text}


@pytest.mark.parametrize(
    "name, why",
    [
        ("ssd1307", "check its spelling"),
        ("github:maker/lcd", "name one of its files"),
        ("half", "check its spelling"),
        ("escape", "outside"),
        ("empty", "has no files"),
        ("portal", "not a valid package"),
        ("list", "not a valid package"),
        ("swapped", "swapped.py is not the file that the index lists"),
        ("github:maker/oled/portal.py", "portal.py is a web page"),
        ("time", "it extends the built-in module time"),
        ("os-path", "it extends the built-in module os"),
        ("logger", "it extends the built-in module os"),
        pytest.param("circle", "not a valid package", marks=pytest.mark.costly),
        *[
            (name, "is not a package: use a name like")
            for name in ("", "my driver", "../bus", "a@b@c", "ssd1306.py", "github:maker", "grün")
        ],
    ],
)
def test_bad_package_is_explained_and_nothing_is_written(index, name, why):
    assert why in add(index, "bus", name, "--app", "clock", code=1)
    assert contents() == APP


@pytest.mark.parametrize("is_listening", [False, True])
def test_index_that_refuses_or_never_answers_is_explained(monkeypatch, is_listening):
    monkeypatch.setattr(libraries, "TIMEOUT_S", 0.05)
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        if is_listening:
            server.listen()
        host, port = server.getsockname()

        output = add(f"http://{host}:{port}", "ssd1306", "--app", "clock", code=1)

    assert "check your connection" in output
    assert contents() == APP


@pytest.mark.parametrize(
    "options, why",
    [
        (["--app", "clock/clock.py"], "is a single file: put it into a folder"),
        (["--app", "clok"], "there is no folder clok"),
        ([], "name the app's folder with --app"),
    ],
)
def test_app_that_is_not_a_folder_is_explained(index, options, why):
    assert why in add(index, "ssd1306", *options, code=1)
    assert contents() == APP


@pytest.mark.parametrize("own_file", ["clock/lib/ssd1306.py", "clock/lib/bus", "clock/lib"])
def test_file_of_the_user_is_never_overwritten(index, own_file):
    write(Path(), {own_file: "# edited\n"})

    output = add(index, "ssd1306", "--app", "clock", code=1)

    assert f"{Path(own_file)} is in the way" in output
    assert contents() == APP | {own_file: "# edited\n"}


def test_single_file_that_lacks_a_module_is_told_to_become_a_folder():
    with pytest.raises(UserError, match="make the app a folder.*raftnow app add ssd1306"):
        modules.find(Path("clock/clock.py"))


def test_missing_part_of_a_built_in_module_is_not_to_be_fetched():
    write(Path(), {"clock/clock.py": "import os.path\n" + MAIN})

    with pytest.raises(UserError, match="an app cannot extend the built-in module os") as error:
        modules.find(Path("clock"))
    assert "app add" not in str(error.value)
