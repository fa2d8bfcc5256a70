"""Worker processes for campaigns that may stop early."""

import contextlib
import signal
from collections.abc import Iterator
from concurrent.futures import Executor, ProcessPoolExecutor


@contextlib.contextmanager
def workers() -> Iterator[Executor]:
    """Yield a pool with one process per core.

    Leaving the block cancels the tasks that wait, and lets the running ones finish. A worker that
    is killed instead, as by `multiprocessing.Pool`, may hold the lock of the result queue, and the
    pool then never shuts down. For the same reason, only the parent handles Ctrl-C.
    """
    pool = ProcessPoolExecutor(initializer=signal.signal, initargs=(signal.SIGINT, signal.SIG_IGN))
    try:
        yield pool
    finally:
        pool.shutdown(cancel_futures=True)
