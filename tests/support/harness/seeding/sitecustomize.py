"""Derives all randomness of a test, and of the Python processes that it starts, from one seed.

../isolation.py puts this folder on PYTHONPATH, so Python imports the file in each child process.
"""

import os
import random
import sys

# The environment variable that names the file with the seed. Each child process appends a byte to
# that file, and so gets a seed of its own.
SEED_FILE = "RAFTNOW_TEST_SEED_FILE"
# Modules that draw random bytes only on behalf of their callers.
_WRAPPER_MODULES = (__name__, "random", "secrets", "uuid")

_seed = b""
# Each module draws from a stream of its own. Some libraries draw a number at import. With a shared
# stream, that would shift the numbers of the first test that imports such a library.
_streams: dict[str, random.Random] = {}
_real_seed = random.Random.seed


def _urandom(size: int) -> bytes:
    """Return `size` seeded random bytes. Each calling module has a random stream of its own."""
    # Find the nearest caller that is not in a wrapper module.
    frame = sys._getframe()
    while (module := frame.f_globals.get("__name__", "")) in _WRAPPER_MODULES and frame.f_back:
        frame = frame.f_back
    if module not in _streams:
        _streams[module] = random.Random(_seed + module.encode())
    return _streams[module].randbytes(size)


def _seed_generator(generator: random.Random, a=None, version: int = 2) -> None:
    """Replace `Random.seed`, so that a generator is repeatable even if its seed, `a`, is None."""
    _real_seed(generator, _urandom(32) if a is None else a, version)


def use_seed(seed: bytes) -> None:
    """Seed `os.urandom`, `secrets`, `random`, each new `Random()` and each child process."""
    _seed_this_process(seed)
    if SEED_FILE in os.environ:
        with open(os.environ[SEED_FILE], "wb") as file:
            file.write(seed)


def _seed_this_process(seed: bytes) -> None:
    global _seed
    _seed = seed
    _streams.clear()
    os.urandom = _urandom
    random._urandom = _urandom
    random.Random.seed = _seed_generator
    random.seed(seed)


if __name__ == "sitecustomize" and os.path.exists(os.environ.get(SEED_FILE, "")):
    with open(os.environ[SEED_FILE], "a+b", buffering=0) as _file:
        # Extend the seed for each process. With equal seeds, two clients would draw the same id.
        _file.write(b"+")
        _size = _file.tell()
        _file.seek(0)
        _seed_this_process(_file.read(_size))
