"""Find and run TLC, the TLA+ model checker."""

import hashlib
import os
import pathlib
import shutil
import subprocess
import tempfile
import urllib.request
from collections.abc import Sequence

from raftnow.client.errors import UserError
from raftnow.client.paths import ROOT

FOLDER = ROOT / "spec"
URL = "https://github.com/tlaplus/tlaplus/releases/download/v1.7.4/tla2tools.jar"
_SHA256 = "936a262061c914694dfd669a543be24573c45d5aa0ff20a8b96b23d01e050e88"
_DOWNLOADED = ROOT / "build" / "tla2tools.jar"
_ADVICE = f"Download {URL}, and run 'make spec TLA2TOOLS=path/to/tla2tools.jar'"


class Raw(str):
    """TLA+ source text, which `literal` does not quote."""


def jar() -> pathlib.Path:
    """Return the path of TLC's jar file.

    The environment variable TLA2TOOLS may name the file. Otherwise, the official release is
    downloaded once. Raises UserError if the named file is missing or the download fails.
    """
    if path := os.environ.get("TLA2TOOLS"):
        if not os.path.isfile(path):
            raise UserError(f"TLA2TOOLS is {path}, which is not a file. {_ADVICE}")
        return pathlib.Path(path).resolve()
    if not _DOWNLOADED.exists():
        try:
            with urllib.request.urlopen(URL, timeout=60) as response:
                data = response.read()
        except OSError as error:
            raise UserError(f"cannot download TLC ({error}). {_ADVICE}") from error
        if hashlib.sha256(data).hexdigest() != _SHA256:
            raise UserError("the download of TLC has the wrong SHA-256. " + _ADVICE)
        _DOWNLOADED.parent.mkdir(exist_ok=True)
        _DOWNLOADED.write_bytes(data)
    return _DOWNLOADED


def literal(value: object) -> str:
    """Return `value` in TLA+. Dicts are records, and lists and tuples are sequences."""
    if isinstance(value, bool):
        return str(value).upper()
    if isinstance(value, dict):
        fields = ", ".join(f"{name} |-> {literal(field)}" for name, field in value.items())
        return f"[{fields}]"
    if isinstance(value, set | frozenset):
        return "{" + ", ".join(sorted(map(literal, value))) + "}"
    if isinstance(value, list | tuple):
        return "<<" + ", ".join(map(literal, value)) + ">>"
    # Only a plain str is quoted. The subclass Raw already holds TLA+ text.
    return f'"{value}"' if type(value) is str else str(value)


def run(
    module: str, constants: dict, config: str, definitions: str = "", options: Sequence[str] = ()
) -> str:
    """Run TLC with one worker, and return its output.

    Args:
        module: The name of a module in spec/.
        constants: The values of its constants.
        config: The rest of TLC's configuration file.
        definitions: Further TLA+ text that `constants` and `config` refer to.
        options: Further command line arguments of TLC.

    Raises:
        UserError: Java or TLC is missing.
    """
    if shutil.which("java") is None:
        raise UserError("TLC needs Java 11 or later: install default-jre-headless, for example")

    # TLC's configuration cannot hold arbitrary values. So a wrapper module defines each constant X
    # as TheX, and the configuration refers to that definition.
    lines = ["---- MODULE Model ----", f"EXTENDS {module}, TLC", definitions]
    lines += [f"The{name} == {literal(value)}" for name, value in constants.items()]
    config += "\nCONSTANTS " + " ".join(f"{name} <- The{name}" for name in constants)
    with tempfile.TemporaryDirectory() as name:
        folder = pathlib.Path(name)
        shutil.copytree(FOLDER, folder, dirs_exist_ok=True)
        (folder / "Model.tla").write_text("\n".join([*lines, "===="]))
        (folder / "Model.cfg").write_text(config)

        limits = ["-Xmx4g", "-Xss64m", "-XX:+UseParallelGC", "-XX:ParallelGCThreads=1"]
        # TLC sends usage statistics if a file in the home folder allows it, so give TLC a temporary
        # home folder.
        folders = [f"-Duser.home={name}", f"-Djava.io.tmpdir={name}"]
        java = ["java", *limits, *folders, "-cp", str(jar())]
        fixed_options = ["-workers", "1", "-fpmem", "0.05", "-deadlock", "-checkpoint", "0"]
        command = [*java, "tlc2.TLC", *options, *fixed_options, "Model"]
        process = subprocess.run(command, cwd=folder, capture_output=True, text=True)
    return process.stdout + process.stderr
