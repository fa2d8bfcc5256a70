"""The flash of a board. It is node 1, the only voter, and node 2 is a learner.

Its app has written each type of value and of command twice: the keys `snapshot/...` before the
journal's last snapshot, and the keys `log/...` after it. Then the power was cut.
"""

import gzip
import importlib
import json
import shutil
import struct
import sys
from types import SimpleNamespace
from unittest import mock

import pytest

from raftnow.client.operations.logs import CRASH, crash_log_lines
from raftnow.client.text.store_text import contents, ephemeral_owners, expiring_keys, lock_holders
from raftnow.firmware import config as board_config
from raftnow.firmware.apps import app_files
from raftnow.firmware.board.crashes import Crashes
from raftnow.firmware.flash import nvs
from raftnow.firmware.flash.journal import Journal
from raftnow.firmware.flash.ring_storage import RingStorage
from raftnow.firmware.node import metadata
from raftnow.firmware.store.kvstore import KeyValueStore
from raftnow.raft.state.sessions import Sessions
from raftnow.raft.state.snapshot_data import unpack
from raftnow.raft.wire.message import COMMITTED
from raftnow.tools.app import packing
from raftnow.tools.board_sim.app_node import AppNode
from raftnow.tools.image import partitions
from raftnow.tools.sim.hardware.memory_flash import MemoryFlash
from raftnow.tools.sim.world import World
from tests.formats import SAMPLES, board_files
from tests.rigs.common.output import Output
from tests.support.portable.app_folder import switch_to
from tests.support.worlds import write

BOARD = SAMPLES / "board"
APP = 262830890
PREVIOUS_APP = 321972715
SETTINGS = 530255899
PREVIOUS_SETTINGS = 449073321
VALUES = {
    "small": 100,
    "integer": -70000,
    "float": 21.5,
    "false": False,
    "true": True,
    "text": "Grüße",
    "bytes": b"\x00\xff",
    "added": 42,
    "swapped": "new",
    "updated": 1,
    "expiring": 1,
    "ephemeral": 2,
}
IN_SNAPSHOT = {"filler": 8} | {f"snapshot/{key}": value for key, value in VALUES.items()}
IN_LOG = {"phase": "log", "log/guarded": 1} | {f"log/{key}": value for key, value in VALUES.items()}


def typed(values):
    """Return `values` in a form in which 1, 1.0 and True differ."""
    return {key: (type(value), value) for key, value in values.items()}


def stored_journal():
    image = gzip.decompress((BOARD / "journal.gzip.bin").read_bytes())
    return RingStorage(MemoryFlash(image=bytearray(image)))


class StoredNvs:
    """An `esp32.NVS` with the sample's integers. How they lie in flash is up to ESP-IDF."""

    def __init__(self, namespace):
        self._integers = json.loads((BOARD / "nvs.json").read_bytes()).get(namespace, {})

    def get_i32(self, name):
        if name not in self._integers:
            raise OSError("ESP_ERR_NVS_NOT_FOUND")
        return self._integers[name]

    def set_i32(self, name, value):
        self._integers[name] = value

    def commit(self):
        pass


def stored_identity():
    """Return the firmware's own ChipIdentity, on the sample's NVS and MAC address."""
    station = SimpleNamespace(config={"mac": b"\x02raft\x01"}.get)
    chip = {
        "esp32": SimpleNamespace(NVS=StoredNvs),
        "network": SimpleNamespace(STA_IF=0, WLAN=lambda _: station),
    }
    with mock.patch.dict(sys.modules, chip):
        sys.modules.pop("raftnow.firmware.board.nvs", None)
        sys.modules.pop("raftnow.firmware.board.identity", None)
        return importlib.import_module("raftnow.firmware.board.identity").ChipIdentity()


class StoredNode(AppNode):
    """A simulated node with the sample's journal, NVS and files."""

    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.identity = stored_identity()
        self.files.contents = board_files()
        self.files.folders = {name.split("/")[0] for name in self.files.contents if "/" in name}

    def open_storage(self):
        return stored_journal()


@pytest.fixture
def output():
    return Output()


@pytest.fixture
def node(output):
    """The sample's node, just after its boot."""
    settings = json.loads(board_files()["raftnow-config.json"])
    world = World(
        1, 1, kind=StoredNode, settings=settings, observers=[output], is_checked=False, joined=False
    )
    world.nodes[1].power_on()
    yield world.nodes[1]
    world.close()


def named(fields):
    """Return the cluster metadata `fields` by name."""
    names = "CHANNEL APP PREVIOUS_APP GATEWAY SETTINGS PREVIOUS_SETTINGS TURN".split()
    return {name: fields[getattr(metadata, name)] for name in names}


