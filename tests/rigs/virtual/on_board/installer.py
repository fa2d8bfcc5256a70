"""A MicroPython script that edits the files of a flash image: `micropython installer.py FAKES`.

Standard input is JSON: {"image": path, "partitions": its table, "remove": [path],
"put": {path: Base64}, "get": path or ""}. The contents of the file "get" are printed in Base64.
"""

import binascii
import json
import os
import sys

request = json.load(sys.stdin)
sys.path.append(sys.argv[1])

import _chip  # noqa: E402  These imports need the path above.
import esp32  # noqa: E402
import nor  # noqa: E402
import startup  # noqa: E402


def remove(path: str) -> None:
    try:
        os.remove(path)
    except OSError:
        pass  # The file does not exist.


def make_folders(path: str) -> None:
    """Create the missing parent folders of `path`."""
    folder = path.rpartition("/")[0]
    if folder:
        make_folders(folder)
        try:
            os.mkdir(folder)
        except OSError:
            pass  # The folder exists already.


_chip.flash = nor.NorFlash(request["image"])
_chip.partitions = request["partitions"]
startup.mount(esp32)
# Old files are deleted first, because the flash may be full.
for path in request["remove"] + list(request["put"]):
    remove(path)
for path, text in request["put"].items():
    make_folders(path)
    with open(path, "wb") as file:
        file.write(binascii.a2b_base64(text))
if request["get"]:
    with open(request["get"], "rb") as file:
        print(binascii.b2a_base64(file.read()).decode())
