"""raftnow: a replicated key-value store for ESP32 boards, with Raft over ESP-NOW.

In a clone, the subpackages are symbolic links to the top-level folders of the same names. In the
wheel and on a board they are ordinary folders. This file also runs on every board and in the
browser, so it must not import anything that only a host has.
"""

__version__ = "0.1.0"

try:
    from raftnow import raft  # noqa: F401
except ImportError:
    # Git for Windows checks out symbolic links as plain files.
    import os

    __path__.append(os.path.dirname(__path__[0]))