def test_partition_table_has_each_partition_where_raftnow_expects_it():
    table = partitions.unpack((BOARD / "partition-table.bin").read_bytes())

    assert table == [
        (1, 2, 0x9000, 0x6000, "nvs"),
        (1, 1, 0xF000, 0x1000, "phy_init"),
        (0, 0, 0x10000, 0x230000, "factory"),
        (1, 0x40, 0x240000, 0x40000, "raft"),
    ]
    assert table == list(partitions.RAFTNOW)


@pytest.mark.parametrize(
    ("sample", "file_system_bytes"),
    [
        ("0a4e02a4/two-slots.bin", 0x340000),
        ("board/partition-table_32_mb.bin", 0xB40000),  # written by commit 9d68a9f2
    ],
)
def test_table_with_two_slots_moves_only_the_file_system(sample, file_system_bytes):
    stored = (SAMPLES / sample).read_bytes()

    assert stored in map(partitions.pack, partitions.TABLES), "flashing would erase such a board"
    assert partitions.with_file_system(partitions.unpack(stored)) == [
        (1, 2, 0x9000, 0x6000, "nvs"),
        (1, 1, 0xF000, 0x1000, "phy_init"),
        (0, 0x10, 0x10000, 0x230000, "ota_0"),
        (1, 0x40, 0x240000, 0x40000, "raft"),
        (1, 0, 0x280000, 0x2000, "otadata"),
        (0, 0x11, 0x290000, 0x230000, "ota_1"),
        (1, 0x81, 0x4C0000, file_system_bytes, "vfs"),
    ]


def test_journal_has_its_owner_its_vote_and_its_log():
    journal = Journal(stored_journal())

    stored = journal.recover()

    assert stored.identity == (1, 1, 210507927)
    assert (stored.term, stored.vote, stored.epoch) == (3, 0x101, 0x75AC38)
    assert (stored.snapshot.index, stored.snapshot.term) == (48, 3)
    assert (len(stored.entries), stored.applied_index) == (20, 68)
    assert (journal.cluster_id, journal.bytes_max) == (123456789, 3000)


def test_snapshot_has_the_members_the_metadata_and_the_store():
    snapshot = Journal(stored_journal()).recover().snapshot
    store = KeyValueStore(3000)
    sessions = Sessions(store)

    configuration = unpack(sessions, snapshot.index, snapshot.term, snapshot).configuration

    assert (configuration.voters, configuration.learners) == ((0x101,), (0x102,))
    assert [chip for *_, chip in configuration.members] == [210507927, 361056557]
    assert named(sessions.metadata) == {
        "CHANNEL": 6,
        "APP": APP,
        "PREVIOUS_APP": PREVIOUS_APP,
        "GATEWAY": 0x101,
        "SETTINGS": SETTINGS,
        "PREVIOUS_SETTINGS": PREVIOUS_SETTINGS,
        "TURN": 0x800,
    }
    assert typed(contents(store)) == typed(IN_SNAPSHOT)


def test_node_boots_with_the_whole_store(node):
    replica = node.running.replica
    store = replica.state_machine

    assert typed(contents(store)) == typed(IN_SNAPSHOT | IN_LOG)
    assert lock_holders(store) == {"old lock": 1, "new lock": 1}
    assert ephemeral_owners(store) == {"snapshot/ephemeral": 1, "log/ephemeral": 1}
    assert expiring_keys(store) == {"snapshot/expiring": "3600 s", "log/expiring": "3600 s"}
    assert named(replica.metadata())["TURN"] == 0x900


def test_node_leads_again_and_runs_its_pushed_app(node, output):
    assert node.world.run_until_true(lambda: output.lines, 5000)

    assert output.lines == [(1, "hello <p>page</p>")]
    assert write(node.world, 1, "new", 1) == COMMITTED
    assert node.raft.term == 4


def test_flashed_config_opens():
    config = board_config.load(str(BOARD / "files/raftnow-config.json"))

    assert (config.role, config.id, config.name) == ("node", 1, "hall")
    assert (config.cluster, config.cluster_id) == ("my häuschen", 123456789)
    assert config.secret == bytes(range(32))
    assert config.initial_configuration.voters == (0x101,)
    assert (config.channel, config.rate, config.txpower, config.led) == (6, "fast", 15, 2)
    assert (config.bytes_max, config.ephemeral_s, config.watchdog_s) == (3000, 900, 30)
    assert config.gateway_nodes == [1]
    assert (config.gateway.wifi, config.gateway.wifi_password) == (
        "Test Wi-Fi",
        "test wifi password",
    )
    assert (config.gateway.user, config.gateway.password) == ("raftnow", "test broker password")


