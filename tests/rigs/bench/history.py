"""What `raftnow monitor` and its file cost on this computer: `make bench NAME=history`."""

import contextlib
import io
import json
import multiprocessing
import os
import sys
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from datetime import UTC
from pathlib import Path
from random import Random
from statistics import median
from unittest import mock

from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.errors import UserError
from raftnow.client.paths import ROOT
from raftnow.firmware.store.kvstore import set_command
from raftnow.tools.admin.history import database, queries
from raftnow.tools.admin.history.database import DAY_MS, Writer
from raftnow.tools.admin.history.times import iso_time
from raftnow.tools.admin.monitor import recorder, store_follower
from raftnow.tools.cli.main import app
from tests.rigs.simulated_time import clock
from tests.rigs.simulated_time.running_monitor import running_monitor
from tests.support.demo_cluster import DemoCluster

_KEYS = "soil/1", "soil/2", "soil/3", "air/temperature", "air/humidity"
_START_MS = 1_767_225_600_000
_WEEK_DAYS = 7
_WARM_UP_S = 15
_FAILOVER_S = 8  # for the leader's death, and again for its return
_PROCESSES = multiprocessing.get_context("spawn")


def history(seconds: float = 60, writes: int = 500, days: int = 365) -> list[dict]:
    """What `raftnow monitor` and its file cost. Times and memory depend on the computer.

    The load is that of the command beside three virtual boards, in a minute with one `status`.

    The simulated week has no idle time. Each of its days lasts 66 s, with 500 writes at 10 a
    second, and then the leader's death and return. No frame is lost. The monitor's own day is as
    short, and it keeps three of them.

    In the year's file, five keys change every 10 s. The query's time is the median processor time
    of five runs, from opening the file to the last of its 60,000 values. That of `--every` is the
    median of three runs of the command, which prints 8,760 lines for 3 million values.
    """
    # Two at a time: boards that fell behind real time would lower the load.
    with ProcessPoolExecutor(2, _PROCESSES) as pool:
        by_collector = pool.submit(_idle_percent, False, seconds)
        by_usb = pool.submit(_idle_percent, True, seconds)
        of_week = pool.submit(week, writes)
        of_year = pool.submit(year, days)
    memory_mb, missed, skips = of_week.result()
    change_bytes, query_s, every_s = of_year.result()
    figures = (
        ("idle load by collector, % of a core", by_collector.result(), 2),
        ("idle load by USB, % of a core", by_usb.result(), 8),
        ("memory after day 1, MB", memory_mb[0], ""),
        ("memory after day 4, MB", memory_mb[3], ""),
        ("memory after day 7, MB", memory_mb[-1], ""),
        (f"changes missed, of {_WEEK_DAYS * writes}", missed, 0),
        ("marks that changes may be missing", skips, 0),
        ("bytes for a change", change_bytes, 40),
        ("reading a week of one key from a year's file, without printing, s", query_s, 0.5),
        ("history --every 1h for a year of one key, s", every_s, 3),
    )
    return [{"figure": name, "measured": round(n, 2), "aim": aim} for name, n, aim in figures]


def _idle_percent(is_usb: bool, seconds: float) -> float:
    """Return the load of the real command in real time, once it has started."""
    from tests.rigs.virtual import cluster as virtual  # It needs Linux.

    with (
        tempfile.TemporaryDirectory() as folder,
        mock.patch.object(virtual, "BUILD", Path(folder)),
        virtual.VirtualCluster("bench", 3, seed=1, real_time=True) as boards,
    ):
        with Link.to(boards.cluster) as link:
            complete(link.wait_leader(60))
        if is_usb:
            boards.boards.kill(virtual.COLLECTOR)
            cluster = boards.cluster
            cluster.boards = [board for board in cluster.boards if board.id]
            cluster.collector_address = ""
            cluster.boards[0].usb = str(boards.boards.directory / boards.board(1) / "port")
            cluster.save(str(cluster.path))
        file = Path(folder, "cluster.db")
        child = _PROCESSES.Process(target=_command, args=(boards.cluster.path, file))
        child.start()
        try:
            while not _spans(file):
                assert child.is_alive(), "the monitor has ended"
                time.sleep(0.5)
            assert child.pid
            began_s = _cpu_s(child.pid)
            time.sleep(seconds)
            spent_s = _cpu_s(child.pid) - began_s
        finally:
            child.terminate()
            child.join()
        lengths_ms = _spans(file)
        assert sum(lengths_ms) > 900 * seconds, f"the monitor has recorded only {lengths_ms} ms"
    return 100 * spent_s / seconds


def _spans(file: Path) -> list[int]:
    """Return the lengths of the spans in `file`, in ms. There are none until it has its tables."""
    with contextlib.suppress(UserError), contextlib.closing(database.connect(file)) as sql:
        return [length for (length,) in sql.execute("SELECT end_ms - at_ms FROM spans")]
    return []


def _command(cluster_file: str, file: Path) -> None:
    """Run `raftnow monitor` out of reach of this computer's own boards and networks."""
    with (
        mock.patch("serial.tools.list_ports.comports", list),
        mock.patch("raftnow.client.connection.transport.NEAR", ("127.0.0.1",)),
        mock.patch("raftnow.client.connection.transport._subnet_broadcasts", list),
    ):
        app(["monitor", f"--cluster={cluster_file}", f"--file={file}"])


