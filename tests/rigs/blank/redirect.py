"""Make raftnow use the blank boards in a folder, instead of those on USB."""

from collections.abc import Callable
from contextlib import suppress
from functools import partial, partialmethod
from pathlib import Path

from serial.tools import list_ports
from serial.tools.list_ports_common import ListPortInfo

from raftnow.client import running_demo
from raftnow.client.config import cluster_config
from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.connection import transport
from raftnow.client.usb.port_record import VIRTUAL
from raftnow.tools import build
from raftnow.tools.cli import log_file

# The name of the board that is left for the collector.
SPARE = "spare"
# Holds the collector's UDP port. The usual one may belong to the demo, or to another such shell.
UDP_PORT_FILE = "udp_port"
# After a firmware's digest, this names the file with its modules.
FIRMWARE = ".firmware"
_CP2102 = 0x10C4, 0xEA60  # The USB vendor and product of a common serial adapter.


def redirect(folder: Path, replace: Callable[[object, str, object], None] = setattr) -> None:
    """Redirect one command, with `replace(module, name, value)`, before its modules are imported.

    The command gets the cluster file in `folder`, and looks for a collector only on this computer.
    It sees the board SPARE only if that file exists already, so the first `flash` leaves it blank.
    """
    cluster_file = folder / "cluster.toml"
    udp_port = int((folder / UDP_PORT_FILE).read_text())
    hidden = None if cluster_file.exists() else folder / SPARE / "port"

    def comports() -> list[ListPortInfo]:
        return [_describe(port) for port in sorted(folder.glob("*/port")) if port != hidden]

    replace(list_ports, "comports", comports)
    replace(
        ClusterConfig, "__init__", partialmethod(ClusterConfig.__init__, collector_port=udp_port)
    )
    replace(cluster_config, "PATH", cluster_file)
    replace(running_demo, "CLUSTER_FILE", folder / "demo" / "cluster.toml")
    replace(log_file, "path", lambda: folder / "raftnow.log")
    replace(transport, "NEAR", ("127.0.0.1",))
    replace(transport, "_subnet_broadcasts", list)
    replace(build, "modules", partial(_build_and_keep, build.modules, folder))


def _build_and_keep(
    build_modules: Callable[..., dict[str, bytes]],
    folder: Path,
    *arguments: object,
    **options: object,
) -> dict[str, bytes]:
    """Build the firmware, and keep it in `folder`: a board cannot take it out of its image."""
    from tests.rigs.virtual import image  # Most commands build nothing.

    modules = build_modules(*arguments, **options)
    if not (arguments or options):  # Only tests build another firmware than the clone's.
        with suppress(FileExistsError):
            (folder / (build.firmware_digest() + FIRMWARE)).symlink_to(
                image.freeze(folder, modules)
            )
    return modules


def _describe(port: Path) -> ListPortInfo:
    info = ListPortInfo(str(port.resolve()))
    info.vid, info.pid = _CP2102
    info.location = port.parent.name
    info.product = VIRTUAL + port.parent.name
    return info
