"""raftnow.testing, used as its users do."""

import re
import textwrap
import traceback

import pytest

from raftnow.testing import Simulation, SimulationFailure
from raftnow.tools.sim.workloads import histories
from tests.support.cli import output_of

_HEAD = "import asyncio, random, time\nfrom machine import ADC, Pin\nasync def main(cluster):\n"
PRINTS_RANDOM_NUMBERS = (
    "while True:",
    "    print(random.random(), time.ticks_ms())",
    "    await asyncio.sleep(random.uniform(0.1, 0.3))",
)


@pytest.fixture
def app(app_file):
    """Provide `app(*lines)`. It writes an app whose `main` runs `lines`, and returns the path."""

    def write(*lines):
        return app_file(_HEAD + "".join(f"    {line}\n" for line in lines))

    return write


def test_exception_fails_with_the_traceback_of_the_app(app):
    with pytest.raises(SimulationFailure, match=r"ZeroDivision.*seed 7, at 1\.\d+ s") as failure:
        with Simulation(app("await asyncio.sleep(1)", "1 / 0"), seed=7) as sim:
            sim.run(2)
    assert 'app.py", line 5' in "".join(traceback.format_exception(failure.value))
    assert traceback.extract_tb(failure.value.__cause__.__traceback__)[0].filename == "app.py"


def test_blocking_app_fails(app):
    advice = "blocked.*await asyncio.sleep"
    path = app("time.sleep_us(20_000_000)")

    with pytest.raises(SimulationFailure, match=advice), Simulation(path) as sim:
        sim.run(1)


def test_allowed_exception_restarts_the_app_and_pins_last_until_power_off(app):
    path = app("print('up')", "Pin(2, Pin.OUT).on()", "1 / 0")
    with Simulation(path, nodes=1, allow=ZeroDivisionError) as sim:
        node = sim.nodes[0]

        sim.run(0.8)
        assert node.pin(2) == 1

        sim.run_until(lambda: node.console_lines.count("up") == 2)
        sim.kill(node)
        assert node.pin(2) == 0
        assert not node.alive


def test_always_sees_a_pulse_within_one_step(app):
    with pytest.raises(SimulationFailure, match=r"test_testing.py:\d+ is not always true"):
        with Simulation(app("Pin(2, Pin.OUT).on()", "Pin(2).off()")) as sim:
            sim.always(lambda: not sim.nodes[0].pin(2))
            sim.run(1)


def test_always_sees_a_change_of_the_store(app):
    with pytest.raises(SimulationFailure, match="not always"), Simulation(app("pass")) as sim:
        sim.always(lambda: sim.get("a") != 2)
        sim.set("a", 2)


def test_key_that_the_test_sets_with_a_ttl_expires_after_its_last_write(app):
    with Simulation(app("await asyncio.sleep(60)")) as sim:
        for _ in range(2):
            sim.set("boost", True, ttl=2)
            sim.run(1.9)
            assert sim.get("boost")
        sim.run_until(lambda: sim.get("boost") is None, timeout=1)


def test_partition_holds_back_writes_until_it_heals(app):
    with Simulation(app("pass"), ["a", "b", "c"]) as sim:
        # Nodes b and c commit the write, but node a does not see it.
        sim.partition(["a"])
        sim.set("x", 1)
        with pytest.raises(SimulationFailure, match="still false after 1 s"):
            sim.run_until(lambda: sim.node("a").get("x"), timeout=1)

        # Now no two nodes are connected, so nothing can be committed.
        sim.cut("b", "c")
        with pytest.raises(SimulationFailure, match="quorum"):
            sim.delete("y", timeout=1)

        sim.heal()
        sim.run_until(lambda: sim.node("a").get("x") == 1)


def test_ends_of_a_row_depend_on_the_node_between_them(app):
    with Simulation(app("pass")) as sim:
        sim.chain()
        sim.set("x", 1)
        sim.kill(2)
        with pytest.raises(SimulationFailure, match="quorum"):
            sim.set("x", 2, timeout=1)


@pytest.mark.costly
def test_seed_determines_the_run_even_if_simulations_are_interleaved(app):
    path = app(*PRINTS_RANDOM_NUMBERS)

    with Simulation(path) as one, Simulation(path) as same, Simulation(path, seed=2) as other:
        for _ in range(2):
            for sim in (one, same, other):
                sim.chaos(1)

    outputs = [[node.console_lines for node in sim.nodes] for sim in (one, same, other)]
    first_run, with_same_seed, with_other_seed = outputs
    assert first_run == with_same_seed
    assert first_run != with_other_seed
    assert first_run[0] != first_run[1], "each node has its own random numbers"


