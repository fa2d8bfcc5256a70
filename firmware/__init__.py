"""The firmware of a node. The folder of a file says what the file may touch.

Each row may import only the rows below it, and the core (`raft`). `make lint` enforces that.

    main.py            the board's /main.py, which calls board/start.py
    board/             the only code that touches the chip
    assemble.py        the one function that builds a node, on a board and in the simulator
    apps/              delivering, running and supervising an app; pushed settings
    api/               what an app calls
    home_assistant/    the MQTT gateway
    wifi/              joining a router without disturbing the cluster
    services/          leases, expiry, channels, the time of day, fault injection, restarts, updates
    node/              what a node needs to elect and commit; the only code that changes the core
    config/            the board's settings
    store/, flash/     the state machine; the journal, the names in NVS, and the choice of a slot
    auth.py            the encryption and authentication of all frames
    frame_types.py     the frames that it adds to those of the core
    versions.py        what an update by radio must leave as it is
    interfaces.py      what a node needs from its hardware and from a service; not on boards
"""

import sys


def load(module: str) -> None:
    """Import `raftnow.firmware.<module>` while an app may be running.

    For each built-in module like `os`, MicroPython would first search the app's folders. That
    blocks the node, and a file in them could shadow the module. So only frozen code is searched.
    A module that imports only the likes of `struct` needs no such care: see tools.build.
    """
    path = sys.path
    try:
        if sys.implementation.name == "micropython":
            sys.path = [folder for folder in path if folder.endswith(".frozen")]
        __import__("raftnow.firmware." + module)
    finally:
        sys.path = path


def unload(module: str) -> None:
    """Remove `raftnow.firmware.<module>` from the imported modules, to free its memory.

    The memory is freed once no object uses the module. This does nothing on CPython, where all
    simulated nodes share their modules.
    """
    if sys.implementation.name == "micropython":
        module = "raftnow.firmware." + module
        package, name = module.rsplit(".", 1)
        del sys.modules[module]
        sys.modules[package].__dict__.pop(name, None)
