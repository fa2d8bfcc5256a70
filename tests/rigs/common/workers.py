"""Worker processes for campaigns that may stop early."""

import contextlib
import multiprocessing
import signal
from collections.abc import Iterator
from concurrent.futures import Executor, ProcessPoolExecutor


@contextlib.contextmanager
def workers() -> Iterator[Executor]:
    """Yield a pool with one process per core.

    Leaving the block cancels the waiting tasks, and lets the running tasks finish. Workers are
    never killed, and they ignore Ctrl-C: a worker that died while holding the result queue's lock
    would keep the pool from shutting down.
    """
    pool = ProcessPoolExecutor(
        # The default varies with the platform and with Python, and forking is unsafe with threads.
        mp_context=multiprocessing.get_context("spawn"),
        initializer=signal.signal,
        initargs=(signal.SIGINT, signal.SIG_IGN),
    )
    try:
        yield pool
    finally:
        pool.shutdown(cancel_futures=True)
