"""The firmware's source files, and their compilation to bytecode with `mpy-cross`."""

import ast
import functools
import hashlib
import pathlib
import subprocess
import tempfile

import platformdirs

import raftnow

# The folder that contains raft/, firmware/ and boot.py: a clone, or the installed package.
ROOT = pathlib.Path(__file__).resolve().parent.parent
# The folder for recordings, images and virtual boards' files. In a clone, `make clean` deletes it.
IN_CLONE = (ROOT / "Makefile").exists()
DATA = ROOT / "build" if IN_CLONE else platformdirs.user_data_path("raftnow")
FOLDERS = ("raft", "firmware", "collector")  # folders with code for boards
HOST_ONLY = ("raft/interfaces.py",)  # in those folders, but only for type checkers

# Any higher level removes assertions. They are the core's safety checks: a node that finds an
# invariant broken must restart, not carry on.
_LEVEL = "-O0"


def start_files(root: pathlib.Path | str = ROOT) -> dict[str, pathlib.Path]:
    """Return {path on the board: source file} of the two boot files, which are not compiled."""
    return {
        "/boot.py": pathlib.Path(root, "boot.py"),
        "/main.py": pathlib.Path(root, "firmware", "main.py"),
    }


def firmware_files(root: pathlib.Path | str = ROOT) -> dict[str, pathlib.Path]:
    """Return {path on the board: source file} of all board code."""
    root = pathlib.Path(root)
    files = start_files(root) | {"/raftnow/__init__.py": pathlib.Path(raftnow.__file__)}
    for folder in FOLDERS:
        for source in sorted((root / folder).rglob("*.py")):
            name = source.relative_to(root).as_posix()
            if name not in HOST_ONLY:
                files["/raftnow/" + name] = source
    return files


def runtime_imports(source: str) -> set[str]:
    """Find what a module may import when it runs, also inside functions.

    Args:
        source: The text of the module.

    Returns:
        Dotted names, without those under `if TYPE_CHECKING:`. `from a import b` gives both `a` and
        `a.b`, as `b` may be a module.
    """
    names = set()
    pending: list[ast.AST] = [ast.parse(source)]
    while pending:
        node = pending.pop()
        if isinstance(node, ast.Import):
            names |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            names |= {node.module, *("%s.%s" % (node.module, alias.name) for alias in node.names)}
        elif isinstance(node, ast.If) and ast.unparse(node.test) == "TYPE_CHECKING":
            pending += node.orelse
        else:
            pending += ast.iter_child_nodes(node)
    return names


def modules(root: pathlib.Path | str = ROOT) -> dict[str, bytes]:
    """Compile all board code except start_files(), to {"raftnow/raft/core.py": .mpy data}."""
    sources = firmware_files(root)
    found = {
        path[1:]: compiled(path[1:], sources[path].read_bytes())
        for path in sorted(sources.keys() - start_files(root).keys())  # deterministic order
    }
    name = "raftnow/firmware/source_hashes.py"
    return found | {name: compiled(name, b"HASHES = %r" % b"".join(source_hashes(root).values()))}


def source_hashes(root: pathlib.Path | str = ROOT) -> dict[str, bytes]:
    """Return {path on the board: 4-byte hash of the path and the source}."""
    return {
        path: hashlib.sha256(path.encode() + source.read_bytes()).digest()[:4]
        for path, source in firmware_files(root).items()
    }


@functools.cache
def compiled(name: str, source: bytes, level: str = _LEVEL) -> bytes:
    """Compile the `source` of a module to .mpy data.

    Args:
        name: The file name shown in tracebacks.
        source: The module's source code.
        level: The optimisation option of `mpy-cross`.

    Raises:
        ValueError: Compilation failed. The message is the compiler's, and names the line.
    """
    import mpy_cross

    with tempfile.TemporaryDirectory() as folder:
        path, out = pathlib.Path(folder, "module.py"), pathlib.Path(folder, "module.mpy")
        path.write_bytes(source)
        command = [mpy_cross.mpy_cross, level, "-s", name, "-o", out, path]
        done = subprocess.run(command, capture_output=True, text=True)
        if done.returncode:
            raise ValueError(done.stderr.strip().replace(str(path), name))
        return out.read_bytes()
