"""The rig that runs a real MQTT broker."""

import os

import pytest

from tests.rigs.virtual.image import VirtualBoardError
from tests.rigs.virtual.mqtt import Mosquitto


@pytest.mark.needs("executable files")
def test_broker_that_cannot_start_shows_its_error(tmp_path, monkeypatch):
    program = tmp_path / "mosquitto"
    program.write_text('#!/bin/sh\necho "Error: Unable to open config file $2." >&2\nexit 3\n')
    program.chmod(0o755)
    monkeypatch.setenv("PATH", str(tmp_path), prepend=os.pathsep)

    with pytest.raises(VirtualBoardError, match="with 3: Error: Unable to open .*mosquitto.conf"):
        Mosquitto(tmp_path)