@pytest.mark.costly
def test_chaos_restarts_nodes_and_leaves_the_store_to_the_app(app):
    with Simulation(app("print('up')")) as sim:
        sim.chaos(8)
        assert not sim._world.history.proposals
        assert any(node.console_lines.count("up") > 1 for node in sim.nodes), "no node restarted"


def test_writes_of_the_app_are_checked_for_linearizability(app):
    with pytest.raises(SimulationFailure, match="linearizability"):
        with Simulation(app("await asyncio.sleep(1)", "await cluster.add('n', 1)")) as sim:
            sim.run_until(lambda: sim.get("n") == 3)
            histories.check_linearizability(sim._world)  # the complete history passes
            # Remove the last write from the history, so that the check at the end of the block
            # fails.
            sim._world.history.proposals.pop()


@pytest.mark.parametrize("method", ["always", "run_until"])
def test_condition_that_is_not_a_function_is_rejected(app, method):
    with Simulation(app("pass"), nodes=1) as sim:
        with pytest.raises(TypeError, match="lambda"):
            getattr(sim, method)(sim.get("x") is None)
        sim.run(0.1)  # the simulation must still work


def test_name_that_is_not_a_string_is_rejected_as_such(app):
    with pytest.raises(ValueError, match="the name 1: it must be a string"):
        Simulation(app("pass"), nodes=[1, 2, 3])


def test_partition_takes_a_single_node_as_a_group(app):
    with Simulation(app("pass"), ["hall", "shed", "porch"]) as sim:
        sim.partition("hall")
        sim.set("x", 1)
        sim.run(0.5)
        assert [node.get("x") for node in sim.nodes] == [None, 1, 1]


@pytest.mark.parametrize("seed", range(4))
def test_rule_that_chaos_breaks_is_reported_with_the_last_faults(app, seed):
    with pytest.raises(SimulationFailure) as failure, Simulation(app("pass"), seed=seed) as sim:
        sim.run(1)
        sim.always(lambda: sim.node(2).alive)
        sim.chaos(60)

    faults = str(failure.value).partition("the last faults")[2]
    assert re.search(r"\n +\d+\.\d+ s node 2 stops: .*$", faults)
    assert not re.search("play back|hear|read", faults)


@pytest.mark.parametrize("seed", range(2))
def test_failed_assertion_after_chaos_says_when_each_node_last_went_off(app, seed):
    with pytest.raises(AssertionError) as failure, Simulation(app("pass"), seed=seed) as sim:
        sim.chaos(0.5)
        sim.kill(3)
        off_s = sim.now
        sim.run(0.5)
        sim.kill(3)
        assert sim.node(3).alive

    (note,) = failure.value.__notes__
    assert note.endswith(f"{off_s:.3f} s node 3 stops: power off")


def test_adc_input_outside_its_range_fails(app):
    with pytest.raises(SimulationFailure, match="from 0 to 1, not 6000"):
        with Simulation(app("ADC(Pin(34)).read_u16()"), nodes=1) as sim:
            sim.nodes[0].set_sensor(34, 6000)
            sim.run(0.5)


@pytest.mark.parametrize(
    "call",
    [
        "asyncio.wait_for(fail(), 5)",
        "asyncio.wait_for_ms(fail(), 5000)",
        "asyncio.wait_for(asyncio.wait_for(fail(), 5), 5)",
        "asyncio.wait_for(asyncio.gather(fail()), 5)",
        "asyncio.gather(asyncio.wait_for(fail(), 5))",
        "asyncio.gather(fail())",
        "asyncio.create_task(fail())",
    ],
)
def test_exception_that_the_app_catches_from_another_task_is_no_failure(app_file, call):
    source = """
import asyncio
async def fail():
    await asyncio.sleep(0.1)
    raise ValueError
async def main(cluster):
    try:
        await %s
    except ValueError:
        print("caught")
"""
    with Simulation(app_file(source % call), nodes=1) as sim:
        sim.run(1)
        assert sim.nodes[0].console_lines == ["caught"]


