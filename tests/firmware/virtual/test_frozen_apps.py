"""Clusters whose boards have different apps frozen in, while apps are pushed and rolled back."""

import re
from pathlib import Path
from random import Random

import pytest

from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.operations import admin
from raftnow.firmware.node.admin import ADMIN_RUN
from raftnow.raft.wire.message import VOTER
from raftnow.tools import build
from raftnow.tools.admin.upload import send
from raftnow.tools.app import packing
from raftnow.tools.flasher import installation
from raftnow.tools.image import firmware
from tests.rigs.virtual.cluster import VirtualCluster
from tests.support.app_folder import MODULES, module_sources, random_app, write
from tests.support.cli import run_cli
from tests.support.harness.waiting import WAIT_S, wait_until
from tests.support.stores import stores_read_by

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]

# A virtual board has three times the heap of a real chip, so every pushed app would fit. This patch
# makes apps seem far larger.
HEAVY_CODE = """
from raftnow.firmware.apps import app_files
app_files.loaded_bytes = lambda size: 200 * size
"""
# Prints the module versions that it was written for, and the versions that it finds.
MAIN = "found = {}\nasync def main(cluster):\n    print('RUNS', %r, sorted(found.items()))\n"
IMPORT = """
try:
    import %(module)s
    found[%(name)r] = %(module)s.VERSION
except (ImportError, AttributeError):
    pass
"""


class FlashableCluster(VirtualCluster):
    def __enter__(self):
        """Wait until all nodes have formed the cluster. A late node would only become a learner."""
        with Link.to(self.cluster) as link:
            assert complete(
                link.until(
                    lambda: len(stores_read_by(link.client)) == len(self.cluster.initial_nodes),
                    WAIT_S,
                )
            )
            complete(link.wait_leader(WAIT_S))
        return self

    def flash(self, node: int, folder: Path) -> None:
        """Do what `raftnow flash --app` does to a board of the cluster."""
        name = self.board(node)
        files = installation.compiled_app(folder)
        self.kill(node)
        self.boards.write_files(name, files)
        self.boards.flash(
            name, build.modules() | firmware.app_modules(installation.modules_of(files))
        )
        self.start(node)


def write_app(folder: Path, versions: dict[str, int]) -> Path:
    """Write an app from `versions`, {module: version}. The app prints what it has imported."""
    main = MAIN % sorted(versions.items())
    for name in MODULES:
        main += IMPORT % {"name": name, "module": name.replace("/__init__", "").replace("/", ".")}
    files = {name + ".py": text for name, text in module_sources(versions).items()}
    return write(folder, files | {"main.py": main})


def test_no_node_ever_runs_a_mixture_of_apps(tmp_path):
    random = Random(1)
    base = random_app(random)
    versions = [random_app(random, base) for _ in range(5)]
    folders = [write_app(tmp_path / str(at), app) for at, app in enumerate(versions)]
    with (
        FlashableCluster("test-frozen-mixture", nodes=3, seed=1) as site,
        Link.to(site.cluster) as link,
    ):
        nodes = site.cluster.initial_nodes

        def printed_versions(node):
            """Return (expected versions, imported versions) for each start of the node's app."""
            return re.findall(r"RUNS (\[.*?\]) (\[.*\])", site.console(node))

        def all_run(wanted):
            """Return whether each node's latest app both expected and imported these versions."""
            return all(printed_versions(node)[-1:] == [(wanted, wanted)] for node in nodes)

        # The last node is a replacement board without an app.
        for node in nodes[:-1]:
            site.flash(node, random.choice(folders))

        pushed_indices = random.sample(range(len(folders)), 3)
        # Push three apps, and then go back to the second of them.
        for chosen in [*pushed_indices, pushed_indices[-2]]:
            app = packing.load(folders[chosen])
            absent = random.choice(nodes)
            site.kill(absent)
            complete(send(link, app, {node: VOTER for node in nodes if node != absent}))
            complete(admin.request(link, ADMIN_RUN, app.number, WAIT_S))

            # The node that missed the push may return with yet another app frozen in.
            if random.random() < 0.5:
                site.flash(absent, random.choice(folders))
            site.start(absent)

            wanted = repr(sorted(versions[chosen].items()))
            wait_until(lambda wanted=wanted: all_run(wanted), WAIT_S)

        for node in nodes:
            for written_for, imported in printed_versions(node):
                assert imported == written_for


def test_node_that_cannot_hold_the_app_reports_that_it_needs_usb(tmp_path):
    main = "import font\nasync def main(cluster):\n    print('VERSION', %d, len(font.DATA))\n"
    write(tmp_path, {"font.py": f"DATA = b'{'x' * 5000}'", "main.py": main % 1})
    with FlashableCluster("test-frozen-usb", nodes=2, seed=1) as site:
        # Node 1 has the font frozen into its image. Node 2 does not, and is patched to regard
        # pushed code as far too large.
        site.flash(1, tmp_path)
        site.kill(2)
        start = build.start_files()["/main.py"].read_text()
        site.boards.write_files(site.board(2), {"/main.py": HEAVY_CODE + start})
        site.start(2)

        write(tmp_path, {"main.py": main % 2})
        done = run_cli("app", "push", tmp_path, on=site)

        assert done.exit_code == 1, done.output
        assert re.search(r"node 2: .* main.py must be flashed by USB", done.output)
        assert "VERSION 2 5000" in site.console(1)
        assert "VERSION" not in site.console(2)

        # Flashing the old version is enough: the font is then frozen, so the pushed version fits.
        write(tmp_path, {"main.py": main % 1})
        site.flash(2, tmp_path)
        site.boards.wait_for(site.board(2), "VERSION 2 5000")
