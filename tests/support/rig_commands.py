"""Runs the commands of the rigs."""

import json

from typer.testing import CliRunner

from tests.rigs import __main__ as rigs


def run_rig(*words, code=0):
    """Run a command, require exit status `code`, and return its last line parsed as JSON."""
    result = CliRunner().invoke(rigs.group, words)
    assert result.exit_code == code, result.output
    return json.loads(result.stdout.splitlines()[-1])
