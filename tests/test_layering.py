"""What board code may import and write. `lint-imports` checks the layers (pyproject.toml)."""

import ast
import collections
import graphlib
import re

import pytest

from raftnow.tools.build import FOLDERS, HOST_ONLY, ROOT, firmware_files, runtime_imports

# Modules of MicroPython that the core may use: none has a clock, a radio, files or random numbers.
# CPython has them, too, except for `cryptolib`, for which raftnow has a replacement.
BUILT_INS = {"micropython", "struct", "hashlib", "cryptolib", "binascii", "array", "errno"}
CHIP = {"asyncio", "esp32", "espnow", "gc", "json", "machine", "network", "os", "random", "select"}
CHIP |= {"socket", "struct", "sys", "time", "binascii", "io", "vfs"} | BUILT_INS
CHIP |= {"builtins"}  # firmware.apps.patches changes how modules are imported
CHIP |= {"collections", "typing"}  # only for type checkers; boards do not import them
BOARD_FILES = [ROOT / "boot.py"] + sorted(
    path
    for folder in FOLDERS
    for path in (ROOT / folder).glob("**/*.py")
    if path.relative_to(ROOT).as_posix() not in HOST_ONLY
)


def foreign_imports(text: str, allowed: set[str]) -> set[str]:
    """Return the top-level modules that `text` imports, except for raftnow and `allowed`."""
    return {name.partition(".")[0] for name in runtime_imports(text)} - allowed - {"raftnow"}


@pytest.mark.parametrize("path", BOARD_FILES, ids=lambda path: str(path.relative_to(ROOT)))
def test_board_code_imports_only_what_a_board_has(path):
    allowed = BUILT_INS if path.parent.name == "raft" else CHIP
    assert foreign_imports(path.read_text(), allowed) == set()


@pytest.mark.parametrize("path", BOARD_FILES, ids=lambda path: str(path.relative_to(ROOT)))
def test_board_code_has_no_platform_checks(path):
    found = re.search(r"sys\.platform|\bunix\b|\bfakes?\b", path.read_text())
    assert found is None, found


def test_board_modules_have_no_import_cycle():
    graph = {}
    for path in BOARD_FILES:
        module = ".".join(("raftnow", *path.relative_to(ROOT).with_suffix("").parts))
        graph[module] = runtime_imports(path.read_text())
    graphlib.TopologicalSorter(graph).prepare()  # raises CycleError, with the cycle


def test_boards_neither_have_nor_import_the_interfaces():
    assert "/raftnow/raft/core.py" in firmware_files()
    assert "/raftnow/raft/interfaces.py" not in firmware_files()
    for path in BOARD_FILES:
        assert "raftnow.raft.interfaces" not in runtime_imports(path.read_text()), path


def test_imports_for_type_checkers_are_not_runtime_imports():
    text = "if TYPE_CHECKING:\n    import a\nelse:\n    import b\ndef f():\n    from c import d"
    assert runtime_imports(text) == {"b", "c", "c.d"}


def test_a_foreign_import_is_found():
    text = "import time, struct\nfrom os.path import join\nfrom raftnow.raft import log"
    assert foreign_imports(text, BUILT_INS) == {"time", "os"}


def foreign_writes(text):
    """Yield the assignments in `text` to attributes of another module's objects.

    Any module may fill in messages (`message`, `answer`).
    """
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
    """Yield the attributes that are assigned anywhere in `tree`."""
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
        self.slot = self.term = 0
        self.raft.log.size = 1

def go_on(raft, turn, message):
    turn.slot, message.term, raft.term = 1, 2, 3
    turn.other += 1
"""
    assert sorted(foreign_writes(text)) == ["raft.term", "self.raft.log.size", "turn.other"]


def test_node_components_do_not_reference_the_driver():
    users = set()
    for path in BOARD_FILES:
        for node in ast.walk(ast.parse(path.read_text())):
            name = getattr(node, "id", None) or getattr(node, "attr", "")
            if name.lstrip("_").lower() == "driver":
                users.add(path.relative_to(ROOT).as_posix())
    assert users == {"firmware/driver.py", "firmware/node.py", "firmware/start.py"}


def unnoticed_changes(text: str) -> list[str]:
    """Return the calls and assignments that may change the core without waking the driver."""
    found = []
    for node in ast.walk(ast.parse(text)):
        if isinstance(node, ast.Call):
            found.append(ast.unparse(node.func))
        elif isinstance(node, ast.Attribute) and isinstance(node.ctx, ast.Store):
            found.append(ast.unparse(node))
    read_only = r"is_current|is_recently_active|configuration\.find"
    core = re.compile(r"(^|\.)_?(raft|proposals|reads)\.(?!(%s)$)" % read_only)
    return [name for name in found if core.search(name)]


def test_code_between_steps_changes_the_core_only_through_the_replica():
    wrong = (
        "self._raft.propose_metadata(x); raft.outbox.add(x); raft.role = 1; replica.reads.begin(x)"
    )
    assert len(unnoticed_changes(wrong)) == 4
    paths = [ROOT / "firmware/cluster.py", ROOT / "firmware/node.py"]
    paths += [*ROOT.glob("firmware/gateway/*.py"), *ROOT.glob("firmware/apps/*runner.py")]
    for path in paths:
        assert unnoticed_changes(path.read_text()) == [], "%s: use Replica.for_update" % path.name


def duplicate_classes(sources: dict[str, str]) -> dict[str, list[str]]:
    """Return {class name: files} for each name that more than one of `sources` defines."""
    files = collections.defaultdict(list)
    for file, text in sources.items():
        for node in ast.parse(text).body:
            if isinstance(node, ast.ClassDef):
                files[node.name].append(file)
    return {name: found for name, found in files.items() if len(found) > 1}


def test_no_two_classes_share_a_name():
    # A fake has to carry the name of the real API that it replaces.
    fakes = re.compile(r"/fakes/|^rigs/ram/replay\.py$|^tools/demo/browser_aes\.py$")
    folders = (*FOLDERS, "host_ui", "tools", "rigs", "examples", "tests")
    paths = [path for folder in folders for path in (ROOT / folder).rglob("*.py")]
    sources = {
        name: path.read_text()
        for path in [*paths, *ROOT.glob("raftnow/*.py")]
        if not fakes.search(name := path.relative_to(ROOT).as_posix())
        and not path.name.startswith("test_")
    }
    assert duplicate_classes(sources) == {}, "give each class a name that says what it is"


def test_a_duplicate_class_is_found():
    sources = {"a.py": "class A: ...\nclass B: ...", "b.py": "class A: ...\nB = 1"}
    assert duplicate_classes(sources) == {"A": ["a.py", "b.py"]}
