"""What an update by radio relies on in a node of any release: its requests, and its start files."""

import ast
import hashlib

from raftnow.client.status.firmware import FirmwareReport
from raftnow.firmware import versions
from raftnow.firmware.node import admin, update_requests
from raftnow.tools import build
from raftnow.tools.image import partitions


def test_requests_are_those_of_the_first_release():
    constants = {name: value for name, value in vars(update_requests).items() if name.isupper()}
    del constants["NO_HEAP"]

    assert admin.FIRMWARE == 13
    assert constants == {
        "SECTOR": 4096,
        "HASH_BYTES": 6,
        "APP_PIECE_BYTES": 160,
        "TRIAL_MS": 120_000,
        "SPARE_SECTOR": 559,
        "REQUEST": "<BI",
        "REQUEST_BYTES": 5,
        "READ_APP": 1,
        "HASH_RUNNING": 2,
        "HASH_IDLE": 3,
        "CONFIRM": 4,
        "ERASE": 5,
        "COPY": 6,
        "WRITE": 7,
        "START": 8,
        "DONE": b"\0",
        "REFUSED": b"\1",
        "TRYING": "it is trying new firmware",
        "OTHER_IMAGE": "it has another image",
        "REPORT": "<BBBBBBBH8s",
        "SETTLED": 0,
        "ON_TRIAL": 1,
        "ROLLED_BACK": 2,
    }


def test_spare_sector_is_the_last_of_a_slot():
    assert partitions.SECOND_SLOT.size == (update_requests.SPARE_SECTOR + 1) * 4096


def test_report_is_decoded():
    answer = b"\0\1\2\3\2\1\2\x08\x09\0" + b"0123abcd" + b"a board"

    assert FirmwareReport.read(answer) == (1, 2, 3, 2, 1, 2, 8, 9, "0123abcd", "a board")


def code_of(path):
    """Return the statements of a file, without its comments and docstrings."""
    tree = ast.parse(path.read_bytes())
    for node in ast.walk(tree):
        if isinstance(node, ast.Module | ast.FunctionDef) and ast.get_docstring(node):
            del node.body[0]
    return "".join(ast.unparse(tree).split())


def test_start_files_change_only_with_their_version():
    """If the firmware needs the change, raise START_FILES. In any case, update the digest."""
    code = "".join(map(code_of, build.start_files().values()))

    assert f"supervisor.start_files_version={versions.START_FILES}" in code
    assert (versions.START_FILES, hashlib.sha256(code.encode()).hexdigest()[:8]) == (1, "82dc069e")
