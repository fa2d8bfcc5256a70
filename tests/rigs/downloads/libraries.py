"""Fetch the MicroPython libraries that the examples and the tests use.

`python -m tests.rigs.downloads.libraries` puts the libraries into FOLDER. In COPIES, it makes a
copy of each of EXAMPLES that includes the libraries.
"""

import hashlib
import html
import http.client
import io
import os
import re
import shutil
import subprocess
import sys
import tarfile
import tempfile
import urllib.error
import urllib.parse
import urllib.request
import zipfile
from pathlib import Path

from raftnow.client.paths import DATA, ROOT
from raftnow.client.text.printing import echo

FOLDER = DATA / "libraries"
EXAMPLES = ("alarm", "weather")
COPIES = ROOT / "build"
_TIMEOUT_S = 30
# Each library's project on the package index, and the SHA-256 of its archive. Pip cannot download
# the drivers, because they are packaged for MicroPython, without a setup.py.
PINS = {
    "bme280.py": (
        "micropython-bme280",  # 2.1.3
        "4f22607bba5c3f6a6f75c06b7b10558168e0d191482a32164bbc4016d64f9cf9",
    ),
    "ssd1306.py": (
        "micropython-ssd1306",  # 0.3
        "d00cae1ff680e6ae504e258e700f002874b0d924b1a604253b6ea63144b58289",
    ),
    # The ESP32's image has umqtt, but the MicroPython of virtual boards does not.
    "umqtt": (
        "micropython-umqtt-simple",  # 1.3.4
        "b6a2520239e3992c63a7de9370ee9b3d9d27819a90359c521f1c0f7ccab8d12f",
    ),
    "microdot": (
        "microdot",  # 2.7.0
        "1e9b7b825372e1ba8ebd4c59b6180e15c71f4b5200ec4bcbf8c9f9b5652db379",
    ),
}


def are_fetched() -> bool:
    return all(cache_path(name).exists() for name in PINS)


def install(app: Path) -> Path:
    """Copy all libraries into the `lib` of the folder `app`, and return `app`."""
    for name in PINS:
        shutil.copytree(cache_path(name).parent, app / "lib", dirs_exist_ok=True)
    return app


def copy_example(name: str, folder: Path) -> Path:
    """Copy one of EXAMPLES and the libraries into `folder`, and return `folder`."""
    return install(shutil.copytree(ROOT / "examples" / name, folder, dirs_exist_ok=True))


def cache_path(name: str) -> Path:
    """Return the path that the library `name` has once it has been fetched."""
    _, sha256 = PINS[name]
    return FOLDER / sha256[:16] / name


def _index_url() -> str:
    """Return the address of the package index that pip uses, which may be the user's mirror."""
    # Only the help text has the result of pip's default, its files and its environment variables.
    command = [sys.executable, "-m", "pip", "download", "--help"]
    unwrapped = os.environ | {"COLUMNS": "9999"}
    done = subprocess.run(command, env=unwrapped, capture_output=True, text=True)
    default = re.search(r"Package Index \(default (\S+)\)", done.stdout)
    if default is None:
        raise ValueError("pip names no package index")
    return default[1].rstrip("/")


def _download(index_url: str, project: str, sha256: str) -> bytes:
    """Return the archive of `project` that has the digest `sha256`, from a PEP 503 index."""
    with urllib.request.urlopen(f"{index_url}/{project}/", timeout=_TIMEOUT_S) as page:
        link = re.search(rf'href="([^"]+)#sha256={sha256}"', page.read().decode())
    if link is None:
        raise ValueError(f"the package index lacks the pinned version of {project}")

    url = urllib.parse.urljoin(page.url, html.unescape(link[1]))
    with urllib.request.urlopen(url, timeout=_TIMEOUT_S) as response:
        archive = response.read()
    if hashlib.sha256(archive).hexdigest() != sha256:
        raise ValueError(f"the archive of {project} has the wrong checksum")
    return archive


def _files_in(archive: bytes) -> dict[str, bytes]:
    """Return {path: content} of a wheel or a tar file, without the files' owners and modes."""
    if zipfile.is_zipfile(io.BytesIO(archive)):
        with zipfile.ZipFile(io.BytesIO(archive)) as wheel:
            return {file.filename: wheel.read(file) for file in wheel.filelist if not file.is_dir()}
    with tarfile.open(fileobj=io.BytesIO(archive)) as tar:
        return {member.name: file.read() for member in tar if (file := tar.extractfile(member))}


def _unpack(name: str, archive: bytes) -> None:
    """Put the library `name` into the cache. An interruption leaves no part of it there."""
    cache_path(name).parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(dir=FOLDER) as folder:
        for path, content in _files_in(archive).items():
            Path(folder, path).parent.mkdir(parents=True, exist_ok=True)
            Path(folder, path).write_bytes(content)
        [library] = Path(folder).rglob(name)
        library.rename(cache_path(name))


def main() -> None:
    """Fetch the libraries. A failure only prints a line, so that the other tests can still run."""
    try:
        if not are_fetched():
            index_url = _index_url()
            for name, pin in PINS.items():
                if not cache_path(name).exists():
                    _unpack(name, _download(index_url, *pin))
    except (OSError, ValueError, http.client.HTTPException) as error:
        if isinstance(error, urllib.error.HTTPError):
            error.close()  # It is also the server's response.
        echo(f"cannot fetch the drivers ({error}): check the network, and try again", sys.stderr)
        return

    for name in EXAMPLES:
        copy_example(name, COPIES / name)


if __name__ == "__main__":
    main()
