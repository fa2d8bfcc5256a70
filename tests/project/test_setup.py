"""The package's layout, and what the make targets install."""

import os
import platform
import re
import shutil
import subprocess
import sys
import tarfile
import tomllib
import zipfile
from importlib import metadata
from types import SimpleNamespace

import pytest
from hatchling.builders.sdist import SdistBuilder
from hatchling.builders.wheel import WheelBuilder
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name

from raftnow.client.paths import ROOT
from tests.rigs.unix_port import interpreter

PROJECT = tomllib.loads((ROOT / "pyproject.toml").read_text())
DECLARED = PROJECT["project"]["optional-dependencies"] | PROJECT["dependency-groups"]
DECLARED["base"] = PROJECT["project"]["dependencies"] + DECLARED.pop("build")
# Maps each make target to the module that the target's command imports.
IMPORTS = {
    "demo": "raftnow.tools.demo.demo",
    "flash": "raftnow.tools.flasher.hardware.usb",
    "viewer": "raftnow.host_ui.viewer.app",
    "fuzz": "tests.rigs.fuzz.campaign",
    "mutants": "tests.rigs.mutants.campaign",
    "bench": "tests.rigs.bench.report",
    "ram": "tests.rigs.ram.measure",
}
# A script that takes module names as arguments. It blocks all but the first, and then imports the
# first.
IMPORT_WITHOUT = """
import importlib, sys
sys.modules.update(dict.fromkeys(sys.argv[2:]))
importlib.import_module(sys.argv[1])
"""


@pytest.fixture(autouse=True)
def _without_the_python_of_make_test(monkeypatch):
    """`make test PYTHON=...` passes that on to each `make` that a test runs."""
    monkeypatch.delenv("MAKEFLAGS", raising=False)
    monkeypatch.delenv("PYTHON", raising=False)


def run_python(*arguments: str, cwd=ROOT) -> str:
    done = subprocess.run([sys.executable, *arguments], cwd=cwd, capture_output=True, text=True)
    assert done.returncode == 0, done.stderr
    return done.stdout


def pinned_packages(name: str) -> set[str]:
    """Return the packages that requirements/`name`.txt pins with a hash."""
    text = (ROOT / "requirements" / (name + ".txt")).read_text()
    return set(re.findall(r"^([\w.-]+)==.*\n +--hash=", text, re.M))


@pytest.mark.costly
def test_users_own_test_in_the_clone_needs_only_pytest(tmp_path):
    """The tutorials run such tests, which get the settings in pyproject.toml."""
    shutil.copy(ROOT / "pyproject.toml", tmp_path)
    (tmp_path / "test_mine.py").write_text("def test_mine(): pass")
    plugins = [entry.module.partition(".")[0] for entry in metadata.entry_points(group="pytest11")]
    code = IMPORT_WITHOUT + "sys.exit(sys.modules['pytest'].main(['test_mine.py']))"

    assert "1 passed" in run_python("-c", code, "pytest", *plugins, cwd=tmp_path)


@pytest.mark.costly
def test_on_windows_one_line_recommends_wsl():
    code = "import sys, pytest, unittest.mock; sys.platform = 'win32'; import tests.conftest"

    done = subprocess.run([sys.executable, "-c", code], cwd=ROOT, capture_output=True, text=True)

    (line,) = (done.stdout + done.stderr).splitlines()
    assert "WSL" in line


def test_core_imports_nothing_from_the_other_packages():
    code = "import sys; from raftnow.raft import *; print(*sys.modules)"
    modules = run_python("-c", code).split()
    our_packages = {name.split(".")[1] for name in modules if name.startswith("raftnow.")}

    assert our_packages == {"raft"}
    assert "cryptography" not in modules


