"""The files of a host, and the records of a RawNode."""

import json
import pickle
import shutil
import sqlite3
from contextlib import closing

import pytest

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.observer.state import report
from raftnow.client.observer.state.notes import NoteKind
from raftnow.client.observer.timeline.recording import Recording
from raftnow.client.text.names import ROLE_NAMES
from raftnow.client.text.store_text import contents, store_of
from raftnow.firmware.config import Config
from raftnow.raft import RawNode
from raftnow.raft.wire.message import APPEND, LEARNER
from raftnow.tools.admin import backup
from raftnow.tools.sim.scenario.scenario import Scenario
from tests.formats import SAMPLES
from tests.support.portable.raw_cluster import History


def attributes(item, expected):
    """Return those attributes of `item` that `expected` names."""
    return {name: getattr(item, name) for name in expected}


def test_samples_stay_under_150_kb():
    sizes = [path.stat().st_size for path in SAMPLES.rglob("*") if path.is_file()]

    assert 0 < sum(sizes) < 150_000


def test_cluster_file_opens():
    expected = {
        "name": "my häuschen",
        "secret": bytes(range(32)),
        "cluster_id": 123456789,
        "initial_nodes": [1],
        "channel": 6,
        "rate": "fast",
        "timezone": "Europe/Berlin",
        "revision": 2,
        "collector_wifi_mode": "access point",
        "collector_ssid": "raftnow my häuschen",
        "collector_password": "7533c45ef3035c8a7923",
        "collector_address": "127.0.0.1",
        "collector_port": 5310,
        "settings": {"bytes_max": 3000, "ephemeral_s": 900, "txpower": 15, "watchdog_s": 30},
        "created_with": {"bytes_max": 3000, "planned_voters": 5},
    }

    cluster = ClusterConfig.load(SAMPLES / "cluster.toml")

    assert attributes(cluster, expected) == expected
    assert [
        (board.mac, board.role, board.id, board.name, board.model, board.led)
        for board in cluster.boards
    ] == [
        ("027261667401", "node", 1, "kitchen", "esp32", 2),
        ("027261667402", "node", 2, "shed", "esp32c3", None),
        ("0200000000c0", "collector", 0, "", "", None),
    ]
    assert [board.is_ready for board in cluster.boards] == [True, True, True]
    assert [board.vote for board in cluster.boards] == [True, False, True]
    assert [board.may_be_offline for board in cluster.boards] == [False, True, False]


def test_cluster_file_has_the_firmware_of_each_board():
    cluster = ClusterConfig.load(SAMPLES / "0a4e02a4/garden.toml")

    assert [board.firmware for board in cluster.boards] == ["400c0704", "", ""]


def test_rebuilt_cluster_file_and_its_node_have_their_token_base():
    cluster = ClusterConfig.load(SAMPLES / "rebuilt/cluster_3.toml")
    config = Config(json.loads((SAMPLES / "rebuilt/raftnow-config.json").read_bytes()))

    assert (cluster.token_base, config.token_base) == (1_048_642, 1_048_642)


def test_cluster_file_has_its_gateway():
    gateway = dict(ClusterConfig.load(SAMPLES / "cluster.toml").gateway)

    entities = gateway.pop("entities")

    assert gateway == {
        "wifi": "Test Wi-Fi",
        "wifi_password": "test wifi password",
        "broker": "broker.test",
        "user": "raftnow",
        "password": "test broker password",
        "nodes": [1],
    }
    assert len(entities) == 15
    assert entities["lamp"] == {"component": "light", "brightness": "level"}
    assert entities["job/*"] == {"exclude": True}


def test_backup_opens():
    expected = {
        "small": 100,
        "integer": -70000,
        "float": 21.5,
        "whole float": 2.0,
        "false": False,
        "true": True,
        "Tür": "Grüße",
        "empty": "",
        "digits": "12",
        "bytes": b"\x00\xff",
    }

    saved = backup.load(SAMPLES / "backup.json")

    assert (saved.cluster, saved.taken) == ("my häuschen", "2027-01-05T09:00:00Z")
    assert saved.applied_index == 57
    assert repr(saved.values) == repr(expected)  # In a repr, 1, 1.0 and True differ.


@pytest.fixture(scope="module")
def recorded():
    """{time in ms: item} of the recording, which has each kind of line."""
    return {item.at_ms: item for item in Recording(str(SAMPLES / "recording.raftlog")).items()}


def test_recording_opens_with_every_line(recorded):
    recording = Recording(str(SAMPLES / "recording.raftlog"))

    assert (recording.cluster, recording.wall_ms) == (6201, 1799139600000)
    assert list(recorded) == list(range(5000, 5018))


