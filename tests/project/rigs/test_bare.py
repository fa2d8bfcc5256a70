"""`make bare` really hides what it says, and the tests' checks notice each loss."""

import subprocess
import sys

import pytest

from raftnow.tools.build import ROOT
from raftnow.tools.cli.view import QT_PACKAGES
from tests.rigs import bare
from tests.support.harness import needs

PRINT_MISSING = (
    "from tests.support.harness import needs; print(*filter(needs.missing, needs.SYSTEM))"
)


def missing_without(hidden, folder) -> set[str]:
    environment = bare.environment_without(hidden, folder)
    command = [sys.executable, "-c", PRINT_MISSING]
    return set(subprocess.check_output(command, cwd=ROOT, env=environment, text=True).split())


def test_each_package_of_the_viewer_can_be_hidden():
    assert {*bare.LIBRARIES, bare.FONTS} == set(QT_PACKAGES.read_text().split())


@pytest.mark.costly
@pytest.mark.needs(*needs.SYSTEM)
@pytest.mark.parametrize(
    ("computer", "missing"),
    [
        ("container", {"x11", "compiler", "browser", "git"}),
        ("server", {"font", "browser", "compiler", "make", "broker", "xvfb"}),
        ("empty", set(needs.SYSTEM)),
    ],
)
def test_computer_lacks_exactly_what_was_hidden(computer, missing, tmp_path):
    hidden, _ = bare.COMPUTERS[computer]

    assert missing_without(hidden, tmp_path) == missing


@pytest.mark.costly
@pytest.mark.needs("x11")
@pytest.mark.parametrize("package", bare.LIBRARIES)
def test_loss_of_any_one_library_is_noticed(package, tmp_path):
    assert "x11" in missing_without({package}, tmp_path)
