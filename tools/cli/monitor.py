"""The command that follows a cluster for months."""

import contextlib
import logging
import re
import signal
import sys
from datetime import timedelta
from typing import Annotated

import typer

from raftnow.client.config.cluster_config import ClusterConfig, keep_out_of_git
from raftnow.client.config.time_of_day import zone_named
from raftnow.tools.cli.common import ClusterFile, fail, import_extra, progress
from raftnow.tools.cli.history import File, history_path

group = typer.Typer()


def _say(text: str) -> None:
    with contextlib.suppress(OSError):  # The output may go to a file on a full disk.
        progress(text)


def _agrees(question: str) -> bool:
    """Ask the user. A service has no terminal, and so agrees to nothing."""
    return bool(sys.stdin) and sys.stdin.isatty() and typer.confirm(question, err=True)


def _parse_daily(text: str) -> timedelta:
    found = re.fullmatch("([01]?[0-9]|2[0-3]):([0-5][0-9])", text.strip())
    if not found:
        fail(f"'{text}' is no time of day: write --daily 08:00, or --daily 20:30")
    return timedelta(hours=int(found[1]), minutes=int(found[2]))


@group.command()
def monitor(
    notify: Annotated[
        str,
        typer.Option(
            metavar="URL",
            envvar="RAFTNOW_NOTIFY",
            help="Send messages to this URL of Apprise, like ntfys://ntfy.sh/TOPIC.",
        ),
    ] = "",
    watch: Annotated[
        list[str] | None,
        typer.Option(metavar="KEYS", help='Also send each change of these keys, like "alert/*".'),
    ] = None,
    expect: Annotated[
        list[str] | None,
        typer.Option(metavar="KEYS", help="Also tell when one of these keys vanishes or returns."),
    ] = None,
    daily: Annotated[
        str,
        typer.Option(
            metavar="TIME", help="Send a report at this time, like 08:00, also if all is well."
        ),
    ] = "",
    set_time: Annotated[
        bool, typer.Option("--set-time", help="Give the cluster this time whenever it has none.")
    ] = False,
    metrics: Annotated[
        str,
        typer.Option(metavar="[ADDRESS:]PORT", help="Serve Prometheus, by default on loopback."),
    ] = "",
    keep_days: Annotated[
        int | None,
        typer.Option(
            min=1,
            metavar="N",
            help="Keep at least this many recorded days. The file remembers it.",
            show_default="400 for a new file",
        ),
    ] = None,
    file: File = "",
    cluster: ClusterFile = "",
) -> None:
    """Keep the cluster's values and events for 'raftnow history', and tell you of its faults."""
    # The first import fails with a clear message on a Python that lacks SQLite.
    from raftnow.tools.admin.history import database, retention
    from raftnow.tools.admin.monitor.messages.keys import Keys
    from raftnow.tools.admin.monitor.messages.main import Messages, Recipient
    from raftnow.tools.admin.monitor.monitor import Monitor

    address, _, port = metrics.rpartition(":")
    if metrics and not (re.fullmatch("[0-9]{1,5}", port) and 0 < int(port) < 2**16):
        fail(f"'{metrics}' is no port: write --metrics 9310, or --metrics 0.0.0.0:9310")
    if (watch or expect or daily) and not notify:
        fail("--watch, --expect and --daily send messages: add --notify URL, or set RAFTNOW_NOTIFY")
    daily_time = _parse_daily(daily) if daily else None
    config = ClusterConfig.load(cluster)  # Once it runs, the monitor would wait for a valid file.
    recipient = None
    if notify:
        apprise = import_extra("raftnow.tools.admin.monitor.messages.apprise_service", "notify")
        service = apprise.AppriseService(notify)
        recipient = Recipient(service, config.name, zone_named(config.timezone), daily_time)

    path = history_path(file, cluster)
    is_new = not path.exists()
    with (
        contextlib.suppress(KeyboardInterrupt),
        contextlib.closing(database.Writer(path)) as writer,
    ):
        if is_new:
            _say(keep_out_of_git(path))
        keep_days = retention.days_to_keep(writer, keep_days, _agrees, _say)
        keys = Keys(watch or (), expect or ())
        messages = Messages(recipient, keys, writer, _say) if recipient else None
        running = Monitor(cluster, writer, keep_days, _say, messages, set_time)
        if metrics:
            from raftnow.tools.admin.monitor.metrics import serve

            serve(running, address.strip("[]") or "127.0.0.1", int(port))
        logging.getLogger("raftnow").setLevel(logging.WARNING)  # Each `status` would log its nodes.
        signal.signal(signal.SIGTERM, signal.default_int_handler)
        _say(f"writing to {path}. Ctrl+C stops it")
        running.run()
