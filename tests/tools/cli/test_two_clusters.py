"""With two clusters, advice acts on the right one, and `restore` loses neither store."""

import ast
import json
import re
import shlex
import sys
from pathlib import Path

import pytest

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.connection.link import Link
from raftnow.client.paths import ROOT
from raftnow.client.text.advice import command_line
from raftnow.tools.build import HOST_FOLDERS
from raftnow.tools.cli import common
from raftnow.tools.flasher.reporter import ConsoleReporter
from raftnow.tools.image import firmware
from tests.rigs.common.advice import ADVICE
from tests.support.cli import DEGRADED, output_of
from tests.support.demo_cluster import DemoCluster

LAB = "--cluster", "lab.toml"
# Text for a board's console, and the comments in a cluster file. Neither knows the file's name.
NOT_PRINTED_BY_A_COMMAND = (
    "tools/image/firmware.py",
    "client/config/cluster_file.py",
    "tools/admin/monitor/messages/wording.py",  # What leaves the house names no file.
)


@pytest.fixture
def lab(tmp_path, monkeypatch):
    """A running cluster in lab.toml. cluster.toml is another one, which does not answer."""
    with DemoCluster(nodes=3) as demo:
        demo.cluster.save(tmp_path / "lab.toml")
        ClusterConfig.create("house", [1]).save(tmp_path / "cluster.toml")
        (tmp_path / "house.json").write_text(json.dumps({"cluster": "house", "values": {"a": 1}}))
        monkeypatch.chdir(tmp_path)
        yield demo


def advised(output: str, start: str) -> list[str]:
    return shlex.split(re.search(f"'raftnow ({start}.*?)'", output)[1])


def misplaced_advice(node: ast.AST, is_at_import: bool = True) -> list[int]:
    """Return the lines with a command that is composed by hand, or before the cluster is known."""
    match node:
        case ast.Expr(ast.Constant()) | ast.keyword("help"):
            return []  # A docstring or a help text is about no particular cluster.
        case ast.Constant(str(text)) if re.search(ADVICE, text) and "--help" not in text:
            return [node.lineno]
        case ast.Call(ast.Name("command_line")) if is_at_import:
            return [node.lineno]
    is_at_import &= not isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef)
    children = ast.iter_child_nodes(node)
    return [line for child in children for line in misplaced_advice(child, is_at_import)]


@pytest.mark.slow
def test_every_message_gets_its_commands_from_one_place():
    paths = {path for folder in HOST_FOLDERS for path in (ROOT / folder).rglob("*.py")}
    paths -= {ROOT / name for name in NOT_PRINTED_BY_A_COMMAND}

    found = {path: misplaced_advice(ast.parse(path.read_bytes())) for path in paths}

    assert not {path: lines for path, lines in found.items() if lines}


@pytest.mark.parametrize("options", [(), ("--json",)])
@pytest.mark.costly
def test_advice_of_status_works_as_printed(lab, options):
    lab.kill(3)

    output_of(
        *advised(output_of("status", *options, *LAB, code=DEGRADED), "cluster remove"), "--yes"
    )

    assert "node 3" not in output_of("status", *LAB)


def test_value_that_looks_like_advice_is_passed_on_unchanged(lab, monkeypatch):
    monkeypatch.setenv("RAFTNOW_MAKE", "build/venv/bin")
    output_of("set", "note", "run 'raftnow status'", *LAB)

    assert "run 'raftnow status'" in output_of("get", "note", *LAB)


@pytest.mark.parametrize("choose", [common.find_cluster, common.own_cluster_file])
@pytest.mark.parametrize("has_demo", [False, True])
def test_advice_names_the_default_file_only_beside_a_demo(lab, monkeypatch, choose, has_demo):
    monkeypatch.setattr(common, "is_running", lambda _: has_demo)
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)

    file = choose("")

    option = " " + common.cluster_words(file) if has_demo else ""
    assert command_line("status") == f"'raftnow status{option}'"


def test_advice_on_usb_names_a_file_that_hides_another(lab, tmp_path, monkeypatch):
    """Once a command has destroyed this cluster, the nearest file is that of the house."""
    (tmp_path / "lab").mkdir()
    file = Path("lab.toml").rename(tmp_path / "lab/cluster.toml")
    monkeypatch.chdir("lab")

    common.own_cluster_file("")

    assert common.cluster_words(file) in command_line("flash")


def test_dry_run_chooses_the_cluster_too(lab, monkeypatch):
    monkeypatch.setattr(firmware, "describe_dry_run", lambda: [command_line("status")])

    assert "'raftnow status --cluster lab.toml'" in output_of("flash", "--dry-run", *LAB)


def test_advice_for_a_script_names_the_file_of_each_link(lab):
    for file in "lab.toml", "cluster.toml":
        with Link.to(ClusterConfig.load(file)) as link:
            assert f"'raftnow status --cluster {file}'" in link.diagnostics.how_to_learn_more()


def test_restore_names_both_clusters_and_saves_nothing_before_the_yes(lab):
    output = output_of("restore", "house.json", *LAB, code=1)

    assert f"for cluster {lab.cluster.name} (lab.toml)" in output
    assert "from another cluster, house" in output
    assert not Path("saved").exists()


def test_restore_names_both_clusters_even_if_it_changes_nothing(lab):
    Path("house.json").write_text(json.dumps({"cluster": "house", "values": lab.world.stores()[1]}))

    output = output_of("restore", "house.json", *LAB)

    assert "nothing to restore" in output
    assert f"for cluster {lab.cluster.name} (lab.toml)" in output
    assert "from another cluster, house" in output


def test_restore_can_be_undone_with_what_was_written_during_the_question(lab, monkeypatch):
    before = json.loads(output_of("get", "--json", *LAB))
    with monkeypatch.context() as patch:
        patch.setattr(ConsoleReporter, "confirm", lambda *_: output_of("set", "1", "7", *LAB))
        output = output_of("restore", "house.json", *LAB)
    assert json.loads(output_of("get", "--json", *LAB)) == {"a": 1}

    undone = output_of(*advised(output, "restore"), "--yes")

    assert "another cluster" not in undone
    assert json.loads(output_of("get", "--json", *LAB)) == before | {"1": 7}


def test_restore_changes_nothing_if_it_cannot_save(lab):
    before = output_of("get", *LAB)
    Path("saved").write_text("not a folder")

    assert "nothing was changed" in output_of("restore", "house.json", "--yes", *LAB, code=1)
    assert output_of("get", *LAB) == before
