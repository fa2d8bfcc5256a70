"""An app in a folder, with the kinds of imports that libraries use."""

from pathlib import Path
from random import Random

from raftnow.tools import build

MAIN = "async def main(cluster):\n    pass\n"  # the smallest app
PRINTS = "RESULT 1 7 21 5 lamp"
FILES = {
    "main.py": """
import sys
sys.path.append("/lib")
import asyncio
import dht
import web
import drivers.sensor
from rooms import names

async def main(cluster):
    web.hits.append(cluster.node.id)
    print("RESULT", len(web.hits), web.Server().port(), drivers.sensor.read(), web.five, names.LAMP)

if __name__ == "__main__":
    asyncio.run(main(None))
""",
    "rooms/names.py": "LAMP = 'lamp'\n",
    "test_main.py": "import pytest\n",
    "logger.py": "import asyncio, csv\nasync def main():\n    pass\nasyncio.run(main())\n",
    "lib/dht.py": "raise SystemError('the module in the image comes first')\n",
    "lib/web/__init__.py": """
from web.web import Server
from .util.numbers import five
hits = []
""",
    "lib/web/web.py": """
try:
    from sys import print_exception
except ImportError:
    import traceback
from . import defaults

class Server:
    def port(self):
        return defaults.PORT

    def on_cpython(self):
        from types import MethodType
        from web import wsgi
""",
    "lib/web/defaults.py": "PORT = const(7)\n",
    "lib/web/wsgi.py": "import signal, _thread\n",
    "lib/web/jinja.py": "import jinja2\n",
    "lib/web/util/__init__.py": "",
    "lib/web/util/numbers.py": "from ..defaults import PORT\nfive = PORT - 2\n",
    "lib/drivers/sensor.py": "from . import bus\nimport crc\nread = lambda: bus.RAW + crc.ONE\n",
    "lib/drivers/bus.py": "RAW = 20\n",
    "lib/drivers/unused.py": "",
    "lib/crc.py": "ONE = 1\n",
}


def write(folder: Path, files: dict[str, str] = FILES, compiled: str | tuple = ()) -> Path:
    """Write `files` into `folder`. A file whose path starts with `compiled` becomes an .mpy."""
    for name, text in files.items():
        path = folder / name
        path.parent.mkdir(parents=True, exist_ok=True)
        if name.startswith(compiled):
            path.with_suffix(".mpy").write_bytes(build.compiled(path.name, text.encode()))
        else:
            path.write_text(text)
    return folder


# The modules from which `random_app` picks. Package p has an __init__.py, and package q has none.
MODULES = ("a", "b", "p/__init__", "p/x", "p/y", "q/z")


def random_app(random: Random, like: dict[str, int] | None = None) -> dict[str, int]:
    """Return a random selection of MODULES, as {module path: version}.

    If the app `like` is given, most modules keep the version that they have there.
    """
    versions = {}
    for name in MODULES:
        if like and random.random() < 0.7:
            version = like.get(name, 0)
        else:
            version = random.randrange(4)
        # Version 0 means that the app lacks the module.
        if version:
            versions[name] = version

    if not versions:
        # An app needs at least one module.
        return {"a": 1}
    return versions


def module_sources(app: dict[str, int]) -> dict[str, str]:
    """Return {module path: source} of a `random_app`."""
    return {name: f"VERSION = {version}\n" for name, version in app.items()}
