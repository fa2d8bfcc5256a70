"""The trace checker detects bugs planted in a node, without the viewer."""

import time

import pytest

from raftnow.host_ui.model.history.timeline import load_history
from raftnow.host_ui.model.history.watch import POLL_S, Watch
from raftnow.tools.demo import bugs
from tests.support.cli import run_cli

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("simulated_time")]


@pytest.mark.parametrize("name", bugs.BUGS)
def test_bug_in_one_node_is_detected_live_and_in_the_recording(name, tmp_path):
    record = str(tmp_path / "x.raftlog")
    with bugs.BrokenDemo(name, file=tmp_path / "cluster.toml") as demo:
        with Watch(demo.cluster, record) as watching:
            # Keep recording until the checker detects the bug.
            end = time.monotonic() + 60
            while not watching.live.model.alarms and time.monotonic() < end:
                watching.poll()
                time.sleep(POLL_S)
            alarms = watching.live.model.checker.alarms
            event_texts = [event.text for event in watching.live.model.events]

    assert alarms, "\n".join(event_texts[-60:])
    assert alarms[0].property == bugs.BUGS[name].property
    assert load_history(record).model.checker.alarms == alarms

    # `raftnow check` finds the same violation in the recording.
    result = run_cli("check", record)
    assert result.exit_code == 1
    assert "✘ " + bugs.BUGS[name].property in result.stdout
