"""`make boards`."""

import re
import signal

import pytest

from raftnow.host_ui.client.config.cluster_config import ClusterConfig
from tests.rigs.__main__ import boards


@pytest.mark.slow
@pytest.mark.needs("virtual boards")
def test_boards_say_how_to_watch_and_to_end_them(monkeypatch, capsys):
    monkeypatch.setattr(signal, "pause", lambda: None)

    boards(nodes=1)

    output = capsys.readouterr().out
    path = re.search(r"""make viewer ARGS="--cluster '?(.*?)'?"\n""", output)[1]
    assert ClusterConfig.load(path).nodes == [1]
    assert "Ctrl-C" in output
