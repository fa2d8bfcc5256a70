"""The command that shows the cluster in a browser: docs/how-to/manage-a-cluster.md."""

import secrets
import socket
from typing import Annotated

import typer

from raftnow.host_ui.client.cluster_config import ClusterConfig
from raftnow.tools.cli.common import ClusterFile, fail, import_extra, progress

group = typer.Typer()
PASSWORD_MIN = 8  # at one guess per second, a PIN of four digits falls within three hours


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
            help="The password for other devices: at least %d characters." % PASSWORD_MIN,
        ),
    ] = "",
    cluster: ClusterFile = "",
) -> None:
    """Serve a web UI to view and change the cluster, also on a phone."""
    web_server = import_extra("raftnow.host_ui.web_server", "web")
    password = password or secrets.token_hex(PASSWORD_MIN // 2)
    if lan and len(password) < PASSWORD_MIN:
        fail("the password is easy to guess: use at least %d characters" % PASSWORD_MIN)
    server = web_server.Server(ClusterConfig.load(cluster), password if lan else "")

    def ready() -> None:
        if lan:
            text = "open http://%s:%d with any user name, and the password %s"
            progress(text % (_address(), port, password))
            progress("the password is not encrypted: do this only in a network that you trust")
        else:
            progress("open http://localhost:%d on this computer; press Ctrl-C to stop" % port)

    try:
        server.run("0.0.0.0" if lan else "127.0.0.1", port, ready)
    except OSError as error:
        fail("cannot use port %d (%s): choose another with --port" % (port, error.strerror))


def _address() -> str:
    """Return this host's address on its local network."""
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as probe:
        try:
            probe.connect(("192.0.2.1", 9))  # a documentation address (RFC 5737); nothing is sent
        except OSError:
            return socket.gethostname()
        return probe.getsockname()[0]
