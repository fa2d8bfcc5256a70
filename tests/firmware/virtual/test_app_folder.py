"""An app in a folder, with packages, .mpy files and a page, on a virtual board."""

import pytest

from raftnow.tools.flasher import installation
from raftnow.tools.flasher.hardware import provision
from raftnow.tools.flasher.hardware.serial import SerialBoard
from tests.rigs.virtual.cluster import VirtualCluster
from tests.support.app_folder import FILES, PRINTS, write
from tests.support.cli import output_of
from tests.support.harness.waiting import WAIT_S

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]

PAGE = {"www/en/index.html": "flashed", "rooms/names.py": "LAMP = open('www/en/index.html').read()"}


def test_folder_is_flashed_and_then_replaced_by_radio(tmp_path):
    with VirtualCluster("test-app-folder", nodes=1) as site:
        name = site.board(1)
        files = installation.compiled_app(write(tmp_path, FILES | PAGE, compiled="lib/drivers"))
        site.boards.wait_for(name, ", up")

        # Install the first version of the app over the serial port.
        with SerialBoard(str(site.boards.directory / name / "port")) as board:
            provision.provision(board, files, provision.config_of(board))
            board.restart()
            board.wait_for(PRINTS.replace("lamp", "flashed"), WAIT_S)

        # Listing every folder must work while an app is mounted, because `raftnow flash` may do so.
        # The type 0x4000 marks a folder.
        list_all_folders = (
            "import os\n"
            "for path in os.ilistdir('/'):\n"
            "  if path[1] & 0x4000:\n"
            "    os.listdir(path[0])\n"
        )
        write(
            tmp_path,
            {"lib/web/defaults.py": list_all_folders + "PORT = 8\n", "www/en/index.html": "pushed"},
        )
        assert "main.py" in output_of("app", "push", tmp_path, on=site)
        # The app's output now has the new port, 8, and the new page.
        site.boards.wait_for(name, "RESULT 1 8 21 6 pushed")
