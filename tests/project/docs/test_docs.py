"""Consistency of the docs with the code: generated tables, rules, links and commands."""

import ast
import html
import pkgutil
import re
import subprocess
import tomllib
import urllib.parse
from pathlib import Path

import pytest

import raftnow.raft
from docs.generators import architecture, limits, tables
from docs.generators.site import DOCUMENTS
from raftnow.client.config import cluster_schema
from raftnow.client.config.cluster_config import BoardEntry, ClusterConfig
from raftnow.client.config.cluster_schema import GATEWAY
from raftnow.client.paths import ROOT
from raftnow.collector import protocol
from raftnow.raft.wire import framing

ARCHITECTURE = architecture.DOCUMENT.read_text()
PROTOCOL = (ROOT / "docs" / "design" / "protocol.md").read_text()
RULES = re.findall(r"^\| .* \| .* \| `([\w.]+)` \| `(test_\w+)` \|", PROTOCOL, re.M)
TESTS = "\n".join(p.read_text() for p in (ROOT / "tests").rglob("test_*.py"))


@pytest.mark.parametrize("path", tables.DOCUMENTS, ids=lambda path: path.stem)
def test_the_generated_parts_are_up_to_date(path):
    text = path.read_text()
    assert tables.regenerate(path, text) == text, "run 'make regen' and read the diff"

    # Prove that the check above can fail: `regenerate` must rewrite each part that is out of date.
    generate_parts = tables.DOCUMENTS[path]
    for part in generate_parts().values():
        outdated = text.replace(part, "something else\n", 1)
        assert outdated != text
        assert tables.regenerate(path, outdated) == text


def test_document_without_a_generated_section_is_rejected():
    with pytest.raises(ValueError, match="lesson-answers.md has no part 'lessons'"):
        tables.regenerate(tables.ANSWERS, "")


def test_rules_table_is_parsed():
    assert len(RULES) >= 15


@pytest.mark.parametrize("function,test", RULES)
def test_every_rule_names_a_function_and_a_test_that_exist(function, test):
    assert callable(pkgutil.resolve_name("raftnow." + function))
    assert f"\ndef {test}(" in TESTS, test


def test_the_table_of_limits_names_tests_that_exist():
    named = {limit.test for limit in limits.LIMITS if limit.test}
    existing = set(re.findall(r"^def (test_\w+)", TESTS, re.M))

    assert named - existing == set()


def test_every_documented_make_target_exists():
    makefiles = [
        ROOT / name for name in ("Makefile", "requirements/setup.mk", "tests/campaigns.mk")
    ]
    targets = set(re.findall(r"^([a-z-]+):", "".join(map(Path.read_text, makefiles)), re.M))
    for document in DOCUMENTS:
        documented = set(re.findall(r"`make ([a-z-]+)", document.read_text()))
        assert documented <= targets, (document.name, documented - targets)


def test_new_cluster_file_accepts_every_documented_setting(tmp_path):
    """A reader either edits an existing line, or adds one below [settings]."""
    file = tmp_path / "cluster.toml"
    # Collect every `name = value` that the documents quote.
    documented = set()
    for document in (ROOT / "docs").rglob("*.md"):
        documented |= set(re.findall(r"`([a-z_]+) = ([^`]+)`", document.read_text()))
    assert {"led", "txpower", "button", "fast_flash"} <= {name for name, _ in documented}

    # Put each setting into a new cluster file, and check that it takes effect.
    for name, value in documented:
        if name in GATEWAY.settings:
            continue
        ClusterConfig.create("garden", [1], boards=[BoardEntry("ab", "node", 1)]).save(file)
        line = f"{name} = {value}"
        text, edited_lines = re.subn(rf"(?m)^{name} = .*$", line, file.read_text())
        if edited_lines == 0:
            text = text.replace("[settings]", "[settings]\n" + line)
        file.write_text(text)
        cluster = ClusterConfig.load(file)
        effective_settings = vars(cluster) | cluster.node_config(1)
        assert effective_settings[name] == tomllib.loads(line)[name]


def test_architecture_lists_all_layers_in_their_order():
    """The first column of its code map must match the contract of the import linter."""
    documented = re.findall(r"^\| `(.*?)` \|", ARCHITECTURE.split("## Code map")[1], re.M)
    linter = tomllib.loads((ROOT / "tests/project/layers.toml").read_text())["tool"]["importlinter"]

    layers = linter["contracts"][0]["layers"]
    expected = [layer.removeprefix("raftnow.") for layer in layers]
    assert [module_at(path).removeprefix("raftnow.") for path in documented] == expected


