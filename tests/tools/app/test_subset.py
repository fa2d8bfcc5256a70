"""What passes on a simulated node runs on a board: the same snippets run on both."""

import re
import warnings
from unittest import mock

import pytest

from raftnow.client.errors import UserError
from raftnow.testing import Simulation, SimulationFailure
from raftnow.tools.app import modules, packing, subset
from raftnow.tools.board_sim.app_modules import FAKES, Modules
from raftnow.tools.board_sim.circuit import Circuit
from raftnow.tools.board_sim.fake_chip import FakeChip, Surroundings
from raftnow.tools.demo.demo import Demo
from tests.rigs.downloads import libraries
from tests.rigs.subset import snippets, subset_table
from tests.support.app_folder import MAIN, write
from tests.support.cli import run_cli
from tests.support.harness.marks import slow_except

SECTIONS = snippets.load()
ALL_SNIPPETS = [*sum(SECTIONS.values(), []), *(each.snippet for each in snippets.DIFFERENCES)]
# The app check must not reject a snippet before it runs. So `cases` is imported inside `try`,
# where the check only warns about problems.
SNIPPET_RUNNER = """\
try:
    import cases
except ImportError:
    pass
async def main(cluster):
    await cases.main(cluster)
"""


@pytest.fixture(scope="module")
def on_board():
    """{snippet: its outcome on the official image}"""
    printed = subset_table.Emulator().run(snippets.module(ALL_SNIPPETS) + "asyncio.run(main(None))")
    return dict(zip(ALL_SNIPPETS, snippets.outcomes(printed.splitlines()), strict=True))


@pytest.fixture(scope="module")
def simulated(tmp_path_factory):
    """{snippet: its outcome on a simulated node}"""
    app = write(
        tmp_path_factory.mktemp("app"),
        {"a.py": SNIPPET_RUNNER, "lib/cases.py": snippets.module(ALL_SNIPPETS)},
    )
    with warnings.catch_warnings(action="ignore"), Simulation(app, nodes=1) as sim:
        sim.run(seconds=5)
    return dict(zip(ALL_SNIPPETS, snippets.outcomes(sim.nodes[0].console_lines), strict=True))


def verdict(folder, files):
    """Write `files`, and check them as an app. Return "error: ...", "warning: ..." or ""."""
    try:
        _, warning_texts = modules.find_with_warnings(write(folder, files))
        return "".join("warning: " + text for text in warning_texts)
    except UserError as error:
        return f"error: {error}"


@pytest.mark.needs("images")
@pytest.mark.xdist_group("snippets")
class TestOnBoth:
    @pytest.mark.costly
    def test_snippets_have_the_same_outcome(self, on_board, simulated):
        # Skip the section "rejected", because the app check keeps those snippets from running.
        sections = SECTIONS.keys() - {"rejected", "differs"}
        compared = [text for name in sections for text in SECTIONS[name]]

        assert len(compared) >= 100
        mismatches = {
            text: (on_board[text], simulated[text])
            for text in compared
            if on_board[text] != simulated[text]
        }
        assert mismatches == {}

    @pytest.mark.costly
    def test_snippets_of_the_section_differs_have_different_outcomes(self, on_board, simulated):
        assert [text for text in SECTIONS["differs"] if on_board[text] == simulated[text]] == []

    @pytest.mark.parametrize("section", [name for name in SECTIONS if name != "differs"])
    @pytest.mark.costly
    def test_snippets_raise_on_a_board_unless_they_are_in_the_section_works(
        self, section, on_board
    ):
        outcomes = {text: on_board[text] for text in SECTIONS[section]}
        raising = {
            text: outcome
            for text, outcome in outcomes.items()
            if outcome.endswith(("Error", "Exception"))
        }

        if section == "works":
            assert raising == {}
        else:
            assert raising == outcomes

    @pytest.mark.costly
    def test_known_differences_are_as_documented(self, on_board, simulated):
        observed = [
            difference._replace(
                board=on_board[difference.snippet], simulated=simulated[difference.snippet]
            )
            for difference in snippets.DIFFERENCES
        ]

        assert observed == snippets.DIFFERENCES
        assert all(difference.board != difference.simulated for difference in observed)


