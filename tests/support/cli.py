"""Running the `raftnow` command in the test's process."""

from typer.testing import CliRunner, Result

from raftnow.host_ui.client.errors import UserError
from raftnow.tools.cli.main import app

DEGRADED = 3  # the exit code for a cluster that works, but has a problem


def run_cli(*words: object, on=None, typed: str = "") -> Result:
    """Run `raftnow WORDS`. If `on` is a demo or a virtual cluster, use its cluster file."""
    options = ["--cluster", on.cluster.path] if on else []
    return CliRunner().invoke(app, [str(word) for word in (*words, *options)], input=typed)


def output_of(*words: object, on=None, code: int = 0, typed: str = "") -> str:
    """Like `run_cli`, for a command that must exit with `code`. Return its output and error."""
    done = run_cli(*words, on=on, typed=typed)
    assert done.exit_code == code, done.output + str(done.exception)
    if isinstance(done.exception, UserError):
        return done.output + str(done.exception)
    return done.output
