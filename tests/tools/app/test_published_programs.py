"""Idioms from published MicroPython programs. The app check rejects only certain failures."""

import pytest

from raftnow.client.errors import UserError
from raftnow.testing import Simulation, SimulationFailure
from raftnow.tools.app import modules
from raftnow.tools.app.budget import Footprint, Target
from tests.support.app_folder import write

LOCKED = "async with cluster.lock('pump'): "


def write_app(folder, line, files=None):
    """Write an app whose `main` has the body `line`. The body begins at line 3 of a.py."""
    main = f"import machine, os, sys\nasync def main(cluster):\n    {line}\n"
    return write(folder, {"a.py": main, **(files or {})})


def warnings_of(folder):
    return [str(line) for line in Footprint(folder).forecast() if line.is_warning]


@pytest.mark.parametrize(
    "line, files",
    [
        ("import b; print(1)", {"b.py": "import _thread"}),
        ("print(1)", {"notes.py": "this is never imported ("}),
        ("import urequests; urequests.own()", {"urequests.py": "def own(): print(1)"}),
        ("from umqtt import simple2", {"lib/umqtt/simple2.py": "print(1)"}),
        ("d = {'a': 1}; machine.Pin(2, 3).on(); print(f'{d['a']}' + f\"{\"\"}\")", {}),
        ("from array import array; print(len(array('H', 0 for _ in range(1))))", {}),
        ("import array; print(sum(array.array('B', (n) for n in (0,\n1))))", {}),
        ("import b", {"b.py": "\ufeffprint(1)"}),
        ("print(*open('a.txt').readlines())", {"a.txt": "1"}),
        ("print(sys.implementation._machine.count('Generic'))", {}),
        ("machine.UART(1, timeout=5000); print(1)", {}),
        (LOCKED + "machine.UART(1, timeout=100); print(1)", {}),
    ],
)
def test_what_works_on_a_board_runs_without_a_warning(tmp_path, line, files):
    """Each `line` prints 1 if it has worked."""
    assert warnings_of(write_app(tmp_path, line, files)) == []
    with Simulation(tmp_path, nodes=1) as sim:
        sim.run_until(lambda: sim.nodes[0].console_lines == ["1"])


@pytest.mark.parametrize(
    "statement", ["import numpy", "import espnow", "format(1)", "_thread.start_new_thread(id, ())"]
)
def test_unsupported_statement_is_an_error_only_if_its_function_is_called(tmp_path, statement):
    library = f"""\
import _thread
def inner():
    {statement}
def outer():
    inner()"""
    files = {"b.py": library}

    # This app imports the library, but calls none of its functions.
    [warning] = warnings_of(write_app(tmp_path, "import b", files))
    assert "b.py, line 3" in warning

    # This app reaches the statement through `outer`.
    with pytest.raises(UserError, match="b.py, line 3"):
        modules.find(write_app(tmp_path, "import b; b.outer()", files))


@pytest.mark.parametrize(
    "line, why",
    [
        ("import umqtt.simple as m; m.MQTTClient('a', 'b', ssl=True)", "too little memory for TLS"),
        ("os.chdir('/sd')", "use full paths"),
        ("import asyncio; asyncio.new_event_loop()", "use get_event_loop"),
        ("open('main.py', 'w')", "start the node"),
        ("os.rename('new.txt', '/boot.py')", "start the node"),
        (LOCKED + "machine.UART(1, timeout=5000)", "an output may stay on"),
        (LOCKED + "machine.time_pulse_us(machine.Pin(4), 1)", "an output may stay on"),
        (LOCKED + "machine.I2S(0)", "an output may stay on"),
        ("import bluetooth; bluetooth.BLE().gap_scan(0, 30000, 30000)", "a Bluetooth scan"),
    ],
)
def test_hazard_gets_a_warning_with_its_line(tmp_path, line, why):
    [warning] = warnings_of(write_app(tmp_path, line))

    assert "a.py, line 3" in warning
    assert why in warning


def test_tls_beside_a_lock_gets_a_warning_even_on_a_chip_with_the_memory(tmp_path):
    footprint = Footprint(
        write_app(tmp_path, LOCKED + "import umqtt.simple as m; m.MQTTClient('a', 'b', ssl=True)")
    )

    [warning] = footprint.describe(Target(model="ESP32-S3"))

    assert "a.py, line 3: a TLS handshake" in warning


def test_second_main_that_imports_the_first_is_named_as_the_entry_point(tmp_path):
    files = {"b.py": "import a\nasync def main(cluster):\n    pass\n"}

    [warning] = warnings_of(write_app(tmp_path, "pass", files))

    assert "the nodes call the `main` of b.py, and not that of a.py" in warning


def test_settings_of_webrepl_are_sent(tmp_path):
    """The app never imports webrepl_cfg itself: the board's webrepl module does."""
    bundled = modules.find(
        write_app(tmp_path, "import webrepl", {"webrepl_cfg.py": "PASS = 'abcd'"})
    )
    assert [module.name for module in bundled] == ["a", "webrepl_cfg"]


def test_package_that_hides_a_module_of_the_image_is_explained(tmp_path):
    with pytest.raises(UserError, match="copy umqtt.simple into it"):
        modules.find(write_app(tmp_path, "import umqtt.simple", {"umqtt/more.py": ""}))


def test_import_of_espnow_that_the_check_cannot_see_raises(tmp_path):
    with pytest.raises(SimulationFailure, match="ESP-NOW belongs to the node"):
        with Simulation(write_app(tmp_path, "__import__('espnow')"), nodes=1) as sim:
            sim.run(1)


@pytest.mark.parametrize("cleanup, count", [("pass", 1), ("task.cancel()", 0)])
def test_task_that_would_outlive_its_lock_gets_one_warning(tmp_path, cleanup, count):
    """The warning is not repeated, and there is none if `cleanup` ends the task in time."""
    lines = f"""import asyncio
    for _ in range(3):
        async with cluster.lock("heater"):
            task = asyncio.create_task(asyncio.Event().wait())
            await asyncio.sleep(1.5)
            {cleanup}"""
    with Simulation(write_app(tmp_path, lines), nodes=1) as sim:
        sim.run(7)
    warnings = [line.partition(":")[0] for line in sim.nodes[0].console_lines]

    assert warnings == count * ["the task of a.py line 6 ends with the lock 'heater'"]


@pytest.mark.parametrize(
    "line, advice",
    [
        ("bytearray(1)[0] = ~5", "write `& 0xFF`"),
        ("machine.Timer(-1)", "count from 0"),
    ],
)
def test_idiom_that_fails_in_a_simulation_gets_advice(tmp_path, line, advice):
    app = write_app(tmp_path, line)

    with pytest.raises(SimulationFailure, match=advice), Simulation(app, 1) as sim:
        sim.run(0.5)
