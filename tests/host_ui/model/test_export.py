"""CSV export of recordings."""

import csv

import pytest

from raftnow.firmware.auth import cluster_hash
from raftnow.firmware.frame_types import FIELDS
from raftnow.host_ui.client.text.names import TYPE_NAMES
from raftnow.host_ui.model.history import export
from raftnow.host_ui.model.history.recording import Note, Recording, RecordingWriter, header, pack
from raftnow.host_ui.model.history.timeline import load_history
from raftnow.raft.wire.framing import HEADER_FIELDS
from raftnow.raft.wire.message import APPEND, COMMAND, NOOP
from tests.support.cli import run_cli
from tests.support.frame_sequence import FrameSequence
from tests.support.random_recording import CLUSTER, RandomRecording

WALL_MS = 1_700_000_000_000
MAC = bytes.fromhex("020000000007")


def write_recording(path, items):
    RecordingWriter(path, [header(cluster_hash(CLUSTER), WALL_MS), *map(pack, items)]).close()
    return str(path)


@pytest.fixture
def items():
    return RandomRecording(6).items(400)


def exported_rows(path, items):
    chunks = export.frames_csv(Recording(write_recording(path, items)))
    return list(csv.DictReader(b"".join(chunks).decode().splitlines()))


def test_each_frame_and_note_has_a_line(tmp_path, items):
    table = exported_rows(tmp_path / "a.raftlog", items)
    assert len(table) == len(items)

    for row, item in zip(table, items, strict=True):
        since_ms = item.at_ms - items[0].at_ms
        assert row["seconds"] == f"{since_ms / 1000:.3f}"

        if isinstance(item, Note):
            assert row["note"] == item.text
            assert row["type"] == ""
            continue
        assert row["dropped"] == (item.reason or "no")
        assert row["way"] == ("sent" if item.ours else "received")

        # A frame that was not decoded is exported as hex. A decoded frame has a column per field.
        if item.message is None:
            assert row["data"] == item.frame.hex()
            continue
        assert row["type"] == TYPE_NAMES[item.message.type]
        # Skip the first three header fields: version, type and cluster.
        for name, *_ in (*HEADER_FIELDS[3:], *FIELDS[item.message.type]):
            assert row[name] == str(getattr(item.message, name)), name


def test_row_contains_entries_and_timestamps(tmp_path):
    frame = FrameSequence().says(3, APPEND, 4, entries=[(3, NOOP, b""), (4, COMMAND, b"\xab\xcd")])
    frame.at_ms = 1500  # after WALL_MS, which is 22:13:20 UTC
    frame.rssi = -61
    frame.mac = MAC
    [row] = exported_rows(tmp_path / "a.raftlog", [frame])

    # Each entry is shown as term:kind:data.
    assert row["entries"] == "3:0: 4:1:abcd"
    assert row["mac"] == "02:00:00:00:00:07"
    assert (row["utc"], row["rssi_dbm"]) == ("2023-11-14T22:13:21.500Z", "-61")


def test_export_prints_every_item_and_replay_prints_every_event(tmp_path, items):
    path = write_recording(tmp_path / "a.raftlog", items)
    _header, *rows = run_cli("export", path).stdout.splitlines()
    assert len(rows) == len(items)

    lines = run_cli("replay", path, "--plain").stdout.splitlines()
    assert len(lines) == len(load_history(path).events)


def test_spreadsheet_formulas_are_escaped():
    """A leading apostrophe makes a cell plain text. Negative numbers do not get one."""
    assert (
        export._encode_row(["=HYPERLINK(1)", "@a", -4, "-40"]) == b"'=HYPERLINK(1),'@a,-4,-40\r\n"
    )