@pytest.mark.costly(fast_cases=1)
@pytest.mark.parametrize("pause_s, own_writes, is_worn", [(0.05, 0, True), (1, 100, False)])
def test_app_that_would_wear_out_the_flash_gets_a_warning(
    app_file, recwarn, pause_s, own_writes, is_worn
):
    source = (
        "import asyncio\n"
        "async def main(cluster):\n"
        "    while cluster.node.id == 1:\n"
        "        await cluster.set('lamp', 1)\n"
        f"        await asyncio.sleep({pause_s})\n"
    )

    with Simulation(app_file(source)) as sim:
        sim.run(5)
        # These writes come from the test, not from the app.
        for value in range(own_writes):
            sim.set("goal", value)

    assert len(recwarn) == (1 if is_worn else 0)
    for warning in recwarn:
        assert "the flash of each board wears out" in str(warning.message)


def test_pytest_shows_the_failing_line_of_an_app_in_a_folder(tmp_path):
    (tmp_path / "app.py").write_text(
        "import heater\nasync def main(cluster):\n    heater.start()\n"
    )
    # The file changes between the two runs, so a cached copy of its source would be noticed.
    for line in ("watts = 1 // 0", "volts = 2 // 0"):
        (tmp_path / "heater.py").write_text(f"def start():\n    {line}\n")
        with pytest.raises(SimulationFailure) as failure, Simulation(tmp_path) as sim:
            sim.run(2)

        report = str(failure.getrepr(style="short"))
        # pytest prints "???" where it cannot find the source.
        assert "???" not in report
        assert f"    {line}\n" in report


@pytest.mark.parametrize("seed", range(4))
@pytest.mark.costly(fast_cases=1)
def test_stopwatch_on_the_cluster_time_is_as_exact_as_a_crystal(app, seed):
    path = app(
        "await asyncio.sleep(1)",
        "began_ms = cluster.clock_ms()",
        "await asyncio.sleep(10)",
        "print(cluster.clock_ms() - began_ms)",
    )
    with Simulation(path, seed=seed) as sim:
        sim.run(12)

    # A task may wake one step late, and a follower's time is off by the delay of a frame.
    assert [int(node.console_lines[0]) for node in sim.nodes] == pytest.approx(3 * [10_000], abs=15)


FILLS_THE_STORE = (
    "import raftnow",
    "try:",
    "    for key in range(200):",
    "        await cluster.set(key, 100 * 'x')",
    "except raftnow.StoreFull:",
    "    print('full after', key, 'keys')",
)


@pytest.mark.parametrize("options, keys", [({}, 43), ({"bytes_max": 16384}, 157)])
@pytest.mark.filterwarnings("ignore:the app makes .* log entries")
def test_store_holds_as_much_as_bytes_max_allows(app, options, keys):
    with Simulation(app(*FILLS_THE_STORE), nodes=1, **options) as sim:
        sim.run_until(lambda: sim.nodes[0].console_lines == [f"full after {keys} keys"])


@pytest.mark.slow
def test_demo_can_have_a_larger_store(app, simulated_time):
    options = "--no-gui --port 0 --nodes 1 --seconds 4 --bytes-max 6000".split()

    assert "full after 57 keys" in output_of("demo", *options, "--app", app(*FILLS_THE_STORE))


def test_store_that_boards_cannot_have_is_rejected(app):
    why = "must be an integer from 100 to 16384"
    with pytest.raises(ValueError, match=why):
        Simulation(app("pass"), bytes_max=20_000)
    assert why in output_of("demo", "--no-gui", "--port", 0, "--bytes-max", 0, code=1)


SHOWS_TEXT = """\
import framebuf
from machine import I2C
await cluster.update({"mode": "heating"})
for number in range(5):
    await cluster.set("note %d" % number, 100 * "x")
bus, pixels = I2C(0), bytearray(1024)
framebuf.FrameBuffer(pixels, 128, 64, framebuf.MONO_VLSB).text("Temp: 21.5 C", 3, 10)
for command in 0x20, 0, 0x8D, 0x14, 0xA1, 0xC8, 0xAF, 0x21, 0, 127, 0x22, 0, 7:
    bus.writeto(0x3C, bytes([0x80, command]))
bus.writevto(0x3C, [b"@", pixels])
await asyncio.sleep(60)
"""


