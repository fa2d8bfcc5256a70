"""Loading, downloading and caching of official MicroPython images."""

import io
import logging
import socket
import ssl
from urllib.error import HTTPError, URLError

import pytest
import truststore

from raftnow.tools.image import ImageError, firmware, images, partitions
from tests.rigs.virtual.image import STOCK
from tests.support.cli import output_of

pytestmark = pytest.mark.needs("images")

IMAGE = images.CACHE / "ESP32_GENERIC-20251209-v1.27.0.bin"
FOR_C3 = images.CACHE / "ESP32_GENERIC_C3-20251209-v1.27.0.bin"
ESP32 = images.KINDS["ESP32"]
C3 = images.KINDS["ESP32-C3"]


def test_an_image_can_be_a_file(tmp_path):
    bootloader_address, _ = images.get(C3, FOR_C3).bootloader
    assert bootloader_address == 0

    with pytest.raises(ImageError, match="cannot read .*none"):
        images.get(ESP32, tmp_path / "none")


@pytest.fixture
def network(monkeypatch, tmp_path):
    """A fake network, as {URL: bytes or OSError}, with an empty cache."""
    responses = {}

    def urlopen(url, timeout, context):
        assert type(context) is truststore.SSLContext
        assert context.check_hostname
        response = responses.get(url, OSError("no such host"))
        if isinstance(response, OSError):
            raise response
        return io.BytesIO(response)

    monkeypatch.setattr(images.urllib.request, "urlopen", urlopen)
    monkeypatch.setattr(images, "CACHE", tmp_path / "cache")
    return responses


def test_a_dry_run_needs_no_network(network):
    output = output_of("flash", "--all", "--dry-run")
    for kind in images.KINDS:
        assert f"{kind}: would fetch MicroPython v1.27.0 from micropython.org" in output


def test_the_official_release_is_downloaded_once(network):
    url = images.URL + IMAGE.name
    network[url] = IMAGE.read_bytes()
    assert images.get(ESP32).data == IMAGE.read_bytes()

    # The second call uses the cache, and so does not see this page.
    network[url] = b"a page of the hotel's Wi-Fi"
    assert images.get(ESP32).data == IMAGE.read_bytes()

    # A damaged cache causes another download, which now yields the hotel's page.
    (images.CACHE / IMAGE.name).write_bytes(IMAGE.read_bytes()[:-1])
    with pytest.raises(
        ImageError, match="download ESP32_GENERIC-.* release, and put it in .*cache"
    ):
        images.get(ESP32)


UNTRUSTED = URLError(ssl.SSLCertVerificationError(1, "[SSL: CERTIFICATE_VERIFY_FAILED] no issuer"))


@pytest.mark.parametrize(
    ("response", "advice"),
    [
        (UNTRUSTED, "no issuer.*another network"),
        (HTTPError("", 403, "Forbidden", {}, None), "403.*another network"),
        (b"a login page", "checksum.*another network"),
    ],
)
def test_advice_suits_the_failure_of_a_download(network, response, advice):
    network[images.URL + IMAGE.name] = response

    with pytest.raises(ImageError, match=advice):
        images.get(ESP32)


@pytest.mark.parametrize(
    ("response", "logged"),
    [
        (UNTRUSTED, "SSLCertVerificationError"),
        (HTTPError("", 403, "Forbidden", {}, None), "HTTP status 403"),
        (URLError(socket.gaierror(-2, "Name or service not known")), "gaierror, errno -2"),
    ],
)
def test_log_tells_the_failures_of_a_download_apart(network, caplog, response, logged):
    caplog.set_level(logging.INFO, "raftnow")
    network[images.URL + IMAGE.name] = response

    with pytest.raises(ImageError):
        images.get(ESP32)

    assert logged in caplog.text


def test_building_the_images_offline_ends_with_advice(network):
    with pytest.raises(SystemExit, match="go online"):
        firmware.main(["raftnow"])


def test_download_succeeds_even_if_the_cache_is_not_writable(network, monkeypatch, tmp_path):
    network[images.URL + IMAGE.name] = IMAGE.read_bytes()
    # Nobody can create a folder below a plain file, not even root.
    (tmp_path / "file").touch()
    monkeypatch.setattr(images, "CACHE", tmp_path / "file" / "cache")

    assert images.get(ESP32).data == IMAGE.read_bytes()


@pytest.mark.parametrize("kind", images.KINDS.values(), ids=images.KINDS)
def test_stock_table_matches_the_official_image(kind):
    table = images.get(kind).data[partitions.TABLE_ADDRESS - kind.offset :]
    assert table.startswith(partitions.pack(STOCK))


def test_journal_and_file_system_follow_the_enlarged_application():
    table = partitions.unpack(images.get(ESP32, IMAGE).table[1])

    # Each entry is (type, subtype, offset, size, label).
    assert partitions.with_file_system(table)[2:] == [
        (0, 0, 0x10000, 0x230000, "factory"),
        (1, 0x40, 0x240000, 0x40000, "raft"),
        (1, 0x81, 0x280000, 0x180000, "vfs"),
    ]