def module_at(path):
    """Return a name like "raft.core" for a path like "raft/core.py"."""
    return path.removesuffix(".py").removesuffix("/").replace("/", ".")


def test_architecture_rejects_a_shipped_file_that_belongs_to_no_part():
    with pytest.raises(ValueError, match="belongs to no part"):
        architecture.assign([ROOT / "firmware" / "new_feature" / "service.py"])


def test_architecture_calls_no_part_optional_that_every_node_imports():
    """Follows the imports at the top level of each module, from the modules that start a node."""
    start = ("assemble.py", "board/start.py", "board/hardware.py", "board/loop.py")
    files = [ROOT / "firmware" / name for name in start]
    for file in files:
        for node in ast.parse(file.read_text()).body:
            if isinstance(node, ast.ImportFrom) and node.module.startswith("raftnow."):
                module = ROOT.joinpath(*node.module.split(".")[1:])
                paths = [module.with_suffix(".py"), module / "__init__.py"]
                paths += [module / f"{alias.name}.py" for alias in node.names]
                files += [path for path in paths if path.exists() and path not in files]

    parts = architecture.assign(files)

    assert ROOT / "firmware" / "node" / "uplink.py" in parts
    assert [file for file, part in parts.items() if part.need == architecture.OPTIONAL] == []


def test_architecture_names_paths_that_exist():
    paths = [name for name in re.findall(r"`([^`]+)`", ARCHITECTURE) if "/" in name]

    assert paths
    assert [path for path in paths if not (ROOT / path).exists()] == []
    for text, target in re.findall(r"\[`([^`]+)`\]\((.*?)\)", ARCHITECTURE):
        assert text == target


def test_architecture_names_functions_that_exist():
    """In the heart and the invariants, a name must be in the first file that its line links to."""
    checked = []
    paths = []
    for line in ARCHITECTURE.split("## The heart")[1].split("## Three unusual")[0].splitlines():
        paths = re.findall(r"\[`(.+?)`\]", line) or paths  # A sentence may go on about a file.
        for name in re.findall(r"`([\w.]+)`", line):
            source = (ROOT / paths[0]).read_text()
            checked.append(name)
            assert is_defined(name, ast.parse(source)), (paths[0], name)
    assert "RaftState.commit_if_majority" in checked


def is_defined(name, scope):
    """Return whether a syntax tree defines `name`, such as "Codec.encode" or "FRAME_MAX"."""
    first, _, rest = name.partition(".")
    for node in scope.body:
        match node:
            case ast.ClassDef(name=found) | ast.FunctionDef(name=found) if found == first:
                return not rest or is_defined(rest, node)
            case ast.Assign(targets=[ast.Name(id=found)]) if found == name:
                return True
    return False


def test_the_changelog_begins_with_this_version_and_its_protocols():
    newest = (ROOT / "CHANGELOG.md").read_text().split("\n## ")[1]

    assert newest.startswith(raftnow.__version__)
    versions = f"Radio protocol {framing.VERSION}, collector protocol {protocol.VERSION}."
    assert versions in newest


def test_links_in_documents_work():
    def anchors(path):
        """Return the anchor of each heading, such as "why-raft" for "## Why Raft?"."""
        headings = re.findall(r"^#+ (.*)$", path.read_text(), re.M)
        return {re.sub(r"[^\w -]", "", heading).lower().replace(" ", "-") for heading in headings}

    # Matches `](file#anchor)`, but not a URL. Either the file or the anchor may be empty.
    local_link = re.compile(r"\]\((?!\w+://)([^)#]*)#?([^)]*)\)")
    links = []
    for document in DOCUMENTS:
        for name, anchor in local_link.findall(document.read_text()):
            target = document.parent / name if name else document
            links.append((document.name, target, anchor))
    assert links
    for source, path, anchor in links:
        assert path.exists(), (source, path)
        if anchor:
            assert anchor in anchors(path), (source, path, anchor)


def test_the_index_of_the_core_names_functions_that_exist():
    _, _, index = raftnow.raft.__doc__.partition("Figure 2 of the paper:")
    names = re.findall(r"(?:  |, )([a-z_]+(?:\.\w+)+)(?=,|$)", index, re.M)

    assert len(names) > 30
    assert all(callable(pkgutil.resolve_name("raftnow.raft." + name)) for name in names)