@pytest.mark.parametrize("section", slow_except(["error", "rejected", "warning"], SECTIONS))
def test_app_check_gives_each_snippet_the_verdict_of_its_section(section, tmp_path):
    severities = {"error": "error", "rejected": "error", "warning": "warning", "differs": "warning"}
    # The snippets of the other sections get no message.
    expected = severities.get(section, "")

    for snippet in SECTIONS[section]:
        message = verdict(tmp_path, {"a.py": snippets.module([snippet])})
        severity, _, _ = message.partition(":")
        assert severity == expected, (snippet, message)


@pytest.mark.needs("images")
@pytest.mark.costly
@pytest.mark.real_time
def test_star_imports_lack_their_names_on_the_official_image():
    emulator = subset_table.Emulator()

    for module, name in snippets.NOT_IN_STAR_IMPORT:
        assert emulator.run(f"from {module} import *\nprint({name!r} in dir())").strip() == "False"


# On a node, `umachine` is the same module as `machine`.
@pytest.mark.parametrize("module, name", [*snippets.NOT_IN_STAR_IMPORT, ("umachine", "Pin")])
def test_star_import_that_lacks_names_on_a_board_gets_a_warning(tmp_path, module, name):
    message = verdict(tmp_path, {"a.py": f"\nfrom {module} import *\n{MAIN}    {name}()\n"})

    assert message.startswith("warning: ")
    assert "a.py, line 2: " in message
    assert message.endswith(f"write `from {module} import {name}`")


@pytest.mark.slow
@pytest.mark.needs("images")
def test_table_of_modules_matches_the_official_images():
    assert subset.TABLE.read_text() == subset_table.text(), "run `make regen`"


def test_fakes_have_no_function_class_or_method_that_boards_lack():
    chip = FakeChip(bytes(6), Circuit(), Surroundings())
    load = Modules(chip, print).load

    # Collect (module, name) for what each fake defines, and (class, method) for its classes.
    faked = set()
    for name in (file.stem for file in FAKES.glob("[!_]*.py")):
        module = load(name)
        defined = {
            key for key, value in vars(module).items() if getattr(value, "__module__", "") == name
        }
        faked |= {(name, key) for key in defined}

        for key in subset.names_in(name):
            if isinstance(kind := getattr(module, key, None), type):
                faked |= {(f"{name}.{key}", method) for method in dir(kind)}

    assert len(faked) > 100, "the search must have found the fakes"
    public = {(owner, name) for owner, name in faked if not name.startswith("_")}
    assert {pair for pair in public if subset.lacks(*pair)} == set()


def test_replacements_are_suggested_only_for_names_that_boards_lack():
    # Each key of REPLACEMENTS holds one or more dotted names, separated by spaces.
    for path in " ".join(subset.REPLACEMENTS).split():
        owner, _, name = path.rpartition(".")  # `owner` is "" for a name without a dot.
        assert not subset.module_named(path), path
        assert name not in subset.names_in(owner or subset.BUILTINS), path
        if owner:
            assert subset.lacks(owner, name), path


@pytest.mark.parametrize(
    "line, why",
    [
        ("import asyncio; asyncio.Queue()", "no `asyncio.Queue`: use a `collections.deque"),
        ("from collections import deque; deque()", r"`deque\(\(\), 20\)`"),
        ("'7'.zfill(2)", 'no `str.zfill`: use `"%02d" % number`'),
        ("from machine import Pin; Pin.IRQ_LOW_LEVEL", "no `machine.Pin.IRQ_LOW_LEVEL`"),
        ("import machine; machine.CAN", "no `machine.CAN`"),
        ("import enum", "no module enum: use constants, or put it into"),
    ],
)
def test_simulation_and_flash_reject_with_file_line_and_replacement(tmp_path, line, why):
    app = write(tmp_path, {"a.py": MAIN + f"    {line}\n"})
    with pytest.raises(UserError, match=r"a\.py, line 3: .*" + why) as raised:
        Simulation(app)

    done = run_cli("flash", "--dry-run", "--app", app)
    assert str(done.exception) == str(raised.value)


def test_push_rejects_a_missing_module_or_name_and_warns_of_a_suspected_one(
    tmp_path, simulated_time
):
    with Demo(1, file=tmp_path / "cluster.toml") as demo:

        def push(line):
            app = write(tmp_path, {"a.py": MAIN + f"    {line}\n"})
            return run_cli("app", "push", app, on=demo)

        assert "a.py, line 3: boards have no module enum" in str(push("import enum").exception)
        assert "a.py, line 3: MicroPython has no `format`" in str(push("format(1)").exception)

        # The type of `text` is unknown, so a missing method gets only a warning.
        done = push("lambda text: text.zfill(2)")
        assert done.exit_code == 0
        assert "line 3: `.zfill()` will probably fail" in done.output


