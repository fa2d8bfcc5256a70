"""Errors in an app are reported on the host, with file and line."""

import ast
import re
from unittest import mock

import pytest

from raftnow.client.errors import UserError
from raftnow.client.paths import ROOT
from raftnow.tools.app import subset
from raftnow.tools.app.packing import load
from raftnow.tools.app.source import check_api_use
from raftnow.tools.flasher import installation
from tests.support.app_folder import MAIN, write
from tests.support.cli import run_cli

CPYTHON_ONLY = "async def main(cluster):\n    print([await cluster.get(key) for key in 'ab'])\n"


@pytest.mark.parametrize(
    "source, why",
    [
        ("x = = 1\n", "lamp.py, line 1: SyntaxError"),
        (CPYTHON_ONLY, "lamp.py, line 2: SyntaxError"),
        ("def main(cluster):\n    pass\n", "lamp.py has no 'async def main(cluster)'"),
        ("from machine import Timer as T\nT(3)\n" + MAIN, "line 2: Timer(3) belongs to the node"),
        ("import os, numpy\n" + MAIN, "lamp.py, line 1: boards have no module numpy"),
        (
            "\nfrom raftnow.firmware.nothing import x\n" + MAIN,
            "line 2: boards have no module raftnow.firmware.noth",
        ),
        (
            f"x = {'long' * 14000!r}\n" + MAIN,
            r"lamp.py: it has 5\d\.\d KB when compiled, and boards accept 52 KB: shorten",
        ),
    ],
)
@pytest.mark.parametrize("is_source", [False, True])
def test_an_app_that_boards_could_not_run_is_rejected(app_file, source, why, is_source):
    # `why` is a regular expression if it contains a backslash, and otherwise literal text.
    is_pattern = "\\" in why
    with pytest.raises(UserError, match=why if is_pattern else re.escape(why)):
        load(app_file(source, "lamp.py"), is_source)


@pytest.mark.parametrize(
    "line, why",
    [
        ("if cluster.node.id == 1", "SyntaxError: expected ':'"),
        ("cluster.set(1, 1)", "`cluster.set(...)` needs `await`"),
        ("if cluster.cas(0, 0, 1): pass", "`cluster.cas(...)` needs `await`"),
        ("while cluster.get(0) == 1: pass", "`cluster.get(...)` needs `await`"),
        ("r = cluster.set(1, 1)", "`cluster.set(...)` needs `await`"),
        ("r = cluster.get(1); print(r + 1, r)", "`cluster.get(...)` needs `await`"),
        ("lamp.value(cluster.get(1))", "`cluster.get(...)` needs `await`"),
        ("await cluster.watch(1)", "`cluster.watch(...)` needs `async for key, value in`"),
        ("with cluster.lock('a'): pass", "`cluster.lock(...)` needs `async with`"),
        ("await cluster.lock('a')", "`cluster.lock(...)` needs `async with`"),
        ("await cluster.lock('a').acquire()", "`cluster.lock(...)` needs `async with`"),
        ("cluster.lock('a')", "`cluster.lock(...)` needs `async with`"),
        ("print(cluster.me)", "there is no `cluster.me`: use `cluster.node.id`"),
        ("cluster.on_change(print)", "there is no `cluster.on_change`: use `async for"),
        ("print(cluster.term)", "there is no `cluster.term`: use one of add, cas,"),
        ("def show(cluster): cluster.me\n    show(cluster)", "there is no `cluster.me`"),
        (
            "def grow(cluster): cluster.me",
            "there is no `cluster.me`: use `cluster.node.id`."
            " If the parameter `cluster` is not raftnow's, rename it",
        ),
        (
            "def pressed(pin): cluster.add(0, 1)",
            "`cluster.add(...)` does nothing here: `await` it, and make this function an"
            " `async def`. In a handler, use `asyncio.create_task(cluster.add(...))`",
        ),
    ],
)
def test_syntax_errors_and_misuse_of_the_api_are_reported_with_their_line(app_file, line, why):
    for check in (load, installation.compiled_app):
        with pytest.raises(UserError, match=re.escape("lamp.py, line 2: " + why)):
            check(app_file(f"async def main(cluster):\n    {line}\n    pass\n", "lamp.py"))


