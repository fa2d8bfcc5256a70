"""Finding the call that releases Bluetooth's memory. Whole chips run it: no test here can."""

import sys
from types import SimpleNamespace

import pytest

from raftnow.tools.image import bluetooth, images
from raftnow.tools.image.application import Application
from raftnow.tools.image.freeze import Interpreter, freeze
from tests.rigs.downloads.other_images import OTHERS, OTHERS_FOLDER

pytestmark = pytest.mark.needs("images")

MODULE_NAMES = b"_bluetooth_memory.py\0bluetooth.py\0ubluetooth.py\0"
ENTRY = 0x36  # the first byte of an Xtensa function


def official(chip):
    _, application = images.get(images.KINDS[chip]).application
    return application


def test_only_the_plain_esp32_has_the_call():
    found = [chip for chip in images.KINDS if bluetooth.find(Application(official(chip)))]

    assert found == ["ESP32"]


@pytest.mark.costly
def test_built_in_module_can_be_reached_only_through_the_guards():
    original = Application(official("ESP32"))
    entry_at = Interpreter(original).find_module_entry("bluetooth")

    frozen = freeze(official("ESP32"), {})

    old_name, old_module = original.read(entry_at, "<2I")
    new_name, new_module = Application(frozen).read(entry_at, "<2I")
    assert new_name != old_name
    assert new_module == old_module
    assert MODULE_NAMES in frozen


@pytest.mark.parametrize("path", ["bluetooth.py", "ubluetooth.py"])
def test_guard_passes_the_module_on_until_its_memory_is_released(path, monkeypatch):
    call = bluetooth.Call(function_at=0, modes_at=0x3FFB0000)
    words = {call.modes_at: 2}  # NimBLE's start has released only classic Bluetooth.
    monkeypatch.setitem(sys.modules, "machine", SimpleNamespace(mem32=words))
    monkeypatch.setitem(sys.modules, bluetooth.BUILT_IN, SimpleNamespace(BLE="the class"))
    names = {}

    exec(bluetooth.sources(call)[path], names)
    words[call.modes_at] = 0

    assert names["BLE"] == "the class"
    with pytest.raises(ImportError, match="write 'import bluetooth'"):
        exec(bluetooth.sources(call)[path], {})


@pytest.mark.costly
def test_image_whose_call_is_not_recognised_keeps_its_bluetooth_module():
    image = Application(official("ESP32"))
    entry_at = Interpreter(image).find_module_entry("bluetooth")
    image.write(bluetooth.find(image).function_at, bytes([ENTRY, 0xA1]))  # a larger frame

    frozen = freeze(image.pack(), {})

    assert Application(frozen).read(entry_at, "<2I") == image.read(entry_at, "<2I")
    assert b"_bluetooth_memory.py" not in frozen


@pytest.mark.slow
@pytest.mark.needs("other images")
def test_image_with_psram_has_no_such_call():
    (name,) = [name for name in OTHERS if name.startswith("tinypico")]
    _, application = images.get(images.KINDS["ESP32"], OTHERS_FOLDER / name).application

    assert bluetooth.find(Application(application)) is None
