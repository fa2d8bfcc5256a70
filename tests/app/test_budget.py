"""What the tools say about the heap that an app's code takes."""

import re

import pytest

from raftnow.host_ui.client.cluster_config import BoardEntry, ClusterConfig
from raftnow.testing import Simulation
from raftnow.tools.app import chips, packing
from raftnow.tools.app.budget import Footprint, Target
from raftnow.tools.boards import provision
from tests.support.app_folder import MAIN, write
from tests.support.cli import run_cli

ESP32 = chips.MODELS[chips.ESP32]
MOST_KB = ESP32.app_kb().ordinary
# This data takes no heap if it is frozen.
FONT = f"DATA = b'{'x' * 1024 * MOST_KB}'"
FUNCTIONS = "".join(f"def f{number}(): pass\n" for number in range(30 * MOST_KB))


def test_push_is_judged_by_the_chip_and_the_frozen_modules_of_each_node(tmp_path):
    write(tmp_path, {"lamp.py": "import font\n" + MAIN, "lib/font.py": FONT})
    flashed_modules = provision.modules_of(provision.compiled_app(tmp_path))
    frozen = " ".join(packing.digests(flashed_modules).values())
    boards = [
        BoardEntry("1", "node", 1, model="ESP32", frozen=frozen),
        BoardEntry("2", "node", 2, model="ESP32", frozen=frozen),
        BoardEntry("3", "node", 3),
        BoardEntry("4", "node", 4, model="ESP32-C6"),
        BoardEntry("5", "node", 5, model="ESP32", frozen=frozen),
    ]
    cluster = ClusterConfig.create("garden", [1], boards=boards, gateway={"nodes": [5]})
    write(tmp_path, {"lamp.py": "import font\n" + MAIN + "    print(1)\n"})

    lines = Footprint(tmp_path).describe_nodes(cluster, range(1, 6))

    flashed, plain, warning, large, gateway = lines
    assert flashed.startswith("nodes 1, 2: the code of lamp.py takes about 0.3 KB of heap")
    assert plain.startswith("node 3: ")

    ordinary_kb, worst_kb = ESP32.app_kb()
    assert f"hold {ordinary_kb} KB ({worst_kb} KB in the worst case) on" in plain
    assert re.match(r"node 3: warning: .* because of font.py \(\d+\.\d KB\), lamp.py", warning)
    assert "'raftnow flash --app' reduces that to 0.2 KB" in warning

    ordinary_kb, worst_kb = chips.MODELS["ESP32-C6"].app_kb()
    assert f"hold {ordinary_kb} KB ({worst_kb} KB in the worst case) on an ESP32-C6" in large
    assert f"{ESP32.app_kb(True)} on an ESP32 that may be the gateway" in gateway


def test_code_that_fits_only_in_an_ordinary_cluster_is_told_so(tmp_path):
    # Once it is loaded, data of this size takes 1 KB too much.
    size = (ESP32.app_kb(True).worst + 1) * 1024 * 2 // 3
    write(tmp_path, {"lamp.py": f"DATA = b'{'x' * size}'\n" + MAIN})
    _, note = Footprint(tmp_path).describe(Target(may_be_gateway=True))

    assert note.startswith(f"that exceeds the {ESP32.app_kb(True).worst} KB of the worst case")


@pytest.mark.parametrize("command", ["demo --plain --seconds 0.1 --port 0", "flash --dry-run"])
def test_commands_name_the_largest_modules_of_an_app_that_is_too_large(
    tmp_path, monkeypatch, simulated_time, command
):
    monkeypatch.setattr("raftnow.tools.image.firmware.KINDS", {})
    write(tmp_path, {"lamp.py": "import many\n" + MAIN, "many.py": FUNCTIONS})

    done = run_cli(*command.split(), "--app", tmp_path)

    assert "KB of heap if it is flashed, and up to" in done.output
    assert re.search(r"warning: .* because of many.py .*: use fewer modules", done.output)


@pytest.mark.filterwarnings("error")
def test_simulation_warns_only_if_flashing_does_not_help(tmp_path, capsys):
    Simulation(write(tmp_path, {"lamp.py": "import big\n" + MAIN, "big.py": FONT}))
    estimate, advice = capsys.readouterr().out.splitlines()
    assert "takes about 0.2 KB of heap if it is flashed" in estimate
    assert "flash --app" in advice

    with pytest.warns(UserWarning, match="for an ESP32, even in an ordinary cluster .* of big.py"):
        Simulation(write(tmp_path, {"big.py": FUNCTIONS}))


@pytest.mark.parametrize(
    "main, library, where",
    [
        ("\nimport ssl\n", "", "lamp.py, line 2"),
        ("def f():\n    from tls import SSLContext\n", "", "lamp.py, line 2"),
        ("import requests\nURL = 'https://example.com'\n", "", "lamp.py, line 2"),
        ("import requests\nURL = 'http://example.com'\n", "", None),
        ("import web\n", "import ssl\n", "web.py, line 1"),
        ("import web\n", "def https():\n    import ssl\n", None),
    ],
)
def test_app_that_needs_tls_is_told_where_that_cannot_work(tmp_path, main, library, where):
    footprint = Footprint(write(tmp_path, {"lamp.py": main + MAIN, "lib/web.py": library}))
    _, *warnings = footprint.describe(Target("ESP32-C3"))
    told = f"{where}: an ESP32-C3 has too little memory for TLS: use an ESP32-S3"
    if where:
        (warning,) = warnings
        assert told in warning
    else:
        assert warnings == []

    assert len([*footprint.describe(Target("ESP32-S2 with PSRAM"))]) == 1


def test_app_is_warned_of_its_watchdog_and_of_wifi_without_its_setting(tmp_path):
    code = "import machine, network\nmachine.WDT()\nnetwork.WLAN().connect(network.WLAN().scan())\n"
    footprint = Footprint(write(tmp_path, {"lamp.py": code + MAIN}))
    _, watchdog, scan, wifi = footprint.describe(Target())

    assert "line 2: the chip has one watchdog" in watchdog
    assert "app_wifi = true" in wifi
    assert "line 3: a scan would cut" in scan
    for target in Target(app_wifi=True), Target(may_be_gateway=True):
        assert [*footprint.describe(target)][1:] == [watchdog, scan]