def test_clone_without_symbolic_links_can_be_imported(tmp_path):
    """Git for Windows writes each link as a plain file that contains its target."""
    shutil.copytree(ROOT / "raftnow", tmp_path / "raftnow", symlinks=True)
    for link in [path for path in (tmp_path / "raftnow").iterdir() if path.is_symlink()]:
        link.unlink()
        link.write_text("../" + link.name)
    shutil.copytree(ROOT / "raft", tmp_path / "raft")

    code = "import raftnow.raft.core as core; print(core.__file__)"
    assert run_python("-c", code, cwd=tmp_path).strip() == str(tmp_path / "raft" / "core.py")


@pytest.mark.costly
def test_wheel_from_the_sdist_has_all_shipped_files(tmp_path):
    """`python -m build` makes its wheel that way, and so does pip where it finds no wheel."""

    def build(builder, source):
        return next(builder(str(source)).build(directory=str(tmp_path), versions=["standard"]))

    def files_in_wheel(source):
        with zipfile.ZipFile(build(WheelBuilder, source)) as wheel:
            return set(wheel.namelist())

    with tarfile.open(build(SdistBuilder, ROOT)) as sdist:
        for member in sdist:
            path = tmp_path / "source" / member.name.partition("/")[2]
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_bytes(sdist.extractfile(member).read())

    shipped = files_in_wheel(tmp_path / "source")
    assert shipped == files_in_wheel(ROOT)
    assert {"raftnow/py.typed", "raftnow/tools/build.py", "raftnow/boot.py"} <= shipped


def test_every_dependency_of_the_package_has_a_lower_bound():
    lines = PROJECT["project"]["dependencies"] + DECLARED["viewer"] + DECLARED["flash"]
    unconditional = [each for each in map(Requirement, lines) if each.marker is None]

    assert [each.name for each in unconditional if ">=" not in str(each.specifier)] == []


@pytest.mark.parametrize("name", DECLARED)
def test_lock_file_pins_every_declared_dependency(name):
    declared = {canonicalize_name(Requirement(line).name) for line in DECLARED[name]}
    assert declared - pinned_packages(name) == set(), "run 'make lock'"


@pytest.mark.parametrize("name", ["base", "viewer", "flash"])
@pytest.mark.parametrize(
    ("system", "machine", "version"),
    [("linux", "x86_64", "3.99"), ("linux", "armv7l", "3.14"), ("freebsd14", "amd64", "3.15")],
)
def test_unforeseen_computer_gets_one_version_of_each_dependency(name, system, machine, version):
    computer = {"sys_platform": system, "platform_machine": machine}
    computer |= {"python_version": version, "python_full_version": f"{version}.0"}

    def selected(lines):
        parsed = map(Requirement, lines)
        wanted = [each for each in parsed if not each.marker or each.marker.evaluate(computer)]
        return [canonicalize_name(each.name) for each in wanted]

    text = (ROOT / "requirements" / f"{name}.txt").read_text()
    installed = selected(re.findall(r"^(\w.*) \\$", text, re.M))

    assert set(selected(DECLARED[name])) <= set(installed)
    assert len(installed) == len(set(installed))


@pytest.mark.needs("make", "executable files", "coreutils")
@pytest.mark.costly
def test_failed_installation_ends_with_a_line_that_names_the_computer(tmp_path):
    (tmp_path / "bin").mkdir()
    write_program(tmp_path / "bin" / "python", '[ "$1" != -m ] && exec "$PYTHON" "$@"; exit 1')
    stamp = f"{tmp_path}/base.installed"
    command = ["make", f"VENV={tmp_path}", "CREATED=", stamp]

    done = subprocess.run(
        command, cwd=ROOT, env=os.environ | {"PYTHON": sys.executable}, capture_output=True
    )

    assert done.returncode != 0
    assert f"Python {platform.python_version()} on" in done.stderr.decode()
    assert "docs/how-to/install.md" in done.stderr.decode()
    assert not os.path.exists(stamp)