def test_other_ways_to_await_are_accepted(app_file):
    """A call needs no `await` of its own if it is awaited later, or is not a `cluster` call."""
    source = """
import asyncio

class Other:
    def set(self, key, value):
        pass

async def lamp(cluster):
    return cluster.set(0, 1)

def other(c):
    c.set(0, 1)

async def main(c):
    waiting = c.set(0, 1)
    await waiting
    await asyncio.gather(c.set(1, 1), c.set(2, 1))
    asyncio.create_task(c.add(1, 1))
    later = lambda: c.set(1, 2)
    await later()
    await (c.set(1, 2) if c.has_quorum else c.set(2, 1))
    c.mine = c.watch()
    async for pair in c.mine:
        pass
    other(Other())

    def inner(c):
        c.set(0, 1)

    inner(Other())

async def more(cluster):
    cluster = Other()
    cluster.set(0, 1)

def median(cluster):
    cluster.sort()
    return cluster[len(cluster) // 2]

readings = [3, 1, 2]
median(readings)
"""
    assert load(app_file(source, "lamp.py")).name == "lamp.py"


@pytest.mark.parametrize("name", ["my lamp.py", "lamp.v2.py", "lamp.txt", "time.py", "raftnow.py"])
def test_a_name_that_boards_could_not_import_is_rejected(app_file, name):
    with pytest.raises(UserError, match="rename"):
        load(app_file(MAIN, name))


def test_folder_is_bundled_as_one_app_whose_modules_import_each_other(tmp_path):
    # Boards lack numpy, but the import is allowed because the app catches the ImportError.
    (tmp_path / "rooms.py").write_text("try:\n    import numpy\nexcept ImportError:\n    pass\n")
    (tmp_path / "house.py").write_text("import rooms\nfrom raftnow import Cluster\n" + MAIN)
    app = load(tmp_path)
    assert app.name == "house.py"
    assert app.bundle.split()[0] == b"house"
    assert app == load(tmp_path), "bundling is deterministic"


@pytest.mark.parametrize("imported", ["client", "rooms"])
def test_entry_point_is_the_main_that_the_app_does_not_import(tmp_path, imported):
    files = {
        "house.py": f"import {imported}\n" + MAIN,
        "rooms.py": "import client\n",
        "client.py": "async def main(client):\n    client.publish()\n",
        "test_house.py": "import house\n",
    }

    assert load(write(tmp_path, files)).name == "house.py"


@pytest.mark.parametrize("first, second", [("", ""), ("import b\n", "import a\n")])
def test_two_possible_entry_points_are_both_named(tmp_path, first, second):
    with pytest.raises(UserError, match=r"a\.py and b\.py .*: rename"):
        load(write(tmp_path, {"a.py": first + MAIN, "b.py": second + MAIN}))


@pytest.mark.parametrize(
    "lines",
    [
        "    await cluster.set('a', 1)\n",
        "    write = cluster.set('a', 1)\n    await write\n",
    ],
    ids=["awaited at once", "awaited later"],
)
def test_check_of_the_api_does_twice_the_work_for_twice_the_calls(app_file, lines):
    def visits(calls):
        path = app_file("async def main(cluster):\n" + calls * lines)
        with mock.patch.object(ast, "iter_child_nodes", wraps=ast.iter_child_nodes) as visit:
            check_api_use(path, is_entry_point=True)
        return visit.call_count

    assert 0 < visits(10) <= 2 * visits(5)


def test_parameter_of_a_method_called_main_is_not_taken_for_the_cluster(app_file):
    source = "class Pump:\n    async def main(self):\n        self.start()\n" + MAIN

    assert load(app_file(source, "lamp.py")).name == "lamp.py"


def test_module_list_includes_the_modules_of_the_official_build():
    """The transcript was recorded on an official build."""
    golden = (ROOT / "tests/firmware/virtual/transcripts/language.txt").read_text()

    # The modules are taken from the transcript's import statements that have six names or more.
    imported = re.findall(r"^>>> import ((?:\w+(?:\.\w+)?, ){5,}.*)$", golden, re.M)
    names = {name.split(".")[0] for line in imported for name in line.split(", ")}
    assert len(names) > 20, "the pattern must still match the transcript"
    assert all(map(subset.module_named, names))


@pytest.mark.costly
def test_each_example_app_packs_into_less_than_4_kb():
    for path in (ROOT / "examples").glob("*.py"):
        if "async def main" in path.read_text():
            assert len(load(path).bundle) < 4096


@pytest.mark.parametrize("command", ["demo --no-gui --seconds 1 --port 0", "flash --dry-run"])
def test_commands_reject_an_app_that_only_cpython_compiles(app_file, command):
    done = run_cli(*command.split(), "--app", app_file(CPYTHON_ONLY, "lamp.py"))

    assert done.exit_code == 1
    assert "lamp.py, line 2: SyntaxError" in str(done.exception)
