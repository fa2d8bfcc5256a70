"""The log and the events say what an entry with cluster metadata changes."""

import pytest

from raftnow.client.observer.state.metadata_changes import change_of, read_fields
from raftnow.client.observer.state.model import Model
from raftnow.client.observer.state.observe_reports import apply_report
from raftnow.client.observer.state.report import Report, ReportedEntry
from raftnow.firmware.node.metadata import ON_TRIAL
from raftnow.raft.state.sessions import metadata_entry
from raftnow.raft.wire.message import LEADER, METADATA

RUNNING = 1, 7, 6, 0, 0, 0, 0
PUSHED = 1, 8, 7 | ON_TRIAL, 0, 0, 0, 0


@pytest.mark.parametrize(
    "before, after, label",
    [
        (RUNNING, PUSHED, "app pushed"),
        (None, PUSHED, "app pushed"),
        (PUSHED, (1, 7, 7, 0, 0, 0, 0), "app rolled back"),
        (PUSHED, (1, 8, 7, 0, 0, 0, 0), "app kept"),
        (PUSHED, (1, 8, 7 | ON_TRIAL, 3, 0, 0, 0), "gateway"),
        (RUNNING, (1, 7, 6, 0, 9, ON_TRIAL, 0), "settings pushed"),
        (RUNNING, (6, 7, 6, 0, 0, 0, 0), "channel 6"),
        (None, RUNNING, "cluster settings"),
    ],
)
def test_change_is_named(before, after, label):
    assert change_of(before, read_fields(metadata_entry(after))).label == label


def test_malformed_entry_has_no_fields():
    assert read_fields(b"short") is None


def test_change_is_named_if_its_content_arrives_after_its_commit():
    push = ReportedEntry(2, METADATA, metadata_entry(PUSHED).hex())
    rollback = ReportedEntry(3, METADATA, metadata_entry(RUNNING).hex())
    model = Model()
    for last, entries in (1, []), (2, [push]), (3, []), (3, [push, rollback]):
        terms = [0] + [1] * last
        report = Report(0, 1, 1, 1, 0, terms, last, role=LEADER, commit_index=last, entries=entries)
        apply_report(model, report)

    assert model.metadata_labels == {2: "app pushed", 3: "app rolled back"}
    assert "rolled back" in model.events[-1].words
