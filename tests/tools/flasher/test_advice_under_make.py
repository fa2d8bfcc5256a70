"""Under make, options go in ARGS, and our programs may not be on the PATH."""

import re
import shlex
import subprocess

import pytest

from raftnow.client.paths import ROOT
from raftnow.client.text.advice import program
from raftnow.tools.cli.common import progress
from raftnow.tools.flasher import BoardError
from raftnow.tools.flasher.reporter import ConsoleReporter
from tests.support.cli import output_of


@pytest.mark.needs("make")
@pytest.mark.parametrize("target", ["flash", "collector", "selftest"])
def test_make_passes_on_the_advised_option_with_the_earlier_ones(monkeypatch, target):
    monkeypatch.setenv("RAFTNOW_MAKE", "build/venv/bin")
    monkeypatch.setenv("ARGS", "--cluster 'my lab.toml'")
    with pytest.raises(BoardError) as refusal:
        ConsoleReporter().confirm("Continue?")
    advice = shlex.split(re.search("pass (.*) to confirm", str(refusal.value))[1])

    recipe = subprocess.check_output(["make", "--dry-run", target, *advice], cwd=ROOT, text=True)

    assert "--cluster 'my lab.toml' --yes" in recipe


@pytest.mark.needs("make")
@pytest.mark.parametrize("name", ["raftnow", "esptool"])
def test_advice_names_a_program_with_its_path(monkeypatch, capsys, name):
    make = "make", "--silent", "--old-file=build/venv/flash.installed", "selftest"
    folder = subprocess.check_output([*make, "RAFTNOW=echo $$RAFTNOW_MAKE; :"], cwd=ROOT, text=True)
    monkeypatch.setenv("RAFTNOW_MAKE", folder.strip())

    progress(program(name, "version"))
    progress(f"a value: '{name} version'")

    printed = capsys.readouterr().err.splitlines()
    assert printed == [f"'build/venv/bin/{name} version'", f"a value: '{name} version'"]


@pytest.mark.needs("make")
@pytest.mark.parametrize("target", ["flash", "demo"])
def test_make_expands_the_tilde_that_zsh_leaves(target):
    make = "make", "--dry-run", target, "APP=~/my app.py", "HOME=/my home"

    assert '--app "/my home/my app.py"' in subprocess.check_output(make, cwd=ROOT, text=True)


def test_viewer_without_a_cluster_names_the_targets_that_need_no_hardware(tmp_path, monkeypatch):
    monkeypatch.setenv("RAFTNOW_MAKE", "build/venv/bin")

    output = output_of("viewer", "--cluster", tmp_path / "cluster.toml", code=1)

    assert "'make demo' or 'make boards'" in output
