"""A cluster file or a backup may state its version. A newer one is refused, and left as it is."""

import json
import tomllib

import pytest

from raftnow.client.config.cluster_config import ClusterConfig, ClusterError, editing
from raftnow.client.errors import UserError
from raftnow.tools.admin import backup
from tests.support.cli import output_of

NEWER_CLUSTER = "version = 4\nname = 1\n[unheard_of]\n"


@pytest.fixture
def path(tmp_path):
    return tmp_path / "garden.toml"


def test_cluster_file_keeps_its_stated_version_through_an_edit(path):
    ClusterConfig.create("garden", [1]).save(path)
    text = "version = 2\n" + path.read_text()
    path.write_text(text)

    with editing(path):
        pass

    assert path.read_text() == text


def test_cluster_file_has_version_3_only_while_it_has_a_token_base(path):
    ClusterConfig.create("garden", [1]).save(path)
    versions = [tomllib.loads(path.read_text()).get("version")]

    for base in 1 << 20, 0:
        with editing(path) as cluster:
            cluster.token_base = base
        versions.append(tomllib.loads(path.read_text())["version"])

    assert versions == [None, 3, 2]


@pytest.mark.parametrize("command", ["status", "flash", "update", "cluster destroy"])
def test_newer_cluster_file_is_refused_before_its_contents_are_judged(path, command):
    path.write_text(NEWER_CLUSTER)

    output = output_of(*command.split(), "--cluster", path, code=1)

    assert "garden.toml is a cluster file of version 4" in output
    assert path.read_text() == NEWER_CLUSTER


def test_newer_cluster_file_is_not_replaced(path):
    path.write_text(NEWER_CLUSTER)

    with pytest.raises(ClusterError, match="version 4.*update raftnow"):
        ClusterConfig.create("garden", [1]).save(path)

    assert path.read_text() == NEWER_CLUSTER


@pytest.mark.parametrize("fields", [{"values": {"a": 1}}, {"values": {"a": []}}, {}])
def test_newer_backup_is_refused_before_its_contents_are_judged(path, fields):
    path.write_text(json.dumps(fields | {"version": 3}))

    with pytest.raises(UserError, match="is a backup of version 3.*update raftnow"):
        backup.load(path)


@pytest.mark.parametrize("fields", [{}, {"version": 1}])
def test_key_named_version_in_a_backup_is_a_key_like_any_other(path, fields):
    path.write_text(json.dumps(fields | {"values": {"version": 7}}))

    assert backup.load(path).values == {"version": 7}


@pytest.mark.parametrize("version", ["0", "-1", '"1"', "true", "1.0", "[]"])
def test_version_that_is_not_a_positive_integer_is_refused(path, version):
    path.write_text(f"version = {version}\n")
    with pytest.raises(ClusterError, match="invalid 'version'"):
        ClusterConfig.load(path)

    path.write_text(f'{{"version": {version}, "values": {{}}}}')
    with pytest.raises(UserError, match="invalid 'version'"):
        backup.load(path)
