"""Scenario files: commands for simulated nodes, and what they print. docs/teaching.md explains
them.

    scenario = Scenario(path)
    scenario.played() == scenario.text      # what the test asserts
    scenario.rewrite()                      # what `make regen` does

A wrong line and a broken property both raise ScenarioError, which names file and line. `rewrite`
then leaves the file as it is.
"""

import pathlib
import re

from raftnow.host_ui.client.files import read_text
from raftnow.host_ui.model.recording import ANSWER, QUESTION
from raftnow.tools.build import ROOT
from raftnow.tools.sim.checks import Violation
from raftnow.tools.sim.recorder import Recorder
from raftnow.tools.sim.scenario_parser import CommandError
from raftnow.tools.sim.scenario_runner import METHODS, ScenarioRunner, run_line

LESSONS_FOLDER = pathlib.Path(__file__).with_name("lessons")
_DIVIDER = "----"


class ScenarioError(ValueError):
    """A scenario failed; the text begins with file and line."""


def found(name):
    """The file of the scenario `name`: a lesson, or else `name` is a path."""
    scenario = LESSONS_FOLDER / (name + ".txt")
    return scenario if scenario.exists() else pathlib.Path(name)


def perform(name):
    """Play the scenario `name`; return its frames and events, a host_ui.model.timeline.History.
    Raises ScenarioError."""
    return Scenario(found(name)).heard()


class Scenario:
    """One file. `title`, `question` (of a lesson), `moral` and `source` come from its first
    comment."""

    def __init__(self, path):
        self.path = pathlib.Path(path)
        self.text = read_text(self.path)
        self.title = self.text.partition("\n")[0].removeprefix("# ")
        self.question, self.moral, self.source = map(self._said, ("Question", "Moral", "Source"))

    def _said(self, head):
        """The text after `head` in the comment, with the indented lines below it."""
        found = re.search(r"^# %s: (.+(?:\n#   .+)*)" % head, self.text, re.M)
        return re.sub(r"\n# +", " ", found[1]) if found else ""

    @property
    def answer(self):
        """`Yes` or `No`: what the simulator answered to the question."""
        found = re.search(r"^(yes|no)$", self.text, re.M)
        assert found is not None, "the scenario has no answer"
        return found[1].capitalize()

    def played(self, before=None):
        """Run the scenario; return the file's text with what its commands print now.
        `before(runner, line)` is called before each command, comment and empty line. Raises
        ScenarioError."""
        runner = ScenarioRunner()
        made, output = [], []
        expected = False
        for number, line in enumerate(self.text.splitlines(), 1):
            if expected and line:
                continue  # the old output
            expected = False
            made.append(line)
            if before is not None and line != _DIVIDER:
                before(runner, line)
            if line == _DIVIDER:
                made += output or ["ok"]
                output = []
                expected = True
            elif line and not line.startswith("#"):
                output += self._carried_out(runner, number, line)
        if output:
            raise ScenarioError(
                "%s: the last command prints something: add a line '%s'"
                % (self._location(number), _DIVIDER)
            )
        return "\n".join(made) + "\n"

    def rewrite(self):
        """Write what the commands print now to the file. If it raises ScenarioError, the file is
        unchanged."""
        self.path.write_text(self.played())

    def heard(self):
        """Play it; return all frames that were sent, with the commands among the events. Raises
        ScenarioError."""
        recorder = None

        def tell(runner, line):
            nonlocal recorder
            if recorder is None and runner.given is not None and not line.startswith("flash"):
                recorder = Recorder(runner.world)
                recorder.note(self.title)
            if recorder is not None and line:
                self._tell(recorder, runner, *line.split())

        self.played(tell)
        if recorder is None:
            raise ScenarioError("%s has no nodes: begin with 'nodes 5'" % self.path)
        return recorder.live

    def _tell(self, recorder, runner, command, *words):
        """Show a line of the scenario among the events."""
        if command == "guess":
            recorder.note(QUESTION + self.question)
        elif command == "answer":
            answer = runner.answer(words)[0].capitalize()
            recorder.note("%s%s. %s" % (ANSWER, answer, self.moral))
        elif command in ("#", "propose"):
            recorder.note(" ".join((command, *words)).removeprefix("# "))

    def _carried_out(self, runner, number, line):
        try:
            return run_line(runner, line)
        except CommandError as error:
            raise ScenarioError("%s: %s" % (self._location(number), error))
        except Violation as error:
            raise ScenarioError("%s: broken: %s" % (self._location(number), error)) from error

    def _location(self, number):
        path = self.path.resolve()
        shown = path.relative_to(ROOT) if path.is_relative_to(ROOT) else path
        return "%s:%d" % (shown, number)


def manual() -> str:
    """The names and titles of the lessons, then all commands, with a paragraph for each."""
    paths = sorted(LESSONS_FOLDER.glob("*.txt"))
    ours = ["%s: %s" % (path.stem, Scenario(path).title) for path in paths]
    commands = ["%s: %s" % (", ".join(m.forms), " ".join(m.__doc__.split())) for m in METHODS]
    return "\n".join(["Lessons", "", *ours, "", "Commands", "", *commands])
