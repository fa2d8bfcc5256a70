"""All commands in README and docs/ exist, and those in the tutorials run successfully."""

import functools
import re
import shlex
import subprocess
from pathlib import Path

import pytest
import typer
from typer.exceptions import TyperException
from typer.testing import CliRunner

from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.paths import ROOT
from raftnow.tools.cli import main as cli
from raftnow.tools.demo.demo import Demo
from tests.project.docs.documents import python_files
from tests.rigs import __main__ as rigs
from tests.rigs.downloads import libraries
from tests.support.cli import DEGRADED

DOC_PAGES = sorted(str(path.relative_to(ROOT)) for path in ROOT.glob("docs/*/*.md"))
PAGES = ["README.md", "ARCHITECTURE.md", "CONTRIBUTING.md", *DOC_PAGES]
# Commands that need USB, a display or user input, so only their arguments are checked here.
NOT_RUN = (
    r"demo|app push|flash|update|logs|selftest|voter|lesson \w|cluster (rebuild|destroy)"
    r"|use-port|fault \S+[.]faults"
)
FILES = "app.py", "other.py", "hardware.py", "file", "weather", "remote"
# Commands that read a file, and take no --cluster.
CLUSTERLESS = {"replay", "check", "play", "lesson"}

parser_of = functools.cache(typer.main.get_command)


def commands_in_blocks(page):
    """Return the commands in a page's code blocks, in order, as lists of words."""
    text = "".join(re.findall(r"```sh\n(.*?) *```", (ROOT / page).read_text(), re.S))
    return [shlex.split(line.removesuffix(" &"), comments=True) for line in text.splitlines()]


def check_command(words):
    """Raise an error if the command does not exist, or does not accept these arguments.

    Only `make`, `raftnow` and `rigs` are checked. Any other program passes.
    """
    if words[0] == "make":
        # A dry run prints the commands of the target. Check the `raftnow` and `rigs` commands among
        # them.
        done = subprocess.run(
            ["make", "-n", *words[1:]], cwd=ROOT, capture_output=True, text=True, check=True
        )
        for line in re.findall(r"bin/(?:python -m tests.)?((?:raftnow|rigs) .*)", done.stdout):
            command, _, _on_failure = line.partition(" || ")
            check_command(shlex.split(command))
    elif words[0] in ("raftnow", "rigs") and words[1:] != ["--help"]:
        command = parser_of(cli.app if words[0] == "raftnow" else rigs.group)
        name, *words = words
        # Descend through the command groups, such as `cluster` in `raftnow cluster rebuild`.
        while words and hasattr(command, "commands"):
            name, *words = words
            command = command.get_command(None, name)
            if command is None:
                raise KeyError(name)
        # Parses the remaining words as arguments, without running the command.
        command.make_context(name, words)


@pytest.mark.parametrize("page", PAGES)
@pytest.mark.needs("make")
@pytest.mark.costly(fast_cases=3)
def test_commands_exist_and_take_these_arguments(page, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    # Some arguments are file names. Create those files, because the parser checks that they exist.
    for name in (*FILES, *python_files(ROOT / page)):
        (tmp_path / name).parent.mkdir(exist_ok=True)
        (tmp_path / name).touch()
    for name in libraries.EXAMPLES:
        (tmp_path / "build" / name).mkdir(parents=True)
    (tmp_path / "examples").symlink_to(ROOT / "examples")

    inline_commands = re.findall(r"`((?:make|raftnow) [^`]+)`", (ROOT / page).read_text())
    commands = [*commands_in_blocks(page), *map(shlex.split, inline_commands)]
    for words in commands:
        check_command(words)


@pytest.mark.parametrize(
    "page",
    [
        "tutorial/getting-started",
        "tutorial/writing-an-app",
        "how-to/manage-a-cluster",
        "reference/app-environment",
    ],
)
@pytest.mark.slow
def test_tutorial_commands_succeed(page, tmp_path, monkeypatch, simulated_time):
    """The commands run in order, against a demo that the test starts."""
    commands = commands_in_blocks(f"docs/{page}.md")
    monkeypatch.chdir(tmp_path)
    file = str(tmp_path / "demo.toml")

    with Demo(file=Path(file)) as demo:
        with Link.to(demo.cluster) as link:
            complete(link.wait_leader(30))
        for program, *words in commands:
            if program != "raftnow" or re.match(NOT_RUN, " ".join(words)):
                continue

            options = ["--cluster", file] if words[0] not in CLUSTERLESS else []
            # Without a terminal, this command cannot ask for confirmation.
            if words[:2] == ["cluster", "repair"]:
                options.append("--yes")
            done = CliRunner().invoke(cli.app, [*words, *options], input="y\n")
            allowed_codes = (0, DEGRADED) if words[0] == "status" else (0,)
            assert done.exit_code in allowed_codes, (words, done.output)


@pytest.mark.parametrize("line", ["raftnow gets", "raftnow get --bord 3", "make demos"])
@pytest.mark.needs("make")
def test_a_wrong_command_is_noticed(line):
    with pytest.raises((KeyError, TyperException, subprocess.CalledProcessError)):
        check_command(line.split())