@pytest.mark.parametrize("has_its_packages", [True, False])
@pytest.mark.needs("make", "executable files", "coreutils")
def test_venv_is_created_again_if_python_was_upgraded(tmp_path, has_its_packages):
    """The venv's `python` then looks for its packages in the folder of another version."""
    (tmp_path / "bin").mkdir()
    write_program(tmp_path / "bin" / "python", "true" if has_its_packages else "false")
    stamp = tmp_path / "created"
    stamp.touch()

    recipe = make("--dry-run", f"VENV={tmp_path}", f"CREATED={stamp}", str(stamp))

    assert ("-m venv --clear" in recipe) != has_its_packages


@pytest.mark.parametrize(
    ("version", "how", "is_created"),
    [
        ((3, 15), "argument", False),
        ((3, 14), "argument", True),
        ((3, 12), "argument", True),  # The recipe then says that it is too old.
        ((3, 14), "environment", False),  # That one may be meant for another program.
        ((3, 14), "default", False),
    ],
)
@pytest.mark.needs("make", "executable files", "coreutils")
def test_venv_is_created_again_if_another_python_is_named(
    tmp_path, monkeypatch, version, how, is_created
):
    def write_python(path, version):
        pretend = f"import sys; sys.version_info = {version}"
        run = f'exec "{sys.executable}" -S -c "{pretend}; $2"'
        write_program(path, f'[ "$1" = -c ] || exit 0; {run}')

    (tmp_path / "bin").mkdir()
    write_python(tmp_path / "bin" / "python", (3, 15))
    other = tmp_path / f"python{(ROOT / '.python-version').read_text().strip()}"
    write_python(other, version)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)
    if how == "environment":
        monkeypatch.setenv("PYTHON", str(other))
    arguments = [f"PYTHON={other}"] if how == "argument" else []
    stamp = tmp_path / "created"
    stamp.touch()

    recipe = make("--dry-run", f"VENV={tmp_path}", f"CREATED={stamp}", str(stamp), *arguments)

    assert ("-m venv --clear" in recipe) == is_created


@pytest.mark.costly
@pytest.mark.needs("make", "executable files", "coreutils")
def test_settings_of_pip_do_not_send_the_packages_elsewhere(tmp_path, monkeypatch):
    """The real pip "installs" a requirement that is already satisfied, which needs no index."""
    (tmp_path / "bin").mkdir()
    write_program(tmp_path / "bin" / "python", f'exec "{sys.executable}" "$@"')
    monkeypatch.setenv("PIP_USER", "yes")
    monkeypatch.setenv("PIP_TARGET", str(tmp_path / "elsewhere"))
    monkeypatch.setenv("PIP_NO_INDEX", "yes")

    make(f"VENV={tmp_path}", "--eval=try: ; $(PIP) pip", "try")


@pytest.mark.slow
@pytest.mark.needs("qt", "make", "website")
@pytest.mark.parametrize("target", IMPORTS)
def test_make_target_installs_everything_that_its_command_imports(target):
    command = ["make", "--dry-run", "--always-make", target]
    recipe = subprocess.check_output(command, cwd=ROOT, text=True)
    installed = {"raftnow"}
    for name in re.findall(r"requirements/(\w+)\.txt", recipe):
        installed |= pinned_packages(name)
    missing = [
        module
        for module, packages in metadata.packages_distributions().items()
        if installed.isdisjoint(map(canonicalize_name, packages))
    ]

    # Check that `missing` is not empty by mistake: none of these targets installs zensical.
    assert "zensical" in missing
    # The command's module must import even while all the `missing` modules are blocked.
    run_python("-c", IMPORT_WITHOUT, IMPORTS[target], *missing)


def write_program(path, commands: str) -> None:
    path.write_text(f"#!/bin/sh\n{commands}\n")
    path.chmod(0o755)


def make(*arguments: str) -> str:
    command = ["make", "--no-print-directory", *arguments]
    return subprocess.check_output(command, cwd=ROOT, text=True)


