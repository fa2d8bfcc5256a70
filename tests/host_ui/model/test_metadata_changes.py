"""The log and the events say what an entry with cluster metadata changes."""

import pytest

from raftnow.firmware.node.metadata import ON_TRIAL
from raftnow.host_ui.model.state.metadata_changes import change_of, read_fields
from raftnow.raft.state.sessions import metadata_entry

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
