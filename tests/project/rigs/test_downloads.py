"""The downloads of the set-up, from a package index on loopback."""

import hashlib
import os
import shutil

import pytest

from tests.rigs.downloads import libraries, official_images
from tests.support.web_server import serve_folder

pytestmark = pytest.mark.real_time


@pytest.fixture
def index(tmp_path, monkeypatch):
    """Yield the folder of an index that pip is set to use. It has the only pinned library."""
    source = tmp_path / "source" / "driver-1.0" / "driver.py"
    source.parent.mkdir(parents=True)
    source.write_text("ADDRESS = 60")
    index = tmp_path / "index"
    (index / "driver").mkdir(parents=True)
    shutil.make_archive(index / "driver-1.0", "gztar", tmp_path / "source")
    sha256 = hashlib.sha256((index / "driver-1.0.tar.gz").read_bytes()).hexdigest()
    link = f'<a href="../driver-1.0.tar.gz#sha256={sha256}">driver-1.0.tar.gz</a>'
    (index / "driver" / "index.html").write_text(link)

    monkeypatch.setattr(libraries, "PINS", {"driver.py": ("driver", sha256)})
    monkeypatch.setattr(libraries, "COPIES", tmp_path)
    monkeypatch.setattr(libraries, "FOLDER", tmp_path / "libraries")
    with serve_folder(index) as address:
        monkeypatch.setenv("PIP_CONFIG_FILE", os.devnull)
        monkeypatch.setenv("PIP_INDEX_URL", address)
        yield index


def test_driver_comes_from_the_index_that_pip_uses(index, tmp_path):
    libraries.main()

    assert (tmp_path / "weather" / "lib" / "driver.py").read_text() == "ADDRESS = 60"


@pytest.mark.costly
@pytest.mark.parametrize(
    ("file", "content", "reason"),
    [
        ("driver-1.0.tar.gz", "Please log in", "wrong checksum"),
        ("driver/index.html", "Please log in", "lacks the pinned version"),
        ("driver-1.0.tar.gz", None, "404"),
    ],
)
def test_failed_download_of_a_driver_prints_one_line(index, capsys, file, content, reason):
    (index / file).unlink()
    if content:
        (index / file).write_text(content)

    libraries.main()

    [line] = capsys.readouterr().err.splitlines()
    assert reason in line
    assert "try again" in line
    assert not libraries.are_fetched()


@pytest.mark.costly
def test_failed_download_of_the_images_prints_one_line(index, capfd, monkeypatch, tmp_path):
    monkeypatch.setattr(official_images, "OTHERS_FOLDER", tmp_path / "images")

    official_images.main()

    [line] = capfd.readouterr().err.splitlines()
    assert "make images" in line
