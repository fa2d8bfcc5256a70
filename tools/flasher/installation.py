"""What is installed on a board, as data: its identity, its config and its app.

The firmware's modules are not files: they are frozen into MicroPython (tools/image/firmware.py).
The app's modules are frozen too, and are also kept in one file. That file tells the firmware what
to run, and tells the next `raftnow flash` what to freeze into the new image.
"""

import io
from collections.abc import Mapping
from pathlib import Path
from types import SimpleNamespace
from typing import Any, NamedTuple

from raftnow.client.config.cluster_config import COLLECTOR, fingerprint
from raftnow.client.config.cluster_schema import COLLECTOR_NAMES_IN_FILE
from raftnow.client.config.node_settings import json_for_board
from raftnow.client.status.app_status import read_modules
from raftnow.firmware.apps import app_files, settings_files
from raftnow.firmware.auth import discovery_key_of
from raftnow.firmware.flash.records import APP_FOLDER
from raftnow.tools import build
from raftnow.tools.app import chips, packing
from raftnow.tools.image import images

CONFIG = "/" + settings_files.FLASHED
APP_SOURCE = "/app.py"
APP = "/" + app_files.FLASHED
PUSHED = "/" + APP_FOLDER
RESERVE = "/raftnow-reserve"  # see firmware.board.files
BOOT_LOG = "/raftnow-boot.log"
DIGEST_BYTES = 32
# A config has these settings too, beside those that `raftnow config push` compares.
_FLASHED_SETTINGS = ("cluster", "channel", "link", "ssid", "password", "udp_port")

type Files = dict[str, bytes]  # {path on the board: data}


class BoardIdentity(NamedTuple):
    """A board's identity and state, as reported by MicroPython."""

    mac: str  # the Wi-Fi MAC in hex
    # The hardware for which MicroPython was built.
    machine: str
    # Whether the board has the raftnow firmware and partition table, and a mounted file system.
    is_ours: bool = True
    # Whether the board has had a journal since its flash was erased.
    has_joined: bool = True
    # The chip model, as in images.Kind.
    number: int = -1
    has_psram: bool = False
    # The digests of the app's frozen modules, separated by spaces.
    frozen: str = ""
    # If the board runs a pushed app, `pushed_app` is that app's number.
    pushed_app: int = 0
    # The number of the pushed settings that it has confirmed, or 0.
    pushed_settings: int = 0
    # The channel on which it has last known its cluster to be, or 0.
    channel: int = 0
    # The SHA-256 of the running application in hex, if that is ours, selected and not on trial.
    digest: str = ""
    # False if `raftnow flash` has built its image.
    is_own_build: bool = False
    # Whether it has the raftnow partition table, but could not mount its file system.
    is_damaged: bool = False

    def runs(self, image: images.Image) -> bool:
        """Return whether the board runs the application of `image`."""
        _, application = image.application
        return self.digest == application[-DIGEST_BYTES:].hex()

    @property
    def kind(self) -> images.Kind | None:
        """The chip model, or None if we have no image for it."""
        return images.BY_NUMBER.get(self.number)

    @property
    def model(self) -> str:
        """The name of the chip for `chips.model`, or "" if it is unknown."""
        if self.kind is None:
            return ""
        if self.has_psram:
            return self.kind.name + chips.WITH_PSRAM
        return self.kind.name


def fingerprint_on(config: Mapping[str, Any]) -> str:
    """Return the fingerprint of the secret in a board's config, or "" if it has no valid one."""
    try:
        if config.get("role") == COLLECTOR:
            return fingerprint(bytes.fromhex(config["discovery_key"]))
        return fingerprint(discovery_key_of(bytes.fromhex(config["secret"])))
    except KeyError, TypeError, ValueError:
        return ""


def effective_settings(
    config: Mapping[str, object], pushed: Mapping[str, object]
) -> dict[str, object]:
    """Return the user's settings, by name, on a board with `config` that has confirmed `pushed`."""
    values = settings_files.merged(dict(config), _files_of(json_for_board(pushed)), number=1)
    flashed = {
        COLLECTOR_NAMES_IN_FILE.get(name, name): values[name]
        for name in _FLASHED_SETTINGS
        if name in values
    }
    return settings_files.comparable(values) | flashed


def compiled_app(path: Path) -> Files:
    """Compile the app in the file or folder `path`. A board has too little memory to compile.

    Returns:
        {path on the board: data}. The whole app is one file, so that it is replaced atomically.

    Raises:
        BoardError: The app is too large, or has an error. The message includes the line.
    """
    return {APP: app_files.file_data(packing.load(path).bundle)}


def start_files() -> Files:
    """Return the files with which a board starts the firmware."""
    return {path: source.read_bytes() for path, source in build.start_files().items()}


def data_files(sizes: Mapping[str, int]) -> dict[str, int]:
    """Return those of a node's {path: size} that are neither raftnow's nor its scripts."""
    scripts = APP_SOURCE, *build.start_files()
    return {
        path: size
        for path, size in sizes.items()
        if not path.startswith("/raftnow-") and path not in scripts
    }


def modules_of(app: Files) -> dict[str, bytes]:
    """Return {module path: .mpy data} of a `compiled_app`, or {} if it is empty or damaged."""
    try:
        # The number 0 selects the flashed app.
        return read_modules(app_files.load(_files_of(app.get(APP, b"")), 0))
    except app_files.READ_ERRORS:
        return {}


def _files_of(data: bytes) -> Any:
    """Return a stand-in for a board's file system, in which the firmware finds only `data`."""
    return SimpleNamespace(open=lambda name, mode: io.BytesIO(data))