@pytest.mark.needs("make")
def test_make_lists_the_targets_for_users_and_make_more_lists_the_campaigns():
    def listed(*target):
        return {row.split()[0] for row in make(*target).splitlines()}

    assert {"demo", "flash", "viewer", "test", "more"} <= listed()
    assert "fuzz" in listed("more") - listed()


@pytest.mark.parametrize(
    ("missing", "apt_exit_code"), [([], 0), (["libxcb-cursor0"], 0), (["libxcb-cursor0"], 100)]
)
@pytest.mark.needs("make", "executable files")
def test_root_installs_only_the_missing_debian_packages_and_goes_on_if_that_fails(
    missing, apt_exit_code, tmp_path, monkeypatch
):
    """`make qt` runs with fakes of `dpkg-query`, `id` (which says root) and `apt-get`."""
    needed = (ROOT / "host_ui" / "viewer" / "debian-packages.txt").read_text().split()
    rows = {name: f"installed {name} " for name in needed}
    # In Debian 13, a package with another name provides this library.
    rows["libglib2.0-0"] = "installed libglib2.0-0t64 libglib2.0-0 (= 2.84.4)"
    # dpkg gives a removed package the state "config-files".
    rows |= {name: f"config-files {name} " for name in missing}
    write_program(tmp_path / "dpkg-query", "\n".join(f"echo '{row}'" for row in rows.values()))
    write_program(tmp_path / "id", "echo 0")
    write_program(tmp_path / "apt-get", f'echo "$@"; [ $1 = update ] || exit {apt_exit_code}')
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)

    # --old-file keeps `make` from installing the viewer's Python packages.
    words = make("--old-file=build/venv/viewer.installed", "qt").split()

    assert [word for word in words if word in needed] == missing
    assert ("install" in words) == bool(missing)


@pytest.mark.needs("executable files", "coreutils", "bash")
def test_ci_fails_at_once_if_it_cannot_try_the_other_platforms(tmp_path):
    for program in "bash", "dirname":
        (tmp_path / program).symlink_to(shutil.which(program))

    environment = {"CI": "true", "PATH": str(tmp_path)}
    done = subprocess.run([ROOT / ".ci/run"], env=environment, capture_output=True, text=True)

    assert done.returncode == 1
    assert "install micromamba" in done.stderr


@pytest.mark.needs("executable files", "coreutils", "bash")
def test_each_stage_of_ci_is_a_job_on_github():
    done = subprocess.run([ROOT / ".ci/run", "unknown"], capture_output=True, text=True)
    jobs = re.search(r"stage: \[(.*)\]", (ROOT / ".github/workflows/ci.yml").read_text())[1]

    assert done.returncode == 2
    assert set(done.stderr.partition(": ")[2].split()) == set(jobs.split(", "))


@pytest.mark.parametrize(
    ("version", "machine", "advice"),
    [
        ((3, 14), "x86_64", "run 'make setup FOR=test'"),
        ((3, 15), "x86_64", "add PYTHON=python3.14 to your make command"),
        ((3, 15), "aarch64", "only for Linux on a PC"),
    ],
)
def test_missing_micropython_has_advice_for_this_computer(monkeypatch, version, machine, advice):
    monkeypatch.setitem(sys.modules, "micropython_run", None)
    monkeypatch.setattr(interpreter, "sys", SimpleNamespace(platform="linux", version_info=version))
    monkeypatch.setattr(platform, "machine", lambda: machine)

    with pytest.raises(interpreter.InterpreterMissing, match=advice):
        interpreter.library()


@pytest.mark.needs("executable files")
def test_another_micropython_can_be_chosen(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv(interpreter.VARIABLE, "./mine")
    with pytest.raises(interpreter.InterpreterMissing, match="./mine is not a program"):
        interpreter.micropython()

    write_program(tmp_path / "mine", 'echo "$@"')
    assert subprocess.check_output(interpreter.micropython("-c", 1), cwd=ROOT) == b"-c 1\n"
