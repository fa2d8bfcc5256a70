"""The command reference, generated from the definitions of the `raftnow` command."""

import textwrap
from collections.abc import Iterator
from typing import Any

import typer

from docs.generators.markup import link_documents, table
from raftnow.tools.cli import main as cli

_HEADS = "parameter", "meaning"
# Many commands have these options with the same meaning, so they are described only once.
_COMMON = ("get", "--node"), ("get", "--json"), ("update", "--port"), ("update", "--yes")


def parts() -> dict[str, str]:
    """Return {name: Markdown} for the generated parts of docs/reference/commands.md."""
    root: Any = typer.main.get_command(cli.app)
    cluster_row = _option_row(root.get_command(None, "get"), "--cluster")
    common_rows = [_option_row(root.get_command(None, name), option) for name, option in _COMMON]
    cluster_label, _ = cluster_row

    blocks = []
    without_cluster = []
    for heading, names in cli.SECTIONS.items():
        blocks.append(f"## {heading}\n")
        commands = {name: root.get_command(None, name) for name in names}
        for name, command in _runnable_commands(commands):
            rows = _parameter_rows(command)
            takes_cluster_option = cluster_label in dict(rows)
            # Drop the common row for --cluster. A row with a different help text stays.
            if cluster_row in rows:
                rows.remove(cluster_row)
            if not takes_cluster_option:
                without_cluster.append(f"`{name}`")
            blocks += _describe(name, command, rows, common_rows)

    *others, last = without_cluster
    common = (
        f"Every command except {', '.join(others)} and {last} takes `--cluster`.\n"
        "Each command lists which of the other common options it takes.\n"
    )
    return {"commands": "\n".join([common, table(_HEADS, [cluster_row, *common_rows]), *blocks])}


def _option_row(command: Any, option: str) -> tuple[str, str]:
    return next(row for row in _parameter_rows(command) if row[0].startswith(f"`{option}"))


def _runnable_commands(commands: dict[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield (name, command) for `commands` and their subcommands.

    A group that cannot run without a subcommand is left out.
    """
    for name, command in commands.items():
        # A plain command can always run. A group can run alone only if it sets this attribute.
        if getattr(command, "invoke_without_command", True):
            yield prefix + name, command
        yield from _runnable_commands(getattr(command, "commands", {}), prefix + name + " ")


def _describe(
    name: str, command: Any, rows: list[tuple[str, str]], common_rows: list[tuple[str, str]]
) -> list[str]:
    """Return the Markdown blocks for `command`. The heading shows how to call it."""
    arguments = [_label(each) for each in command.params if each.param_type_name == "argument"]
    blocks = [f"### raftnow {' '.join([name, *arguments])}\n"]
    blocks += [_format_paragraph(text) for text in command.help.strip().split("\n\n")]
    if own_rows := [row for row in rows if row not in common_rows]:
        blocks.append(table(_HEADS, own_rows))
    if common := [label for label, text in rows if (label, text) in common_rows]:
        blocks.append(f"Common options: {', '.join(common)}.\n")
    return blocks


def _parameter_rows(command: Any) -> list[tuple[str, str]]:
    """Return (label, help text) for each visible parameter of `command`."""
    return [
        (f"`{_label(each)}`", _help_with_default(each))
        for each in command.params
        if not each.hidden
    ]


def _format_paragraph(text: str) -> str:
    """Convert a paragraph of help to Markdown. Text aligned with spaces becomes a code block."""
    # Remove Click's marker for a paragraph that must not be rewrapped.
    text = text.replace("\b\n", "")
    if "  " in text:
        return f"```text\n{textwrap.dedent(text)}\n```\n"
    return link_documents(text) + "\n"


def _label(parameter: Any) -> str:
    """Return a parameter as a usage line shows it, like "[KEY]" or "--port PORT"."""
    if parameter.param_type_name == "argument":
        is_repeatable = parameter.nargs == -1
        label = parameter.name.upper() + ("..." if is_repeatable else "")
        return label if parameter.required else f"[{label}]"
    label = " / ".join([parameter.opts[0], *parameter.secondary_opts])
    return label if parameter.is_flag else f"{label} {parameter.metavar}"


def _help_with_default(parameter: Any) -> str:
    """Return the help text of `parameter`, followed by its default if that is to be shown."""
    text = parameter.help or ""
    # `show_default` is either a description of the default, or a flag.
    if isinstance(parameter.show_default, str):
        return f"{text} Default: {parameter.show_default}."
    if parameter.show_default and parameter.default:
        return f"{text} Default: `{parameter.default}`."
    return text
