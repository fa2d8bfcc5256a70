"""What the tools say about the heap that an app's code takes."""

import re

import pytest

from raftnow.client.config.cluster_config import BoardEntry, ClusterConfig
from raftnow.client.paths import ROOT
from raftnow.testing import Simulation
from raftnow.tools.app import chips, packing
from raftnow.tools.app.budget import Footprint, Target
from raftnow.tools.flasher import installation
from tests.rigs.downloads import libraries
from tests.support.app_folder import MAIN, write
from tests.support.cli import run_cli

EXAMPLES = ROOT / "examples"
ESP32 = chips.MODELS[chips.ESP32]
APP_BUDGET_KB = ESP32.app_kb().ordinary
GATEWAY_BUDGET_KB = ESP32.app_kb(may_be_gateway=True)
# Both modules exceed the budget. Freezing helps only FONT, because frozen data takes no heap.
FONT = f"DATA = b'{'x' * 800 * APP_BUDGET_KB}'"
FUNCTIONS = "".join(f"def f{number}(): pass\n" for number in range(30 * APP_BUDGET_KB))


def test_heap_estimate_depends_on_the_chip_and_the_frozen_modules_of_each_node(
    tmp_path, monkeypatch
):
    monkeypatch.setattr(Target, "is_near_limit", lambda *_: True)
    write(tmp_path, {"lamp.py": "import font\n" + MAIN, "lib/font.py": FONT})
    flashed_modules = installation.modules_of(installation.compiled_app(tmp_path))
    digests = " ".join(packing.digests(flashed_modules).values())
    # Nodes 1, 2 and 5 were flashed with the app. Node 4 is an ESP32-C6, and node 5 is the
    # gateway.
    boards = [
        BoardEntry("1", "node", 1, model="ESP32", frozen=digests),
        BoardEntry("2", "node", 2, model="ESP32", frozen=digests),
        BoardEntry("3", "node", 3),
        BoardEntry("4", "node", 4, model="ESP32-C6"),
        BoardEntry("5", "node", 5, model="ESP32", frozen=digests),
    ]
    cluster = ClusterConfig.create("garden", [1], boards=boards, gateway={"nodes": [5]})
    # After this edit, only font.py still matches its frozen copy.
    write(tmp_path, {"lamp.py": "import font\n" + MAIN + "    print(1)\n"})

    lines = Footprint(tmp_path).describe_nodes(cluster, dict.fromkeys(range(1, 6)))

    flashed_line, unflashed_line, warning, c6_line, gateway_line = lines
    assert flashed_line.startswith("nodes 1, 2: the code of lamp.py takes about 0.3 KB of heap")
    assert unflashed_line.startswith("node 3: ")

    # Node 3 has no frozen modules, so it must load the large font.py into its heap.
    ordinary_kb, worst_kb = ESP32.app_kb()
    assert f"hold {ordinary_kb} KB ({worst_kb} KB in the worst case) on" in unflashed_line
    assert re.match(r"node 3: warning: .* because of font.py \(\d+\.\d KB\), lamp.py", warning)
    assert "flashing it by USB reduces that to 0.2 KB" in warning

    # The ESP32-C6 and the gateway each have a budget of their own.
    ordinary_kb, worst_kb = chips.MODELS["ESP32-C6"].app_kb()
    assert f"hold {ordinary_kb} KB ({worst_kb} KB in the worst case) on an ESP32-C6" in c6_line
    assert f"{GATEWAY_BUDGET_KB} on an ESP32 that may be the gateway" in gateway_line


@pytest.mark.parametrize(
    "code, needs_bluetooth",
    [
        ("import bluetooth", True),
        ("from ubluetooth import BLE", True),
        ("def later():\n    import bluetooth as radio", True),
        ("__import__('bluetooth')", True),
        ("try:\n    import aioble.server\nexcept ImportError:\n    pass", True),
        ("import beacon", True),
        ("# import bluetooth\n'import bluetooth'\nhas_bluetooth = 'bluetooth is off'", False),
    ],
)
def test_app_that_may_import_bluetooth_is_not_marked_and_has_the_smaller_budget(
    tmp_path, monkeypatch, code, needs_bluetooth
):
    monkeypatch.setattr(Target, "is_near_limit", lambda *_: True)
    write(tmp_path, {"lamp.py": f"{code}\n{MAIN}", "lib/beacon.py": "import bluetooth"})
    budgets = chips.WITH_BLUETOOTH if needs_bluetooth else chips.WITHOUT_BLUETOOTH

    estimate = Footprint(tmp_path).forecast()[0]

    assert packing.load(tmp_path).bundle.startswith(b"lamp " if needs_bluetooth else b" lamp ")
    assert f"an app may hold {budgets.node} on an ESP32" in estimate.text


def test_heap_is_mentioned_only_near_the_limit(tmp_path):
    small = Footprint(write(tmp_path, {"lamp.py": MAIN}))
    # Pushed data takes 1.5 times its size.
    data = "x" * int(0.9 * 1024 * ESP32.app_kb().worst / 1.5)
    large = Footprint(write(tmp_path, {"lamp.py": f"DATA = b'{data}'\n" + MAIN}))

    assert [*small.forecast(), *small.describe(Target())] == []
    lines = [*map(str, large.forecast()), *large.describe(Target())]
    assert ["KB of heap" in line for line in lines] == [True, True]


def test_app_that_exceeds_only_the_worst_case_budget_gets_a_note(tmp_path):
    heap_per_data_byte = 1.5
    over_budget_bytes = (GATEWAY_BUDGET_KB.worst + 1) * 1024
    size = int(over_budget_bytes / heap_per_data_byte)
    write(tmp_path, {"lamp.py": f"DATA = b'{'x' * size}'\n" + MAIN})
    _estimate, note = Footprint(tmp_path).describe(Target(may_be_gateway=True))

    assert note.startswith(f"that exceeds the {GATEWAY_BUDGET_KB.worst} KB of the worst case")


