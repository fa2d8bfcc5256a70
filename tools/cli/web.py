"""The command that shows the cluster in a browser: docs/how-to/manage-a-cluster.md."""

import secrets
import socket
from typing import Annotated

import typer

from raftnow.host_ui.client.cluster_config import ClusterConfig
from raftnow.tools.cli.common import ClusterFile, fail, import_extra, progress

group = typer.Typer()
# A password needs this many characters: at one guess per second, a PIN of four digits would be
# found within three hours.
PASSWORD_MIN = 8


@group.command()
def web(
    port: Annotated[int, typer.Option(min=1, max=65535, help="The HTTP port.")] = 8000,
    lan: Annotated[
        bool, typer.Option("--lan", help="Allow access from other devices, with a password.")
    ] = False,
    password: Annotated[
        str,
        typer.Option(
            envvar="RAFTNOW_WEB_PASSWORD",
            show_default="a new one each time",
            help=f"The password for other devices: at least {PASSWORD_MIN} characters.",
        ),
    ] = "",
    cluster: ClusterFile = "",
) -> None:
    """Serve a web UI to view and change the cluster, also on a phone."""
    web_server = import_extra("raftnow.host_ui.web_server", "web")
    if not password:
        password = secrets.token_hex(PASSWORD_MIN // 2)  # Each byte gives two characters.
    if lan and len(password) < PASSWORD_MIN:
        fail(f"the password is easy to guess: use at least {PASSWORD_MIN} characters")
    server = web_server.Server(ClusterConfig.load(cluster), password if lan else "")

    def ready() -> None:
        if lan:
            progress(
                f"open http://{_address()}:{port} with any user name, and the password {password}"
            )
            progress("the password is not encrypted: do this only in a network that you trust")
        else:
            progress(f"open http://localhost:{port} on this computer; press Ctrl-C to stop")

    try:
        server.run("0.0.0.0" if lan else "127.0.0.1", port, ready)
    except OSError as error:
        fail(f"cannot use port {port} ({error.strerror}): choose another with --port")


def _address() -> str:
    """Return this host's address on its local network."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            # Connecting a UDP socket selects the local address, but sends nothing. The target is a
            # dummy address that RFC 5737 reserves for documentation.
            probe.connect(("192.0.2.1", 9))
        except OSError:
            return socket.gethostname()
        return probe.getsockname()[0]
