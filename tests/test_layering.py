"""Imports go one way: a room (CONTRIBUTING.md) imports only itself and the rooms above it."""

import ast
import graphlib
import io
import re
import tokenize

import pytest

from tools.build import ROOT

ROOMS = (
    "raft",
    "firmware",
    "collector",
    "host_ui.client",
    "host_ui.model",
    "host_ui.terminal",
    "host_ui.watch",
    "host_ui.page",
    "host_ui.web",
    "host_ui.window",
    "tools.sim",
    "tools.demo",
    "tools.boards",
    "tools.install",
    "tools.virtual",
    "tools.bench",
    "tools.cli",
)
# These install and compile the others. Every room may import them, and they import no room.
SETUP = {"tools.bootstrap", "tools.build"}
# Modules of MicroPython that the core may use: none has a clock, a radio, files or random numbers.
# CPython has them, too, except for `cryptolib`, which host_ui.client provides.
BUILT_INS = {"micropython", "struct", "hashlib", "cryptolib", "binascii", "array", "errno"}
CHIP = {"asyncio", "esp32", "espnow", "gc", "json", "machine", "network", "os", "random", "select"}
CHIP |= {"socket", "struct", "sys", "time", "binascii", "io", "vfs"} | BUILT_INS
CHIP |= {"dht", "ds18x20", "neopixel", "onewire"}  # of programs
CHIP |= {"builtins"}  # firmware.programs.patches changes how modules are imported
CHIP |= {"collections", "typing"}  # only for type checkers; boards do not import them
BOARD_FILES = [ROOT / "boot.py"] + sorted(
    path for folder in ROOMS[:3] for path in (ROOT / folder).glob("**/*.py")
)
FILES = BOARD_FILES + sorted(
    path
    for folder in ("host_ui", "tools")
    for path in (ROOT / folder).glob("**/*.py")
    if path.parent != ROOT / "tools"  # SETUP
)


def imports(text):
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.Import):
            yield from (name.name for name in node.names)
        elif isinstance(node, ast.ImportFrom):
            assert node.level == 0, "absolute imports only"
            yield from ("%s.%s" % (node.module, name.name) for name in node.names)


def room_of(module):
    """The number of its room in ROOMS; 0 for SETUP; None if the module is not ours."""
    if any((module + ".").startswith(name + ".") for name in SETUP):
        return 0
    for place, room in enumerate(ROOMS):
        if (module + ".").startswith(room + "."):
            return place
    return None


def wrong_imports(module, text):
    room = room_of(module)
    wrong = set()
    for name in imports(text):
        place = room_of(name)
        if (name + ".").startswith("tests."):
            wrong.add(name)  # an installed raftnow does not have the tests
        elif place is None:
            # Boards have few modules, and the core may use only some of them.
            allowed = {"raft": BUILT_INS, "firmware": CHIP, "collector": CHIP}.get(ROOMS[room])
            if allowed and name.split(".")[0] not in allowed:
                wrong.add(name)
        elif place > room:
            wrong.add(name)
    return sorted(wrong)


@pytest.mark.parametrize("path", FILES, ids=lambda path: str(path.relative_to(ROOT)))
def test_imports_go_one_way(path):
    module = ".".join(path.relative_to(ROOT).with_suffix("").parts)
    if module in ("boot", "firmware.main"):
        module = "collector"  # they start either a node or a collector
    assert wrong_imports(module, path.read_text()) == []


@pytest.mark.parametrize("path", BOARD_FILES, ids=lambda path: str(path.relative_to(ROOT)))
def test_no_board_file_knows_where_it_runs(path):
    found = re.search(r"sys\.platform|\bunix\b|\bfakes?\b", path.read_text())
    assert found is None, found


def test_board_modules_have_no_import_cycle():
    """Imports inside functions count too."""
    paths = {".".join(path.relative_to(ROOT).with_suffix("").parts): path for path in BOARD_FILES}
    graph = {}
    for module, path in paths.items():
        names = set(imports(path.read_text()))
        graph[module] = (names | {name.rpartition(".")[0] for name in names}) & set(paths)
    graphlib.TopologicalSorter(graph).prepare()  # raises CycleError, with the cycle


def test_the_check_can_fail():
    assert wrong_imports("raft.core", "import time\nfrom firmware import radio") == [
        "firmware.radio",
        "time",
    ]
    assert wrong_imports("collector.relay", "from tools.sim.air import Air") == [
        "tools.sim.air.Air"
    ]
    assert wrong_imports("tools.cli.main", "from tests import room") == ["tests.room"]


def foreign_writes(text):
    """The places where a module changes an attribute of another module's object. Every module may
    fill in frames (`message`, `answer`)."""
    tree = ast.parse(text)
    own = {target.attr for target in written(tree) if is_self(target.value)}
    for part in ast.walk(tree):
        if isinstance(part, ast.ClassDef):
            own |= {target.id for line in part.body for target in getattr(line, "targets", [])}
    for target in written(tree):
        owner = ast.unparse(target.value)
        if not is_self(target.value) and owner not in ("message", "answer"):
            if target.attr not in own or owner in ("raft", "self.raft"):
                yield ast.unparse(target)


def written(tree):
    """The attributes that are assigned anywhere in `tree`."""
    for part in ast.walk(tree):
        if isinstance(part, ast.Attribute) and isinstance(part.ctx, ast.Store):
            yield part


def is_self(value):
    return isinstance(value, ast.Name) and value.id == "self"


@pytest.mark.parametrize("path", sorted((ROOT / "raft").glob("*.py")), ids=lambda path: path.name)
def test_only_its_own_module_writes_a_field(path):
    assert list(foreign_writes(path.read_text())) == []


def test_a_write_to_another_modules_object_is_found():
    text = """
class Turn:
    def __init__(self, raft):
        self.place = self.term = 0
        self.raft.log.size = 1

def go_on(raft, turn, message):
    turn.place, message.term, raft.term = 1, 2, 3
    turn.other += 1
"""
    assert sorted(foreign_writes(text)) == ["raft.term", "self.raft.log.size", "turn.other"]


def code_lines(text):
    """The number of lines with code: without docstrings, comments and empty lines."""
    documented = ast.Module | ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef
    docstrings = set()
    for part in ast.walk(ast.parse(text)):
        if isinstance(part, documented) and ast.get_docstring(part) is not None:
            docstrings.update(range(part.body[0].lineno, part.body[0].end_lineno + 1))
    lines = set()
    for token in tokenize.generate_tokens(io.StringIO(text).readline):
        if token.string.strip() and token.type != tokenize.COMMENT:
            lines.update(range(token.start[0], token.end[0] + 1))
    return len(lines - docstrings)


def test_the_core_is_read_in_an_hour():
    lines = {path.name: code_lines(path.read_text()) for path in (ROOT / "raft").glob("*.py")}
    assert max(lines.values()) <= 280 and sum(lines.values()) < 3000, lines


def test_comments_and_docstrings_do_not_count_as_code():
    text = '"""Two\nlines."""\n\n# why\nNAME = """a\nb"""\n\n\ndef go():\n    """It goes."""\n'
    assert code_lines(text + "    # soon\n    return NAME  # now\n") == 4