@pytest.mark.costly
@pytest.mark.parametrize("command", ["demo --no-gui --seconds 0.1 --port 0", "flash --dry-run"])
def test_commands_name_the_largest_modules_of_an_app_that_is_too_large(
    tmp_path, monkeypatch, simulated_time, command
):
    # Building an image is slow. With KINDS empty, the dry run builds none.
    monkeypatch.setattr("raftnow.tools.image.firmware.KINDS", {})
    write(tmp_path, {"lamp.py": "import many\n" + MAIN, "many.py": FUNCTIONS})

    done = run_cli(*command.split(), "--app", tmp_path)

    assert "KB of heap if it is flashed, and up to" in done.output
    assert re.search(r"warning: .* because of many.py .*: use fewer modules", done.output)


@pytest.mark.costly
@pytest.mark.filterwarnings("error")
def test_simulation_warns_only_if_flashing_does_not_help(tmp_path, capsys):
    """A flashed constant takes no heap, whereas flashed functions still do."""
    Simulation(write(tmp_path, {"lamp.py": "import big\n" + MAIN, "big.py": FONT}))
    estimate, advice = capsys.readouterr().out.splitlines()
    assert "takes about 0.2 KB of heap if it is flashed" in estimate
    assert "flash it by USB" in advice

    with pytest.warns(UserWarning, match="for an ESP32, even in an ordinary cluster .* of big.py"):
        Simulation(write(tmp_path, {"big.py": FUNCTIONS}))


@pytest.mark.parametrize(
    "main, library, location",
    [
        ("\nimport ssl\n", "", "lamp.py, line 2"),
        ("def f():\n    from tls import SSLContext\n", "", "lamp.py, line 2"),
        ("import requests\nURL = 'https://example.com'\n", "", "lamp.py, line 2"),
        ("import requests\nURL = 'http://example.com'\n", "", None),
        ("import requests\n__repo__ = 'https://example.com'\n", "", None),
        ("'https://example.com'\nimport requests\n", "", None),
        ("import web\n", "import ssl\n", "web.py, line 1"),
        ("import web\n", "def https():\n    import ssl\n", None),
    ],
)
def test_use_of_tls_gets_a_warning_on_a_chip_with_too_little_memory(
    tmp_path, main, library, location
):
    footprint = Footprint(write(tmp_path, {"lamp.py": main + MAIN, "lib/web.py": library}))
    warnings = list(footprint.describe(Target("ESP32-C3")))
    expected = f"{location}: an ESP32-C3 has too little memory for TLS: use an ESP32-S3"
    # `location` is where the app uses TLS. A case without a location expects no warning.
    if location:
        (warning,) = warnings
        assert expected in warning
    else:
        assert warnings == []

    warnings_with_psram = list(footprint.describe(Target("ESP32-S2 with PSRAM")))
    assert warnings_with_psram == []


@pytest.mark.filterwarnings("error")
def test_simulation_forecasts_for_the_chip_of_each_board(tmp_path):
    app = write(tmp_path, {"lamp.py": "import ssl\n" + MAIN})

    def simulate(*models):
        Simulation(app, len(models), hardware=lambda board: board.set_chip(models[board.id - 1]))

    simulate("ESP32-S3", "ESP32-S2")
    with pytest.warns(UserWarning, match="an ESP32-C3 has too little memory for TLS") as issued:
        simulate("ESP32-S3", "ESP32-C3", "ESP32-C3")
    assert len(issued) == 1


def test_second_timer_is_refused_on_a_chip_that_has_only_two(tmp_path):
    code = "import machine\nmachine.Timer(1)\n"
    footprint = Footprint(write(tmp_path, {"lamp.py": code + MAIN}))

    assert footprint.problem_on(Target("ESP32-S3")) is None
    problem = footprint.problem_on(Target("ESP32-C3"))
    assert "line 2: on an ESP32-C3, Timer(1) belongs to the node" in problem


def test_watchdog_scan_and_wifi_without_app_wifi_each_get_a_warning(tmp_path):
    code = (
        "import machine, network\n"
        "machine.WDT()  # line 2\n"
        "network.WLAN().connect(network.WLAN().scan())  # line 3\n"
    )
    footprint = Footprint(write(tmp_path, {"lamp.py": code + MAIN}))
    watchdog, scan, wifi = footprint.describe(Target())

    assert "line 2: the chip has one watchdog" in watchdog
    assert "app_wifi = true" in wifi
    assert "line 3: a scan would cut" in scan

    # These nodes may use Wi-Fi, so only the other two warnings remain.
    for target in Target(app_wifi=True), Target(may_be_gateway=True):
        warnings = list(footprint.describe(target))
        assert warnings == [watchdog, scan]


@pytest.mark.parametrize(
    "name", [*sorted(path.name for path in EXAMPLES.glob("*.py")), *libraries.EXAMPLES]
)
@pytest.mark.needs("libraries")
@pytest.mark.costly(fast_cases=2)
def test_flashed_example_fits_the_budget_of_a_plain_esp32(name, tmp_path):
    """No example asks for a larger chip. Beside a gateway, an ordinary cluster is enough."""
    is_folder = name in libraries.EXAMPLES
    footprint = Footprint(libraries.copy_example(name, tmp_path) if is_folder else EXAMPLES / name)

    assert footprint.flashed_bytes <= 1024 * chips.WITH_BLUETOOTH.node.worst
    assert footprint.flashed_bytes <= 1024 * chips.WITH_BLUETOOTH.gateway.ordinary
