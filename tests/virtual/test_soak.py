"""The soak test passes on correct firmware, detects a planted bug, and heals all faults."""

import json

import pytest
from typer.testing import CliRunner

from raftnow.firmware.store.results import MISMATCH
from raftnow.host_ui.client.operations.faults import ADMIN_OPERATIONS
from raftnow.host_ui.client.protocol.requests import (
    DONE,
    STATE_INDETERMINATE,
    STATE_REJECTED,
    Command,
    Reading,
)
from raftnow.raft.message import COMMITTED, INDETERMINATE, REJECTED, STALE
from rigs import __main__ as rigs
from rigs.virtual.soak import soak
from rigs.virtual.soak.clients import Notes
from rigs.virtual.soak.nemesis import FAULTS
from tests.support.broken import mutated_firmware

POWER_CUT = [(3.0, "blackout"), (3.2, "heal")]


@pytest.mark.slow
@pytest.mark.needs("virtual boards")
def test_short_soak_passes(monkeypatch):
    """Each kind of fault works, and the history is saved."""
    faults = sorted(set(FAULTS))
    # After a power cut, each fault happens once, at intervals of 0.1 s.
    events = [*POWER_CUT, *((5.0 + 0.1 * n, fault) for n, fault in enumerate(faults))]
    monkeypatch.setattr(soak, "schedule", lambda *_: events)
    words = ["soak", "--minutes", "0.12", "--seed", "1", "--nodes", "3"]
    done = CliRunner().invoke(rigs.group, words)
    result = json.loads(done.stdout.strip().split("\n")[-1])

    assert done.exit_code == 0, (result, done.stderr)
    assert result["ok"], (result, done.stderr)
    assert result["changes_committed"] > 10
    assert result["leader_changes"] > 0
    # Admin operations need a leader, so they may have been skipped.
    assert set(result["faults"]) >= set(FAULTS) - set(ADMIN_OPERATIONS)

    lines = soak.HISTORY.read_text().splitlines()
    # Each operation has one line, which begins with its time span: "called..returned".
    operations = [line for line in lines if ".." in line.split()[0]]
    final_reads = [line for line in lines if " final: " in line]
    assert len(operations) == result["operations"]
    assert any(" lease read" in line for line in lines)
    assert any(" stale read" in line for line in lines)
    assert len(final_reads) >= 10


@pytest.mark.slow
@pytest.mark.needs("virtual boards")
def test_the_soak_finds_nodes_that_forget_their_log(tmp_path, monkeypatch):
    root = mutated_firmware("entries are not persisted", tmp_path)
    monkeypatch.setattr(soak, "schedule", lambda *_: [(0, "blackout"), (0, "heal")])
    # Run no clients. Their writes would trigger a snapshot, which saves the store and so hides
    # the bug.
    monkeypatch.setattr(soak, "CLIENTS_A_LINK", 0)
    progress = []

    result = soak.run(
        minutes=0,
        seed=1,
        on_progress=progress.append,
        nodes=3,
        history=tmp_path / "history.txt",
        root=root,
    )

    assert not result["ok"], result
    assert not result["linearizable"], result
    assert any("matches none of the states" in line for line in progress)


def test_history_records_boots_and_result_codes():
    notes = Notes()
    for node, epoch in ((1, 5), (2, 5), (1, 5), (1, 6)):
        notes.record_read(
            "a", 10, Reading(1, node, 0, level=STALE, values={0: 7, 1: 8}, boot=(1, epoch))
        )
    # A boot is identified by (node, incarnation, epoch).
    assert [read.boot for read in notes.history.reads] == [
        (1, 1, 5),
        (2, 1, 5),
        (1, 1, 5),
        (1, 1, 6),
    ]

    # The final state of each write is translated into a result code.
    command = Command(1, 2, 0, "")
    for state, code in (
        (DONE, 0),
        (STATE_INDETERMINATE, 0),
        (STATE_REJECTED, MISMATCH),
        # A rejected command without a result code was never sent.
        (STATE_REJECTED, 0),
    ):
        command.state = state
        command.code = code
        notes.record_write("a", 10, command)
    codes = [write.code for write in notes.history.writes]
    assert codes == [COMMITTED, INDETERMINATE, MISMATCH, REJECTED]