def test_collector_config_opens():
    config = board_config.load(str(SAMPLES / "collector/raftnow-config.json"))

    collector = config.collector
    assert (config.role, config.channel, collector.cluster) == ("collector", 6, 6201)
    assert (collector.link, collector.ssid) == ("access point", "raftnow my häuschen")
    assert collector.password == "7533c45ef3035c8a7923"
    assert collector.discovery_key.hex().startswith("c30a75a01c1a04c9")
    assert (collector.udp_host, collector.udp_port) == ("127.0.0.1", 5310)


def test_nvs_has_each_number_under_its_name():
    identity = stored_identity()
    numbers = identity.numbers
    crashes = Crashes(numbers)

    assert (identity.has_joined(), identity.channel()) == (True, 6)
    assert (numbers.get(nvs.APP), numbers.get(nvs.GOOD_APP)) == (APP, APP)
    assert numbers.get(nvs.SETTINGS) == SETTINGS
    assert numbers.get(nvs.PREVIOUS_SETTINGS) == PREVIOUS_SETTINGS
    assert (numbers.get(nvs.TRIAL_BOOTS), numbers.get(nvs.RESTARTS)) == (2, 1)
    assert (crashes.starts(), crashes.consecutive()) == (2, 1)


def test_node_boots_with_its_pushed_settings(node):
    assert (node.config.pushed, node.config.name) == (SETTINGS, "kitchen")


def test_sealed_bundle_of_settings_opens(node):
    node.power_off()
    node.files.remove(f"raftnow-pushed/{PREVIOUS_SETTINGS}.json")
    node.identity.numbers.set(nvs.SETTINGS, 0)
    node.identity.numbers.set(nvs.TRIAL, PREVIOUS_SETTINGS)

    node.power_on()

    assert (node.config.pushed, node.config.name) == (PREVIOUS_SETTINGS, "porch")


@pytest.mark.parametrize("number", [APP, PREVIOUS_APP])
def test_pushed_app_is_intact(node, number):
    assert app_files.is_intact(node.files, number)


def test_flashed_app_has_the_bytecode_version_of_todays_compiler(node, tmp_path):
    (tmp_path / "today.py").write_text("async def main(cluster):\n    pass\n")
    _, _, todays_code = packing.load(tmp_path / "today.py").bundle.partition(b"\n")
    modules = app_files.AppFileSystem(app_files.load(node.files, 0))
    stored_code = bytearray(2)

    modules.open("/flashed.mpy", "rb").readinto(stored_code)

    assert stored_code == todays_code[:2] == b"M\x06"


@pytest.mark.parametrize(
    ("log", "text"),
    [
        (1, b"ValueError('test',)\nTraceback (most recent call last):\n  File \"fill.py\", line 7"),
        (2, b"MemoryError()\n"),
    ],
    ids=["new", "old"],
)
def test_node_serves_its_crash_log(node, log, text):
    reply = node.read_log(struct.pack("<BI", log, 0), 200)

    assert b"start 1, 90000 ms, after power on: " + text in reply


def test_dated_crash_log_opens_with_the_date_of_each_entry():
    text = (SAMPLES / "0a4e02a4/crash.log").read_text("utf-8")

    lines = list(crash_log_lines(1, 0, text))

    head = "start 1, %d ms, after power on: app.py (the flashed version): ValueError(%r,)"
    assert [(line.text.removeprefix(CRASH), line.is_head, line.logged_s) for line in lines] == [
        (head % (1071, "undated"), True, None),
        ("Traceback (most recent call last):", False, None),
        ('  File "app.py", line 2, in main', False, None),
        ("ValueError: undated", False, None),
        (head % (2121, "dated"), True, 1768728854),
        ("Traceback (most recent call last):", False, None),
        ('  File "app.py", line 2, in main', False, None),
        ("ValueError: dated", False, None),
    ]


def test_record_of_copies_gives_an_app_its_files_back_after_a_rollback(tmp_path, monkeypatch):
    """The first app has edited two of its three files, and written `log` and `config.old`.

    The second app has then brought `config`, `log` and `page`.
    """
    first_app = 123078988
    folder = shutil.copytree(SAMPLES / "0a4e02a4/copies", tmp_path / "board")
    monkeypatch.chdir(folder)

    lines = switch_to(first_app, is_rollback=True)

    assert lines == ["config.old2 is config again", "log.old is log again"]
    assert {path.name: path.read_bytes() for path in folder.iterdir() if path.is_file()} == {
        "config": b"calibrated",
        "config.old": b"own",
        "log": b"rows",
        "notes": b"mine",
        "page": b"page 1",
    }


def test_names_in_nvs_that_the_sample_lacks():
    numbers = stored_identity().numbers
    numbers.set("backoff", 8)

    assert Crashes(numbers).take_app_reset() == 8
    assert (nvs.TEST_APP, nvs.DIVERGED, nvs.SWITCH_SLOT) == ("test app", "diverged", "switch slot")
