"""The soak test passes on correct firmware, and detects a planted bug."""

import json

import pytest
from typer.testing import CliRunner

from raftnow.client.operations.faults import ADMIN_OPERATIONS
from raftnow.tools.selftest import guarantees, nemesis
from tests.rigs import __main__ as rigs
from tests.rigs.virtual import soak
from tests.support.broken import mutated_firmware

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]


@pytest.mark.nightly
def test_short_soak_passes():
    """Each kind of fault works, and the history is saved."""
    words = ["soak", "--minutes", "0.05", "--seed", "1", "--nodes", "3"]
    done = CliRunner().invoke(rigs.group, words)
    result = json.loads(done.stdout.strip().split("\n")[-1])

    assert done.exit_code == 0, (result, done.stderr)
    assert result["ok"], (result, done.stderr)
    assert result["changes_committed"] > 10
    assert result["leader_changes"] > 0
    # A node may reject these: only a leader can step down, for example.
    assert set(result["faults"]) >= set(soak.FAULTS) - {*ADMIN_OPERATIONS, "step-down"}

    lines = soak.HISTORY.read_text().splitlines()
    # Each operation has one line, which begins with its time span: "called..returned".
    operations = [line for line in lines if ".." in line.split()[0]]
    assert len(operations) == result["operations"]
    assert any(" lease read" in line for line in lines)
    assert any(" stale read" in line for line in lines)


@pytest.mark.nightly
def test_the_soak_finds_nodes_that_forget_their_log(tmp_path, monkeypatch):
    root = mutated_firmware("entries are not persisted", tmp_path)
    monkeypatch.setattr(soak, "FAULTS", [nemesis.RESET_ALL])
    monkeypatch.setattr(soak, "LINKS", 1)

    result = soak.run(0, seed=1, nodes=3, history=tmp_path / "history.txt", root=root)

    assert not result["ok"], result
    assert {soak.AS_APPLIED, guarantees.DURABILITY} <= set(result["wrong"])
