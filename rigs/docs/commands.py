"""The command reference, generated from the definitions of the `raftnow` command."""

import textwrap
from collections.abc import Iterator
from typing import Any

import typer

from raftnow.tools.cli import main as cli
from rigs.docs.markup import linked, table

_HEADS = "parameter", "meaning"


def parts() -> dict[str, str]:
    """Return {name: Markdown} for the generated parts of docs/reference/commands.md."""
    root: Any = typer.main.get_command(cli.app)
    # Most commands have the option --cluster, so it is described only once.
    rows_of_get = _rows(root.get_command(None, "get"))
    cluster_row = next((label, text) for label, text in rows_of_get if "--cluster" in label)
    cluster_label, _ = cluster_row

    blocks = []
    without_cluster = []
    for heading, names in cli.SECTIONS.items():
        blocks.append(f"## {heading}\n")
        for name, command in _runnable({name: root.get_command(None, name) for name in names}):
            rows = _rows(command)
            if cluster_row in rows:
                rows.remove(cluster_row)
            elif cluster_label not in dict(rows):
                without_cluster.append(f"`{name}`")
            blocks += _describe(name, command, rows)

    *others, last = without_cluster
    common = f"Every command except {', '.join(others)} and {last} takes this option:\n"
    return {"commands": "\n".join([common, table(_HEADS, [cluster_row]), *blocks])}


def _runnable(commands: dict[str, Any], prefix: str = "") -> Iterator[tuple[str, Any]]:
    """Yield (name, command) for `commands` and their subcommands, but not for mere groups."""
    for name, command in commands.items():
        if getattr(command, "invoke_without_command", True):
            yield prefix + name, command
        yield from _runnable(getattr(command, "commands", {}), prefix + name + " ")


def _describe(name: str, command: Any, rows: list[tuple[str, str]]) -> list[str]:
    """Return the Markdown blocks for `command`. The heading shows how to call it."""
    arguments = [_label(each) for each in command.params if each.param_type_name == "argument"]
    blocks = [f"### raftnow {' '.join([name, *arguments])}\n"]
    blocks += [_paragraph(text) for text in command.help.strip().split("\n\n")]
    return [*blocks, table(_HEADS, rows)] if rows else blocks


def _rows(command: Any) -> list[tuple[str, str]]:
    return [(f"`{_label(each)}`", _meaning(each)) for each in command.params if not each.hidden]


def _paragraph(text: str) -> str:
    """Convert a paragraph of help text. One that is aligned with spaces stays as it is."""
    text = text.replace("\b\n", "")
    if "  " in text:
        return f"```text\n{textwrap.dedent(text)}\n```\n"
    return linked(text) + "\n"


def _label(parameter: Any) -> str:
    if parameter.param_type_name == "argument":
        label = parameter.name.upper() + ("..." if parameter.nargs == -1 else "")
        return label if parameter.required else f"[{label}]"
    label = " / ".join([parameter.opts[0], *parameter.secondary_opts])
    return label if parameter.is_flag else f"{label} {parameter.name.upper()}"


def _meaning(parameter: Any) -> str:
    text = parameter.help or ""
    if isinstance(parameter.show_default, str):
        return f"{text} Default: {parameter.show_default}."
    if parameter.show_default and parameter.default:
        return f"{text} Default: `{parameter.default}`."
    return text
