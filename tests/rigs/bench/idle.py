"""What an open viewer costs: `make bench NAME=idle`.

It measures this computer's CPU time. So it runs only on request, and its figures are not published.
"""

import os
import tempfile
import time
from pathlib import Path

from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.firmware.store.kvstore import set_command
from raftnow.tools.demo.demo import Demo
from tests.rigs.simulated_time.demo_clock import demos_in_simulated_time

_SECONDS = 30  # simulated, for each case
_WRITE_EVERY_MS = 10_000


def idle() -> list[dict]:
    """The CPU time of a viewer of five simulated nodes, offscreen, without that of the nodes."""
    os.environ["QT_QPA_PLATFORM"] = "offscreen"
    os.environ["QT_NO_GUI_THREADPOOL"] = "1"  # as in the viewer
    from PyQt6.QtWidgets import QApplication

    from raftnow.host_ui.viewer.source.live_cluster import LiveCluster
    from raftnow.host_ui.viewer.window import Window

    app = QApplication([])
    with (
        demos_in_simulated_time(),
        tempfile.TemporaryDirectory() as folder,
        Demo(seed=1, file=Path(folder, "cluster.toml")) as demo,
        Link.to(demo.cluster) as link,
    ):
        complete(link.wait_leader(5))
        window = Window(LiveCluster(link, "idle"))
        window.show_live()
        timer = window.ticker.timer
        timer.stop()  # It would fire in real time.

        def measure(case: str, has_writes: bool = False) -> dict:
            spent_s = 0.0
            passed_ms = 0
            while passed_ms < 1000 * _SECONDS:
                if has_writes and passed_ms % _WRITE_EVERY_MS < timer.interval():
                    demo.world.propose(1, set_command("t", passed_ms))
                passed_ms += timer.interval()
                time.sleep(timer.interval() / 1000)
                began_s = time.process_time()
                window.tick()
                app.processEvents()
                spent_s += time.process_time() - began_s
            return {"case": case, "cpu_ms_per_s": round(1000 * spent_s / _SECONDS, 1)}

        window.show()
        rows = [measure("idle"), measure("a write every 10 s", has_writes=True)]
        window.hide()
        return [*rows, measure("hidden")]
