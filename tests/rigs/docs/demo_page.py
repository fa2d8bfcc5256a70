"""Build the demo page as static files, for `make docs`:

    python -m tests.rigs.docs.demo_page build/site/try

Pyodide, AES, mpy-cross and CodeMirror come from npm. The Makefile fetches them into MODULES, as
npm/package-lock.json pins them.
"""

import gzip
import json
import shutil
import subprocess
import sys
import tarfile
from importlib import metadata
from pathlib import Path

from raftnow.tools.build import ROOT

PAGE = ROOT / "host_ui" / "web_ui"
MODULES = ROOT / "build" / "npm" / "node_modules"
PYODIDE = ("pyodide.mjs", "python_stdlib.zip", "package.json")
# Served compressed. python.js unpacks them.
PACKED = ("pyodide.asm.mjs", "pyodide.asm.wasm")
NOBLE = ("aes.js", "utils.js", "_polyval.js", "LICENSE")
# compile.js loads these files on first use.
COMPILER = ("mpy-cross-v6.js", "mpy-cross-v6.wasm")
# The parts of raftnow that the page needs.
BOARD_PACKAGES = (
    "raftnow/__init__.py",
    "raft",
    "firmware",
    "collector",
    "examples",
    "host_ui/__init__.py",
    "host_ui/client",
    "host_ui/model",
    "host_ui/web_ui",
    "tools/__init__.py",
    "tools/build.py",
    "tools/rates.py",
    "tools/sim",
    "tools/demo",
    "tools/app/__init__.py",
    "tools/app/coroutines.py",
    "tools/app/source.py",
    "tools/app/subset.py",
    "tools/app/subset.txt",
    "tools/image/__init__.py",
    "tools/image/partitions.py",
)
# The project's modules import these Python packages.
PACKAGES = ("platformdirs", "tomlkit")
# Files with these suffixes go into the archive.
KINDS = (".py", ".txt", ".json")


def are_fetched() -> bool:
    return (MODULES.parent / "fetched").exists()


def pack(archive: Path) -> None:
    """Write a gzipped tar `archive` for Pyodide, with the files of BOARD_PACKAGES and PACKAGES."""
    files = {}
    for name in BOARD_PACKAGES:
        path = ROOT / name
        contents = [path] if path.is_file() else sorted(path.rglob("*.*"))
        for file in contents:
            # In the archive, every file is under raftnow/. In the repository, only some are.
            relative_path = file.relative_to(ROOT).as_posix().removeprefix("raftnow/")
            files["raftnow/" + relative_path] = file
    for package in PACKAGES:
        for file in metadata.files(package) or ():
            files[str(file)] = Path(file.locate())

    # A tar file is compressed as a whole, so it is smaller than a ZIP file.
    with tarfile.open(archive, "w:gz") as tar:
        for name, file in files.items():
            if file.suffix in KINDS and file.is_file():
                member = tarfile.TarInfo(name)  # `tar.add` would publish the file's owner.
                member.size = file.stat().st_size
                with file.open("rb") as content:
                    tar.addfile(member, content)


def bundle(script: Path) -> None:
    """Bundle `script` with the npm packages that it imports, and overwrite it with the result."""
    # package.json lists an esbuild for each supported platform, but npm installs only the host's,
    # so exactly one file matches.
    [esbuild] = MODULES.glob("@esbuild/*/**/esbuild*")
    licence = (MODULES / "@codemirror" / "view" / "LICENSE").read_text("utf-8")
    options = ["--bundle", "--minify", "--format=esm", "--log-level=warning"]
    options += [f"--banner:js=/* {licence} */", f"--outfile={script.absolute()}"]
    # With its input from a pipe, esbuild looks for node_modules in the working directory.
    done = subprocess.run([esbuild, *options], input=script.read_bytes(), cwd=MODULES.parent)
    if done.returncode:
        raise SystemExit(f"esbuild could not bundle {script.name}: see its messages above")


def make(folder: Path) -> int:
    """Build the page in the new `folder`, and return its download size in bytes."""
    shutil.copytree(PAGE, folder, ignore=shutil.ignore_patterns("*.py", "__pycache__"))
    for name, source, files in (
        ("pyodide", "pyodide", PYODIDE),
        ("noble", "@noble/ciphers", NOBLE),
        ("mpy-cross", "@pybricks/mpy-cross-v6/build", COMPILER),
    ):
        (folder / name).mkdir()
        for file in files:
            shutil.copy(MODULES / source / file, folder / name)
    for file in PACKED:
        packed = gzip.compress((MODULES / "pyodide" / file).read_bytes(), mtime=0)
        (folder / "pyodide" / (file + ".packed")).write_bytes(packed)
    bundle(folder / "editor.js")

    lock = json.loads((MODULES / "pyodide" / "pyodide-lock.json").read_text())
    # The page loads none of Pyodide's packages.
    lock["packages"] = {}
    (folder / "pyodide" / "pyodide-lock.json").write_text(json.dumps(lock))
    pack(folder / "raftnow.tar.packed")

    # Add up the size of the initial download. Leave out the compiler, which is loaded on first use.
    downloads = (file for file in folder.rglob("*") if file.is_file() and file.name not in COMPILER)
    size = sum(file.stat().st_size for file in downloads)
    (folder / "size.json").write_text(json.dumps({"bytes": size}))
    return size


if __name__ == "__main__":
    if not are_fetched():
        raise SystemExit("the page needs its packages from npm: is that registry reachable?")
    target = Path(sys.argv[1])
    shutil.rmtree(target, ignore_errors=True)
    print(f"{target}: {make(target) / 1e6:.1f} MB")
