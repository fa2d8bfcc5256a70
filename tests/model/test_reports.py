"""A simulator's reports in a history: malformed ones, lost ones and evicted ones."""

import json
from dataclasses import replace

import pytest

from raftnow.firmware.store.kvstore import KeyValueStore
from raftnow.host_ui.client.simulated import ReceivedReport
from raftnow.host_ui.model.recording import Unpacker, pack
from raftnow.host_ui.model.report import Hardware, Report
from raftnow.host_ui.model.timeline import Live
from raftnow.raft.message import FOLLOWER
from tests.support.random_recording import CLUSTER

HUGE = 10**400  # too large for a float
BOARD = json.loads(pack(Hardware(0, 1, [], has_power=True)))
STATE = json.loads(pack(Report(0, 1, 1, 0, 0, [0, 1], 1, role=FOLLOWER)))


@pytest.mark.parametrize(
    "values",
    [
        BOARD | {"parts": [{"kind": "lamp", "pin": 1, "level": 1, "range": [0, 1]}]},
        BOARD | {"parts": [{"kind": "button", "pin": 1, "value": 1, "hz": 440}]},
        BOARD | {"parts": [{"kind": "lights", "pin": 1, "colours": {}}]},
        BOARD | {"parts": [{"kind": "slider", "pin": 1, "value": HUGE}]},
        BOARD | {"parts": [{"kind": "slider", "pin": 1, "value": 1, "range": [HUGE, HUGE + 1]}]},
        STATE | {"election_at_ms": HUGE},
    ],
)
def test_line_that_cannot_be_drawn_is_corrupt(values):
    with pytest.raises(ValueError, match="not "):
        Unpacker(0).unpack(json.dumps(values).encode())


@pytest.mark.parametrize("line", ["{", "[]", '{"at_ms": 0, "text": "a note"}'])
def test_malformed_report_is_skipped(line):
    live = Live(CLUSTER, 0)

    live.take([ReceivedReport(0, 0, line), ReceivedReport(0, 0, json.dumps(BOARD))])

    assert list(live.items()) == [Hardware(0, 1, [], has_power=True)]


def test_all_nodes_get_a_store_whose_first_report_was_lost():
    live = Live(CLUSTER, 0)
    first = Report(0, 1, 1, 0, 0, [0, 1], 1, role=FOLLOWER, applied_index=1)
    second = replace(first, node=2)
    live.report(second)

    # When it repeats its reports, a simulator again sends each store only once.
    live.report(replace(first, store=KeyValueStore().snapshot()))
    live.report(second)

    assert live.model.nodes[2].store is live.model.nodes[1].store is not None
