"""Every mutant in the catalogue applies to the current core, and survivors are reported."""

import re

import pytest

from raftnow.tools.build import ROOT
from raftnow.tools.sim.mutants import CatalogueError
from rigs import scenarios
from rigs.mutants import campaign
from rigs.mutants.campaign import catalogue

HEAD = """== %s
source: here
killers: %s
"""
COUNTED = """raft/state.py
-        if index <= self.commit_index or self.log.term_at(index) != self.term:
+        if index <= self.commit_index:
"""
NEUTRAL = """raft/state.py
         matched.sort()
+        matched.sort()
"""
ENDLESS = """raft/state.py
         matched.sort()
+        while matched:
+            matched.sort()
"""


@pytest.fixture
def given(monkeypatch, tmp_path):
    """Return a function that replaces the catalogue with the given text."""

    def give(text):
        (tmp_path / "catalogue.txt").write_text(text)
        monkeypatch.setattr(campaign, "CATALOGUES", [tmp_path / "catalogue.txt"])

    return give


def run_mutants(only=""):
    """Run the mutants, and return (result, progress lines)."""
    lines = []
    return campaign.mutants(only=only, on_progress=lines.append), lines


@pytest.mark.parametrize("mutant", catalogue(), ids=lambda mutant: mutant.name)
def test_each_patch_fits_the_present_core(mutant):
    for file, text in mutant.texts().items():
        compile(text, file, "exec")


@pytest.mark.parametrize("mutant", catalogue(), ids=lambda mutant: mutant.name)
def test_each_killer_exists(mutant):
    """A misspelled killer fails on any core, and so would appear to kill the mutant."""
    for killer in mutant.killers:
        kind, colon, name = killer.partition(":")
        if kind == "portable":
            module, _, test = name.partition(".")
            text = (ROOT / "tests" / "portable" / (module + ".py")).read_text()
            assert "\ndef %s()" % test in text, killer
        else:
            assert kind in ("seeds", "api_seeds") if colon else scenarios.named(killer), killer


def test_a_mutant_of_the_catalogue_is_killed_by_its_scenario():
    result, lines = run_mutants("an old term is committed by counting")
    assert result["ok"] and result["mutants"] == result["killed"] == 1
    assert lines[0].startswith("killed  an old term") and "leader completeness" in lines[0]


def test_mutant_survives_unless_every_killer_detects_it(given):
    killers = "figure_8_not_committed first_start"
    given(HEAD % ("counted", killers) + COUNTED + "\n" + HEAD % ("sorted", "first_start") + NEUTRAL)
    result, lines = run_mutants("counted")
    assert not result["ok"] and result["survivors"] == ["counted"]
    assert "first_start: DID NOT NOTICE" in lines[0] and result["mutants"] == 1


@pytest.mark.slow
def test_mutant_that_hangs_is_killed(given, monkeypatch):
    monkeypatch.setattr(campaign, "LIMIT_S", 5)
    given(HEAD % ("endless", "stale_tail") + ENDLESS)
    result, lines = run_mutants()
    assert result["ok"] and "hangs" in lines[0]


def test_killer_that_fails_on_the_unmodified_core_fails_the_campaign(given, monkeypatch):
    given(HEAD % ("counted", "stale_tail") + COUNTED)

    def tried(work):
        trial = campaign.Trial(work[0])
        trial.noticed = {"stale_tail": "prints something else"}
        return trial

    monkeypatch.setattr(campaign, "_tried", tried)
    result, lines = run_mutants()
    assert not result["ok"] and result["killed"] == 1
    assert lines[0] == "the real core: stale_tail: prints something else"


SOUND = HEAD % ("a", "first_start") + COUNTED
SHAPE = "txt:1: a mutant needs a name, source, killers, a file"


@pytest.mark.parametrize(
    "text, what",
    [
        (SOUND + "what is this\n", SHAPE),
        ("== a\nkillers: first_start\n" + COUNTED, SHAPE),
        (SOUND + "\n" + SOUND, "txt:8: there are two mutants 'a'"),
    ],
)
def test_malformed_catalogue_error_names_the_line(given, text, what):
    given(text)
    with pytest.raises(CatalogueError, match=re.escape(what)):
        catalogue()


@pytest.mark.parametrize("change", ["-nowhere\n+x\n", "-\n+x\n", "+x = 1\n"])
def test_old_lines_must_be_in_the_file_exactly_once(given, change):
    given(HEAD % ("a", "first_start") + "raft/log.py\n" + change)
    (mutant,) = catalogue()
    with pytest.raises(CatalogueError, match=r"txt:1: mutant 'a': its old lines are \d+ times in"):
        mutant.texts()