def _cpu_s(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    user, system = fields[11:13]  # utime and stime of proc(5)
    return (int(user) + int(system)) / os.sysconf("SC_CLK_TCK")


def week(writes: int) -> tuple[list[float], int, int]:
    """Return the monitor's memory in MB after each day, the changes it missed, and its skips."""
    day_s = writes / 10 + 2 * _FAILOVER_S
    written = []

    def live() -> None:
        time.sleep(_WARM_UP_S)
        for _ in range(_WEEK_DAYS):
            leader = demo.world.leader()
            assert leader
            for _ in range(writes):
                written.append(len(written))
                demo.world.propose(leader, set_command(_KEYS[0], written[-1]))
                time.sleep(0.1)
            time.sleep(1)
            demo.kill(leader)
            time.sleep(_FAILOVER_S - 1)
            demo.revive(leader)
            time.sleep(_FAILOVER_S)

    with DemoCluster(3) as demo, tempfile.TemporaryDirectory() as folder:
        writer = clock.Thread(target=live)
        writer.start()
        done = clock.run_python(__name__, demo.cluster.path, folder, day_s, cwd=ROOT)
        writer.join()
        assert done.returncode == 0, done.stderr
        recorded, skips = set(), 0
        for day in Path(folder).glob("*.json"):
            for _, kind, _, value, *_ in json.loads(day.read_text()):
                if kind == queries.VALUE:
                    recorded.add(value)
                elif kind == queries.SKIP:
                    skips += 1
    return json.loads(done.stdout), len(set(written) - recorded), skips


def _follow_week(cluster_file: Path, folder: Path, day_s: float) -> None:
    """Run a monitor, and print its memory after each day. Save each day's rows in `folder`."""
    file = folder / "cluster.db"
    day_ms = round(1000 * day_s)
    memory_mb = []
    with (
        mock.patch.object(recorder, "DAY_MS", day_ms),
        mock.patch.object(store_follower, "SPAN_MS", day_ms),
        running_monitor(cluster_file, file, keep_days=3),
    ):
        time.sleep(_WARM_UP_S)
        for day in range(_WEEK_DAYS):
            since_ms = round(1000 * time.time())
            time.sleep(day_s)
            with contextlib.closing(database.connect(file)) as sql:
                rows = queries.values(sql, _KEYS[:1], since_ms, since_ms + day_ms - 1)
                (folder / f"{day}.json").write_text(json.dumps(list(rows)))
            resident_pages = int(Path("/proc/self/statm").read_text().split()[1])
            memory_mb.append(resident_pages * os.sysconf("SC_PAGE_SIZE") / 1e6)
    print(json.dumps(memory_mb))


def year(days: int) -> tuple[float, float, float]:
    """Return the bytes for a change, and the seconds for a query and for `--every`.

    Each day copies the first.
    """
    random = Random(1)
    times_ms = range(_START_MS, _START_MS + DAY_MS, 10_000 // len(_KEYS))
    with tempfile.TemporaryDirectory() as folder:
        file = Path(folder, "cluster.db")
        with contextlib.closing(Writer(file)) as writer:
            writer.begin_span(_START_MS, dict.fromkeys(_KEYS, 0))
            for number, at_ms in enumerate(times_ms):
                writer.change(at_ms, {_KEYS[number % len(_KEYS)]: round(100 * random.random(), 1)})
            writer.confirm(_START_MS + DAY_MS - 1)
            writer.end_span()
        with contextlib.closing(database.connect(file, may_write=True)) as sql:
            sql.execute("PRAGMA journal_mode = OFF")
            sql.execute("CREATE TEMP TABLE day AS SELECT * FROM changes")
            for by_ms in range(DAY_MS, days * DAY_MS, DAY_MS):
                sql.execute("INSERT INTO changes SELECT at_ms + ?, key, value FROM day", [by_ms])
                start_ms = _START_MS + by_ms
                sql.execute("INSERT INTO spans VALUES (?, ?)", (start_ms, start_ms + DAY_MS - 1))
            sql.commit()

        since_ms = _START_MS + (days - _WEEK_DAYS) // 2 * DAY_MS

        def query_s() -> float:
            began_s = time.process_time()
            with contextlib.closing(database.connect(file)) as sql:
                rows = list(queries.values(sql, _KEYS[:1], since_ms, since_ms + 7 * DAY_MS - 1))
            assert len(rows) >= _WEEK_DAYS * len(times_ms) / len(_KEYS)
            return time.process_time() - began_s

        def every_s() -> float:
            since, until = (iso_time(_START_MS + n * DAY_MS, UTC) for n in (0, days))
            options = f"--since={since}", f"--until={until}", f"--file={file}", "--every=1h"
            began_s = time.process_time()
            with contextlib.redirect_stdout(io.StringIO()) as printed:
                app(["history", _KEYS[0], *options], standalone_mode=False)
            assert printed.getvalue().count(_KEYS[0]) >= 24 * days
            return time.process_time() - began_s

        return (
            file.stat().st_size / (days * len(times_ms)),
            median(query_s() for _ in range(5)),
            median(every_s() for _ in range(3)),
        )


if __name__ == "__main__":
    _follow_week(Path(sys.argv[1]), Path(sys.argv[2]), float(sys.argv[3]))
