"""The user's own simulated hardware, from the file of `raftnow demo --hardware`."""

import runpy
from collections.abc import Iterable
from pathlib import Path
from traceback import walk_tb
from types import SimpleNamespace

from raftnow.tools.demo.running_demo import DemoError
from raftnow.tools.demo.world import LiveNode


def attach(file: Path, nodes: Iterable[LiveNode]) -> None:
    """Call the `attach(node)` of `file` for each node, with its `id`, `name` and `i2c`.

    Raises:
        DemoError: The file has no such function, or has raised an exception.
    """
    try:
        function = runpy.run_path(str(file)).get("attach")
        if function is not None:
            for node in nodes:
                name = node.config.name or "node%d" % node.id
                function(SimpleNamespace(id=node.id, name=name, i2c=node.i2c))
    except Exception as error:
        frames = walk_tb(error.__traceback__)
        lines = [line for frame, line in frames if frame.f_code.co_filename == str(file)]
        where = "%s, line %d" % (file, lines[-1]) if lines else file
        raise DemoError("%s: %s: %s" % (where, type(error).__name__, error)) from None
    if function is None:
        raise DemoError("%s has no `def attach(node)`, which adds devices to `node.i2c`" % file)