# fmt: off
RECORDED = {
    5000: {"medium": report.USB, "address": "COM3", "node": 1, "channel": 6, "is_up": True},
    5001: {"node_id": 2, "name": "shed", "is_unreachable": True, "is_learner": True,
           "settings": {"bytes_max": 3000, "election_min_ms": 150, "drift_percent": 2},
           "applied_index": 40, "digest": 973491145},
    5002: {"reason": None, "rssi": -61, "mac": b"\x02raft\x02", "ours": False, "is_copy": True},
    5003: {"reason": None, "rssi": None, "ours": True, "is_copy": False},
    5004: {"reason": "tag", "rssi": -90, "message": None},
    5005: {"node": 1, "term": 7, "vote": 2, "first": 39, "terms": [6, 6, 7], "durable_index": 41,
           "commit_index": 40, "applied_index": 40, "leader": 1, "election_at_ms": 5300,
           "granted": 2, "matches": [(2, 41)], "next_index": 42, "entries": [(41, 0, "")]},
    5006: {"node": 2, "member": LEARNER, "role": None},
    5007: {"node": 1, "name": "hall", "has_power": True, "is_asleep": True, "write": "waiting"},
    5008: {"node": 1, "seq": 12, "missed": [2, 3]},
    5009: {"node": 2, "sender": 1, "term": 7, "request": "append", "reason": "conflicting_entry",
           "vote": 3, "prev_index": 41, "prev_term": 6, "own_term": 5},
    5010: {"kind": NoteKind.TEXT, "node": 2, "text": "Grüße"},
    5011: {"kind": NoteKind.FAULT, "node": None, "text": "mute 3"},
    5012: {"kind": NoteKind.EXAMPLE, "text": "lamp", "index": 41},
    5013: {"kind": NoteKind.RULES, "rules": ("prevote",)},
    5014: {"kind": NoteKind.VIOLATION, "name": "election safety", "text": "two leaders"},
    5015: {"kind": NoteKind.STEP, "text": "A step.", "announcement": "Next.", "hidden": ("log",)},
    5016: {"kind": NoteKind.QUESTION, "text": "Will it?"},
    5017: {"kind": NoteKind.ANSWER, "text": "It will.", "is_yes": True},
}
# fmt: on


def test_recorded_lines_keep_their_fields(recorded):
    found = {at_ms: attributes(recorded[at_ms], fields) for at_ms, fields in RECORDED.items()}

    assert found == RECORDED


def test_recorded_frames_roles_and_stores_keep_their_meaning(recorded):
    message = recorded[5002].message
    stores = [contents(store_of(recorded[at_ms].store)) for at_ms in (5001, 5003, 5005)]

    assert (message.type, message.src, message.term, message.prev_index) == (APPEND, 2, 7, 41)
    assert ROLE_NAMES[recorded[5005].role] == "leader"
    assert stores == [{"x": 7}] * 3


def test_recorded_parts_keep_their_state(recorded):
    lamp, lights, display, button, slider, thermometer = recorded[5007].parts

    assert (lamp.kind, lamp.pin, lamp.name, lamp.level, lamp.hz) == ("lamp", 2, "led", 0.5, 440)
    assert (lights.kind, lights.colours) == ("lights", [[255, 0, 0]])
    assert (display.kind, display.rows) == ("display", ["f" * 32])
    assert (button.kind, button.value, button.latching) == ("button", 1, True)
    assert (slider.kind, slider.value, slider.range) == ("slider", 3, (0, 10))
    assert (thermometer.kind, thermometer.value) == ("thermometer", 21.5)


def test_saved_game_opens_where_it_was_saved():
    game = Scenario(SAMPLES / "game.txt").record()

    world = game.runner.world
    stores = [contents(node.running.replica.state_machine) for node in world.alive()]
    assert (game.is_free, game.opens_at_end, game.violation) == (True, True, None)
    assert (world.leader(), world.nodes[3].raft.term) == (3, 2)
    assert stores == [{"x": 7, "y": 9}] * 5


@pytest.mark.parametrize("name", ["lesson.txt", "lesson_d45dc5b7.txt"])
def test_lesson_plays_as_it_was_written(name):
    lesson = Scenario(SAMPLES / name)

    assert (lesson.title, lesson.answers) == ("Three nodes ask for votes at once", ["No"])
    assert lesson.shows == ["log", "basics", "votes", "timers"]
    assert not lesson.record().is_free
    assert lesson.play() == lesson.text


def test_raw_node_restarts_from_its_pickled_records(tmp_path):
    with closing(sqlite3.connect(shutil.copy(SAMPLES / "raw_node.sqlite.bin", tmp_path))) as file:
        rows = file.execute("SELECT record FROM log ORDER BY rowid").fetchall()
    history = History()

    node = RawNode(1, [1, 2, 3], history, restored=[pickle.loads(row[0]) for row in rows])

    status = node.status()
    assert b" ".join(history.commands) == b"a b c d e f g h i j k"
    assert (status.term, status.commit_index, status.applied_index) == (1, 14, 14)
    assert (status.voters, status.learners) == ((1, 2, 3), (4,))


def test_backup_of_version_2_opens_with_its_expiring_keys():
    values = backup.load(SAMPLES / "backup_2.json").values

    assert values.keys() == {"lamp", "holiday", "raw"}
    assert values["lamp"] is True
    assert (values["holiday"].value, values["holiday"].end_s) == (21.5, 1800349200)
    assert (values["raw"].value, values["raw"].end_s) == (b"\x00\xff", 1799139660)