# CPython cannot compile these sources.
ONLY_ON_BOARDS = [
    "class Barrier:\n    def __await__(self):\n        await self.event.wait()\n",
    "def wait(event):\n    yield\n    await event.wait()\n",
    "async def receive(queue):\n    yield queue\n    return 1\n",
]


@pytest.mark.parametrize("file", ["b.py", "lib/b.py"])
@pytest.mark.parametrize("text", ONLY_ON_BOARDS)
def test_code_that_mixes_coroutines_and_generators_can_be_pushed_but_not_simulated(
    tmp_path, file, text
):
    app = write(tmp_path, {"a.py": "import b\n" + MAIN, file: text})

    assert packing.load(app).name == "a.py"
    with pytest.raises(SimulationFailure, match="only boards can run"), Simulation(app, 1) as sim:
        sim.run(seconds=0.5)


def test_await_in_a_plain_function_of_the_app_is_still_an_error(tmp_path):
    handler = MAIN + "    def handler(pin):\n        await cluster.set('a', 1)\n"
    assert "a.py, line 4: " in verdict(tmp_path, {"a.py": handler})


LAZY_PACKAGE = """
_attrs = {"Switch": "switch", "Queue": "queue"}
def __getattr__(attr):
    if attr not in _attrs:
        raise AttributeError(attr)
    return getattr(__import__(_attrs[attr], None, None, True, 1), attr)
"""


@pytest.mark.parametrize("use", ["from parts import Switch", "import parts; parts.Switch"])
def test_module_that_a_package_loads_lazily_is_part_of_the_app(tmp_path, use):
    files = {"a.py": MAIN + f"    {use}\n", "lib/parts/__init__.py": LAZY_PACKAGE}
    files |= {"lib/parts/switch.py": "Switch = print('loaded')", "lib/parts/queue.py": ""}
    app = write(tmp_path, files)
    # The app does not use parts/queue.py, so that module is left out.
    assert [module.name for module in modules.find(app)] == ["a", "parts/__init__", "parts/switch"]

    with Simulation(app, nodes=1) as sim:
        sim.run(seconds=0.5)
    assert sim.nodes[0].console_lines == ["loaded"]


def test_suspected_method_is_a_warning_until_it_fails(tmp_path):
    app = write(tmp_path, {"a.py": MAIN + "    cluster.node.name.zfill(9)\n"})
    warning = "a.py, line 3: `.zfill()` will probably fail: MicroPython has no `str.zfill`"
    with pytest.warns(UserWarning) as issued:
        sim = Simulation(app, nodes=["hall"])

    assert warning in str(issued[0].message)
    with pytest.raises(SimulationFailure, match="no `str.zfill`"), sim:
        sim.run(seconds=1)


@pytest.mark.parametrize(
    "files",
    [
        {"a.py": "from machine import DAC, Encoder, TouchPad, USBDevice\nfrom esp32 import ULP\n"},
        {"a.py": "import esp32, network\nesp32.mcu_temperature, network.LAN, network.WLAN.IF_AP\n"},
        {"a.py": "from umqtt.simple import MQTTClient\nfrom umqtt import robust\n"},
        {
            "a.py": "import asyncio, b\nasyncio.Queue()\n",
            "b.py": "import asyncio\nasyncio.Queue = 1",
        },
        {"a.py": "import b\nb.Text().title()\n", "b.py": "class Text:\n    def title(s): pass"},
        {"a.py": "import esp, sys\nESP8266 = sys.platform == 'x'\nif ESP8266: esp.sleep_type(0)\n"},
        {"a.py": "from time import *\nsleep_ms(1)\n"},
        {"a.py": "from machine import *\nfrom machine import Pin\nPin(const(2))\n"},
        {"a.py": "import b\nb.decode('token', 'key')\n", "b.py": "def decode(a, b): pass"},
        {"a.py": "import time\ndef f(time):\n    time.hour\n"},
        {"a.py": "from b import *\nTimeoutError\n", "b.py": "TimeoutError = OSError"},
        {"a.py": "try:\n    import orjson as json\nexcept ImportError:\n    import json\njson.X\n"},
    ],
    ids=lambda files: files["a.py"][-30:],
)
def test_correct_program_passes_without_a_warning(tmp_path, files):
    assert verdict(tmp_path, files | {"a.py": files["a.py"] + MAIN}) == ""