@pytest.mark.parametrize("method", ["run_until", "always"])
def test_false_condition_shows_the_store_and_the_display_shortened(app_file, method):
    app = app_file(_HEAD + textwrap.indent(SHOWS_TEXT, "    "))

    with pytest.raises(SimulationFailure) as raised, Simulation(app, nodes=1) as sim:
        sim.run_until(lambda: sim.nodes[0].display_contains("Temp"))
        getattr(sim, method)(lambda: sim.get("mode") == "heat")

    _, store, display = str(raised.value).splitlines()
    assert store.startswith("  the store: {'mode': 'heating', 'note 0': 'xx")
    assert store.endswith("x...")
    assert display.endswith(": ['Temp: 21.5 C']")


def test_failure_shows_names_and_high_outputs_but_not_our_source(app):
    path = app("relay = Pin(4, Pin.OUT, value=1)", "lamp = Pin(5, Pin.OUT, value=0)")

    with pytest.raises(SimulationFailure) as raised, Simulation(path, ["kiln", "saw"]) as sim:
        sim.chaos(0.5)
        sim.kill("saw")
        sim.run(1)
        sim.always(lambda: not sim.node("kiln").pin(4))

    lines = [line.strip() for line in str(raised.value).splitlines()]
    assert [line for line in lines if "high" in line] == ["high on kiln: pin 4 (relay)"]
    assert any(line.endswith(" s node 2 (saw) stops: power off") for line in lines)
    assert [entry.path.name for entry in raised.traceback.filter(raised)] == ["test_testing.py"]


@pytest.mark.parametrize(
    "line, hint",
    [
        ("import esp32; esp32.NVS('cache')", "`esp32.NVS`, but it is not simulated"),
        ("__import__('my' + 'sensor')", "name your file in an `import` statement"),
    ],
)
def test_error_that_the_app_catches_has_its_hint(app, line, hint):
    path = app(f"try: {line}", "except Exception as error: print(error)")

    with Simulation(path, nodes=1) as sim:
        sim.run(1)

    assert hint in sim.node(1).console_lines[0]


@pytest.mark.parametrize("nodes, warns", [(2, True), (["fan", "door"], False)])
def test_simulation_warns_if_no_node_has_any_name_that_the_app_tests(app, recwarn, nodes, warns):
    with Simulation(app("print(cluster.node.name in ('fan', 'sensor'))"), nodes) as sim:
        sim.run(1)

    texts = [str(each.message) for each in recwarn if each.category is UserWarning]
    assert len(texts) == warns
    assert all("no node is called fan or sensor" in text and "nodes=" in text for text in texts)


@pytest.mark.parametrize(
    "line, is_ours",
    [
        ("bytearray(1)[0] = 321", True),
        ("import array; array.array('b', [128])", True),
        ("b'1,2'.split(',')", False),
        ("import json; json.dumps(b'a')", True),
        ("(-1).to_bytes(1, 'big')", True),
        ("bytes([321])", False),
    ],
)
def test_error_that_a_board_would_not_raise_is_blamed_on_the_simulator(app, line, is_ours):
    with pytest.raises(SimulationFailure) as failure, Simulation(app(line), nodes=1):
        pass

    assert ("a limit of the simulator" in str(failure.value).splitlines()[0]) == is_ours


@pytest.mark.parametrize("start_s", [0, 3.1, 3.2])  # The leader shortens early timers at 3 s.
def test_keys_age_without_time_passing(app, start_s):
    lines = "async for _, value in cluster.watch('boost'):", "    print(value)"
    with Simulation(app(*lines)) as sim:
        sim.set("boost", True, ttl=6 * 3600)
        sim.set("short", 1, ttl=60)
        sim.set("lasting", 2)
        sim.run(start_s)

        sim.age_keys(seconds=6 * 3600 - 5)
        assert [sim.get(key) for key in ("boost", "short", "lasting")] == [True, None, 2]
        sim.run_until(lambda: sim.node(1).console_lines[-2:] == ["True", "None"], timeout=6)
        assert sim.now < 11


def test_error_before_the_app_has_started_gets_no_note_on_its_pins(app):
    path = app("Pin(0, Pin.IN), Pin(2, Pin.OUT)")
    with pytest.raises(TypeError) as failure, Simulation(path) as sim:
        sim.node(1).press(0)
        sim.node(1).pin(2)
        sim.run(hours=6)

    assert not hasattr(failure.value, "__notes__")
