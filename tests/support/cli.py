"""Running the `raftnow` command in the test's process."""

import sys
from unittest.mock import patch

import pytest
from typer.testing import CliRunner, Result

from raftnow.client.errors import UserError
from raftnow.tools.cli.common import cluster_words
from raftnow.tools.cli.main import app, main
from tests.rigs.common.advice import misdirected_commands

DEGRADED = 3  # the exit code for a cluster that works, but has a problem


def run_cli(*words: object, on=None, typed: str = "", usb=None) -> Result:
    """Run `raftnow WORDS`. If `on` is a demo or a virtual cluster, use its cluster file.

    `usb` replaces the real boards.
    """
    options = ["--cluster", on.cluster.path] if on else []
    arguments = [str(word) for word in (*words, *options)]
    return CliRunner().invoke(app, arguments, input=typed, obj=usb)


def output_of(*words: object, on=None, code: int = 0, typed: str = "", usb=None) -> str:
    """Like `run_cli`, for a command that must exit with `code`. Return its output and error.

    Any advice must name the cluster file of `on`. That option is left out of the result.
    """
    done = run_cli(*words, on=on, typed=typed, usb=usb)
    assert done.exit_code == code, done.output + str(done.exception)
    output = done.output + (str(done.exception) if isinstance(done.exception, UserError) else "")
    if not on:
        return output
    assert not misdirected_commands(output, on.cluster.path)
    return output.replace(f" {cluster_words(on.cluster.path)}'", "'")


def run_main(*words: object) -> int:
    """Run `raftnow WORDS` as its own process would, with the log. Return the exit code."""
    with patch.object(sys, "argv", ["raftnow", *map(str, words)]), pytest.raises(SystemExit) as end:
        main()
    return end.value.code