def test_missing_name_in_a_library_is_only_a_warning_if_its_line_may_never_run(tmp_path):
    def verdict_with(library):
        return verdict(tmp_path, {"a.py": "import b\n" + MAIN, "lib/b.py": library})

    in_function = "import time\ndef f():\n    time.monotonic()"
    in_branch = "import time\nif time.time():\n    time.monotonic()"
    at_top_level = "from time import clock"

    assert verdict_with(in_function).startswith("warning: ")
    assert verdict_with(in_branch).startswith("warning: ")
    assert verdict_with(at_top_level).startswith("error: ")


@pytest.mark.needs("libraries")
@pytest.mark.costly
def test_real_libraries_pass_without_a_warning_and_can_be_imported(tmp_path):
    app = libraries.install(tmp_path)
    assert verdict(app, {"a.py": "import bme280, microdot, ssd1306\n" + MAIN}) == ""

    # The simulation's warning about the heap is expected.
    with warnings.catch_warnings(action="ignore"), Simulation(app, nodes=1) as sim:
        sim.run(seconds=0.5)


@pytest.mark.costly
def test_every_module_of_a_board_can_be_imported(tmp_path):
    """The app imports each module and each public name. An import that fails ends the run."""
    names = re.findall(r"(?m)^(?:module|alias) ([a-z]\S*):", subset.TABLE.read_text())
    names = [name for name in names if name not in subset.RADIO_MODULES]
    # Each import is followed by the bare name, which raises if the import did not bind it.
    lines = [f"import {name}\n{name}\n" for name in names]
    for module in names:
        public = [name for name in subset.names_in(module) if not name.startswith("_")]
        lines += [f"from {module} import {name}\n" for name in public]
    # subset.TABLE does not list the contents of flashbdev, so this import is added by hand.
    lines.append("from flashbdev import bdev\n")

    # The simulation's warning about TLS is expected.
    with warnings.catch_warnings(action="ignore"):
        with Simulation(write(tmp_path, {"a.py": "".join(lines) + MAIN}), nodes=1) as sim:
            sim.run(seconds=0.5)


@pytest.mark.parametrize(
    "line, path, supplied",
    [
        ("import bluetooth; bluetooth.BLE", "bluetooth.BLE", "bluetooth.BLE"),
        ("from machine import TouchPad; TouchPad(4)", "machine.TouchPad", "machine.TouchPad"),
        ("import machine; machine.DAC", "machine.DAC", "machine.DAC"),
        ("from esp32 import RMT; RMT.PULSE_MAX", "esp32.RMT", "esp32.RMT"),
        ("import machine; machine.UART(1).irq", "machine.UART.irq", "machine.UART"),
    ],
)
def test_error_about_an_unsimulated_api_says_how_to_supply_a_fake(tmp_path, line, path, supplied):
    app = write(tmp_path, {"a.py": MAIN + f"    {line}\n    print('ran')\n"})
    with pytest.raises(SimulationFailure) as raised, Simulation(app, nodes=1) as sim:
        sim.run(seconds=1)
    text = f'boards have `{path}`, but it is not simulated: supply `board.modules["{supplied}"]`'
    assert text in str(raised.value)

    # The app runs once the test supplies the module, as the error message advises.
    with Simulation(app, nodes=1) as sim:
        sim.nodes[0].board.modules[supplied] = mock.Mock()
        sim.run(seconds=1)
    assert sim.nodes[0].console_lines == ["ran"]


def test_diagnostic_calls_work_without_a_fake_from_the_user(tmp_path):
    lines = """
import esp, esp32, machine, micropython
from esp32 import Partition
machine.idle(), machine.enable_irq(machine.disable_irq()), micropython.mem_info()
esp.osdebug(0, esp.LOG_ERROR), esp32.raw_temperature(), esp32.idf_heap_info(esp32.HEAP_DATA)
print(esp.flash_size() >> 20, [one.info()[4] for one in Partition.find(Partition.TYPE_DATA)])
try:
    Partition(Partition.RUNNING).get_next_update()
except OSError as error:
    print(error)
"""
    with Simulation(write(tmp_path, {"a.py": lines + MAIN}), nodes=1) as sim:
        sim.run(seconds=1)

    # The app prints the flash size in MB and the labels of the data partitions. Then it prints an
    # error, because there is no partition for an update.
    assert sim.nodes[0].console_lines == [
        "4 ['nvs', 'phy_init', 'raft', 'vfs']",
        "[Errno 2] ENOENT",
    ]
