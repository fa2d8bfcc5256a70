"""The code in the documentation runs: apps, their tests, host scripts and the test vector."""

import hashlib
import hmac
import re
import runpy
import shutil
from pathlib import Path

import pytest
from cryptography.hazmat.primitives import cmac, padding
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from docs.generators import tables
from docs.generators.site import DOCUMENTS
from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.paths import ROOT
from raftnow.testing import Simulation
from raftnow.tools.app.budget import Footprint
from tests.project.docs.documents import python_files
from tests.support.demo_cluster import DemoCluster


def files_and_tests(page):
    """Return {file name: source} for the code on `page`, and for its tests in tests/examples."""
    files = python_files(page)
    tests = ROOT / "tests" / "examples" / "guides" / f"{page.stem.replace('-', '_')}.py"
    if tests.exists():
        files[f"test_{tests.name}"] = tests.read_text()
    return files


# The code on this page needs a third-party driver, so test_real_project.py tests it.
TESTED_ELSEWHERE = "a-real-project.md"
PAGES = [page for page in DOCUMENTS if python_files(page) and page.name != TESTED_ELSEWHERE]
MAIN = "async def main(cluster"
PAGES_WITH_APPS = [page for page in PAGES if MAIN in "".join(python_files(page).values())]
# If an app in the docs has no test, it must write to one of these keys.
EXPECTED_KEYS = "lamp", "visitors", "presses", "online/node1", "minutes/node1"
# For each test in the guides, a bug that it must find: (code in the app, its replacement).
BUGS = {
    "test_alarm": ('"alarm", False, stale', '"alarm", True, stale'),
    "test_fan_follows_the_surviving_thermometer": ('("thermometer")', '("thermometer", ttl=60)'),
    "test_fan_stops_without_thermometers": (" and cluster.has_quorum", ""),
    "test_all_nodes_join_once_the_router_is_back": ("while not wlan.isconnected():", "if True:"),
    "test_each_press_rings_once_despite_a_partition": ("waiting += 1", "waiting = 1"),
    "test_heater_outlasts_neither_a_sensor_nor_a_command": (", ephemeral=True", ""),
    "test_each_press_counts_although_a_write_waits": ("earlier + latest", "latest"),
    "test_west_sees_the_flow_that_east_causes": ("flow.value()", "1"),
    "test_at_most_one_output_is_on": (
        'cluster.output(Pin(4, Pin.OUT, value=0), lock="pump")',
        "Pin(4, Pin.OUT, value=0)",
    ),
    "test_pump_stops_within_half_a_second_of_a_dry_tank": ("sleep(0.1)", "sleep(0.6)"),
    "test_door_moves_at_a_command_but_not_at_a_boot": (
        "    reported = None\n    while",
        "    reported = bool(contact.value()) or None\n    while",
    ),
    "test_mailbox": (" or machine.wake_reason() == machine.EXT0_WAKE", ""),
    "test_lamp_is_on_from_sunset_in_berlin": ("horizon=-0.833", "horizon=0"),
    "test_clock_chip_sets_the_time": ("r - 6 * (r >> 4)", "r"),
    "test_dry_tank_and_loose_sensor_show_in_the_store": (", ttl=180", ""),
}
TESTS = [
    pytest.param(page, file, test, id=test)
    for page in PAGES
    for file, source in files_and_tests(page).items()
    for test in re.findall(r"^def (test_\w+)", source, re.M)
]


