"""Runs the monitor in threads that follow simulated time."""

import contextlib
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from types import SimpleNamespace
from unittest import mock

from raftnow.tools.admin.history.database import Writer
from raftnow.tools.admin.monitor import monitor as monitor_module
from raftnow.tools.admin.monitor.messages.main import Messages
from raftnow.tools.admin.monitor.monitor import Monitor
from tests.rigs.simulated_time import clock


@contextlib.contextmanager
def running_monitor(
    cluster_file: Path,
    file: Path,
    keep_days: int = 400,
    new_messages: Callable[[Writer], Messages | None] = lambda writer: None,
    sets_time: bool = False,
) -> Iterator[Monitor]:
    """Provide a Monitor that writes to `file`, and interrupt it when the block is left."""
    monitors: list[Monitor] = []
    threads: list[clock.Thread] = []
    errors: list[Exception] = []
    is_running = True

    def sleep(seconds: float) -> None:
        end_s = time.monotonic() + seconds
        while is_running and (left_s := end_s - time.monotonic()) > 0:
            time.sleep(min(left_s, 1))
        if not is_running:
            raise KeyboardInterrupt

    def new_thread(target: Callable[[], object], **_: object) -> clock.Thread:
        def until_interrupted() -> None:
            try:
                target()
            except KeyboardInterrupt:
                pass
            except Exception as error:
                errors.append(error)

        threads.append(clock.Thread(target=until_interrupted))
        return threads[-1]

    def run() -> None:
        # Only the thread that has opened an SQLite file may use it.
        with contextlib.closing(Writer(file)) as writer:
            options = {"messages": new_messages(writer), "sets_time": sets_time}
            monitors.append(Monitor(str(cluster_file), writer, keep_days, mock.Mock(), **options))
            monitors[0].run()

    with (
        mock.patch.object(monitor_module, "threading", SimpleNamespace(Thread=new_thread)),
        mock.patch.object(monitor_module, "time", SimpleNamespace(time=time.time, sleep=sleep)),
    ):
        new_thread(run).start()
        time.sleep(0.001)
        try:
            yield monitors[0]
        finally:
            is_running = False
            for thread in threads:
                thread.join()
            if errors:
                raise errors[0]
