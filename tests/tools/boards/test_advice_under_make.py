"""make rejects our options, so a command that it has started advises them in ARGS."""

import re
import shlex
import subprocess

import pytest

from raftnow.tools.boards import BoardError
from raftnow.tools.boards.reporter import ConsoleReporter
from raftnow.tools.build import ROOT


@pytest.mark.needs("make")
@pytest.mark.parametrize("target", ["flash", "collector", "selftest"])
def test_make_passes_on_the_advised_option_with_the_earlier_ones(monkeypatch, target):
    monkeypatch.setenv("RAFTNOW_MAKE", "1")
    monkeypatch.setenv("ARGS", "--cluster 'my lab.toml'")
    with pytest.raises(BoardError) as refusal:
        ConsoleReporter().confirm("Go on?")
    advice = shlex.split(re.search("pass (.*) to confirm", str(refusal.value))[1])

    recipe = subprocess.check_output(["make", "--dry-run", target, *advice], cwd=ROOT, text=True)

    assert "--cluster 'my lab.toml' --yes" in recipe