@pytest.mark.parametrize("page", PAGES, ids=lambda page: page.stem)
@pytest.mark.costly(fast_cases=3)
def test_every_python_block_runs(page, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    files = files_and_tests(page)
    write_files(files)

    # Run each block as a test, as a host script or as an app.
    test_sources = "".join(source for name, source in files.items() if name.startswith("test_"))
    for name, source in files.items():
        # An app is one file or a folder. If a test runs the app, the test's source contains the
        # app's name in quotes.
        app_name = name.split("/")[0]
        is_run_by_a_test = f'"{app_name}"' in test_sources
        if name.startswith("test_"):
            run_tests_in(name)
        elif "raftnow.connect(" in source:
            run_host_script(name)
        elif not is_run_by_a_test:
            run_untested_app(name)


@pytest.mark.slow
@pytest.mark.parametrize("page, file, test", TESTS)
def test_each_test_in_the_guides_fails_for_a_broken_app(page, file, test, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    files = files_and_tests(page)
    write_files({name: source.replace(*BUGS[test]) for name, source in files.items()})

    with pytest.raises(AssertionError):
        runpy.run_path(file)[test]()


@pytest.mark.slow
@pytest.mark.parametrize(
    "bug",
    [
        ("sleep(0.1)", "sleep(0.7)"),
        ("sleep(0.1)", "sleep(0.9)"),
        ('"pump"', "cluster.node.name"),
        ("pump.value(not", "pump.on(); await asyncio.sleep(0.3); pump.value(not"),
    ],
    ids=["0.7 s", "0.9 s", "no common lock", "short bursts"],
)
def test_tank_test_finds_each_kind_of_broken_app(bug, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    files = python_files(ROOT / "docs" / "how-to" / "testing-your-app.md")
    write_files(files | {"tank.py": files["tank.py"].replace(*bug)})

    with pytest.raises(AssertionError, match="always"):
        run_tests_in("test_tank.py")


@pytest.mark.costly
def test_fan_of_the_tutorial_stops_if_its_sensors_fail_but_their_nodes_run(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    write_files(python_files(ROOT / "docs" / "tutorial" / "writing-an-app.md"))
    celsius = 30.0

    def attach(board):
        board.drive(5, lambda: celsius)

    with Simulation("fan.py", ["fan", "east", "west"], hardware=attach, allow=Exception) as sim:
        sim.run_until(lambda: sim.node("fan").pin(4))
        celsius = float("inf")  # The fake driver then raises, as a real one does without a sensor.
        sim.run_until(lambda: not sim.node("fan").pin(4), timeout=15)


@pytest.mark.slow
@pytest.mark.parametrize("page", PAGES_WITH_APPS, ids=lambda page: page.stem)
def test_no_app_of_a_guide_starves_a_task(page, tmp_path, monkeypatch):
    """The guides' own tests may end before the warning, which pyproject.toml makes an error."""
    monkeypatch.chdir(tmp_path)
    files = python_files(page)
    write_files(files)

    for name, source in files.items():
        if MAIN in source:
            # Without its test's hardware, an app may fail.
            app = Path(name.split("/")[0])
            names = sorted(Footprint(app).tested_names)
            with Simulation(app, nodes=1, learners=names, allow=Exception) as sim:
                sim.run(seconds=35)


def write_files(files):
    for name, source in files.items():
        Path(name).parent.mkdir(exist_ok=True)
        Path(name).write_text(source)


def run_tests_in(file):
    defined = runpy.run_path(file)
    tests = [value for key, value in defined.items() if key.startswith("test_")]
    assert tests
    for test in tests:
        test()


def run_host_script(file):
    with DemoCluster(nodes=3) as demo:
        shutil.copy(demo.cluster.path or "", "cluster.toml")
        runpy.run_path(file)


def run_untested_app(file):
    """Simulate the app `file`, press any button, and wait until it sets one of EXPECTED_KEYS."""
    with Simulation(file, nodes=1) as sim:
        sim.run_until(lambda: sim.leader)
        if "Pin(0" in Path(file).read_text():
            sim.nodes[0].press(0)
        sim.run_until(lambda: any(sim.get(key) for key in EXPECTED_KEYS), timeout=2)


def test_example_cluster_file_is_valid(tmp_path):
    page = (ROOT / "docs" / "reference" / "cluster-toml.md").read_text()
    first_toml_block = page.split("```toml\n")[1].split("```")[0]
    (tmp_path / "cluster.toml").write_text(first_toml_block)

    assert ClusterConfig.load(tmp_path / "cluster.toml").node_config(1)["name"] == "shed"


def test_test_vector_follows_from_the_documented_steps():
    """Seal a frame as wire-protocol.md describes, using none of raftnow's own code."""
    block = tables.WIRE_PROTOCOL.read_text().split("cluster name    garden\n")[1].split("```")[0]
    # Each entry has a name in 16 columns, and hex data that may continue on indented lines.
    vector = {
        name.strip(): bytes.fromhex(data)
        for name, data in re.findall(r"^(\w.{15})(.*\n(?: .*\n)*)", block, re.M)
    }
    aes_keys = hmac.digest(vector["secret"], b"secrecy", "sha256")
    mac_key = hmac.digest(vector["secret"], b"tag", "sha256")[:16]
    assert vector["IV key"] + vector["encryption key"] == aes_keys
    assert vector["MAC key"] == mac_key

    plaintext = vector["plaintext"]
    # Bytes 2 and 3 of the header are the hash of the cluster's name.
    assert plaintext[2:4] == hashlib.sha256(b"garden").digest()[:2]

    # Without its padding, the frame ends with a command that sets "lamp".
    unpadder = padding.PKCS7(128).unpadder()
    assert (unpadder.update(plaintext) + unpadder.finalize()).endswith(b"\x01\x04lamp\xfb")

    # The first 16 bytes stay readable and give the IV. The tag is the first 8 bytes of a CMAC.
    iv = Cipher(algorithms.AES(aes_keys[:16]), modes.ECB()).encryptor().update(plaintext[:16])
    encryptor = Cipher(algorithms.AES(aes_keys[16:]), modes.CBC(iv)).encryptor()
    sealed = plaintext[:16] + encryptor.update(plaintext[16:])
    tag = cmac.CMAC(algorithms.AES(mac_key))
    tag.update(sealed)
    assert vector["frame"] == sealed + tag.finalize()[:8]