def test_the_path_of_a_write_names_functions_that_exist():
    section = PROTOCOL.split("## The path of a write")[1].split("\n## ")[0]

    steps = re.findall(r"`([\w.]+)`", section)
    assert steps
    assert all(callable(pkgutil.resolve_name("raftnow." + step)) for step in steps)


@pytest.mark.needs("git")
@pytest.mark.parametrize("name", ["cluster.toml", "lab.toml", "attic.toml", "lab.toml~"])
def test_git_ignores_the_cluster_files_of_the_guides(name):
    assert subprocess.run(["git", "check-ignore", "-q", name], cwd=ROOT).returncode == 0


@pytest.mark.needs("git")
@pytest.mark.costly
def test_no_file_names_a_machine_or_a_package_host():
    tracked = subprocess.run(
        ["git", "ls-files", "-z"], cwd=ROOT, capture_output=True, text=True, check=True
    ).stdout.split("\0")
    forbidden = re.compile(r"(?<!\w)/(work|root|home|tmp)/\w|pypi\.org|deb\.debian|npmjs", re.I)
    for name in filter(None, tracked):
        path = ROOT / name
        is_binary = path.suffix in (".png", ".gif", ".bin")
        is_this_test = name == "tests/project/docs/test_docs.py"
        if is_binary or is_this_test or not path.is_file():
            continue
        match = forbidden.search(path.read_text())
        assert match is None, (name, match)


@pytest.mark.slow
@pytest.mark.needs("make", "website")
def test_site_builds_with_working_links_and_no_external_resources():
    # --old-file keeps `make` from installing anything.
    command = ["make", "--old-file=build/venv/docs.installed", "docs"]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True)
    assert done.returncode == 0, done.stdout + done.stderr

    pages = list((ROOT / "build" / "site").rglob("*.html"))
    assert len(pages) > 20, "the whole site was built"

    for page in pages:
        external_resource = r"<(?:script|link|img|iframe)[^>]*(?:src|href)=.https?:[^>]*>"
        assert re.findall(external_resource, page.read_text()) == []
    for style in (ROOT / "build" / "site").rglob("*.css"):
        assert not re.search(r"url\(.?(https?:)?//", style.read_text())
    assert broken_links([page for page in pages if page.name != "404.html"]) == set()


def test_api_reference_has_every_public_name_of_an_app():
    page = (ROOT / "docs" / "reference" / "app-api.md").read_text()
    headings = re.findall(r"## (?:Cluster\.)?(\w+)\n", page)
    list_items = re.findall(r"- `(\w+)` \(", page)
    described = headings + list_items
    members = [name for name in dir(raftnow.Cluster) if not name.startswith("_")]

    assert set([*raftnow.__all__, *members]) - set(described) == set()


def broken_links(pages):
    """Return (page, link) for each link or image of the website whose file or anchor is missing."""
    texts = {page.resolve(): page.read_text() for page in pages}
    broken = set()
    for page, text in texts.items():
        # The pattern skips links with a colon, which lead to other sites.
        for link in set(re.findall(r'<(?:a|img) [^>]*?(?:href|src)="([^":]*)"', text)):
            name, _, anchor = urllib.parse.unquote(html.unescape(link)).partition("#")
            target = (page.parent / name).resolve() if name else page
            if target.is_dir():
                target /= "index.html"
            if not target.exists() or (anchor and f'id="{anchor}"' not in texts[target]):
                broken.add((str(page), link))
    return broken


def test_navigation_lists_every_page():
    navigation = (ROOT / "zensical.toml").read_text()
    pages = [path.relative_to(ROOT).as_posix() for path in (ROOT / "docs").glob("*/*.md")]

    assert [page for page in pages if f'"{page}"' not in navigation] == []


def test_every_setting_has_a_description_for_the_reference():
    for table in cluster_schema._TABLES:
        assert [name for name, (_, meaning) in table.settings.items() if not meaning] == []


def test_reference_says_what_happens_while_nodes_disagree_about_each_setting():
    page = (ROOT / "docs" / "reference" / "cluster-toml.md").read_text()
    section = page.partition("## While nodes disagree")[2]

    for table in cluster_schema.TOP, cluster_schema.SETTINGS, cluster_schema.BOARD:
        for name, (kind, _) in table.settings.items():
            is_table = kind is dict
            assert is_table or f"`{name}`" in section, name
