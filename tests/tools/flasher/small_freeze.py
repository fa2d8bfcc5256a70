"""A fake of tools.image.freeze for short images, which are quick to write but do not boot."""

import ast
import hashlib
import re

_SIZE = 0x11000
_HEADER_SIZE = 32
_CHIP_NUMBER_AT = 12
_NAMES_SIZE = 100


def application(payload: bytes, chip_number: int) -> bytes:
    """Return an application image with one segment that starts with `payload`."""
    payload = payload.ljust(_SIZE - _HEADER_SIZE, b"\0")
    # The header has the magic byte, the number of segments, the chip, and the flag for a digest.
    header = b"\xe9\1" + bytes(10) + bytes([chip_number]) + bytes(10) + b"\1"
    load_address = bytes(4)
    data = header + load_address + len(payload).to_bytes(4, "little") + payload

    # Padding and a checksum byte, which stays 0, fill the image up to a multiple of 16 bytes.
    data += bytes(16 - len(data) % 16)
    return data + hashlib.sha256(data).digest()


def freeze(official: bytes, modules: dict[str, bytes]) -> bytes:
    """Return an application that holds the app's modules, but only a digest of raftnow's."""
    ours = [data for path, data in sorted(modules.items()) if path.startswith("raftnow/")]
    digest = hashlib.sha256(b"".join(ours)).digest()
    app = {path: data for path, data in modules.items() if path.startswith("raftnow_app/")}
    # Keep the start of the official payload, which names the MicroPython version and the machine.
    names = official[_HEADER_SIZE:][:_NAMES_SIZE]
    return application(names + digest + b"app: %r\0" % app, official[_CHIP_NUMBER_AT])


def frozen_app(data: bytes) -> dict[str, bytes]:
    """Return the modules of the app that `freeze` has put into the application `data`."""
    match = re.search(rb"app: ({[ -~]*})\0", data)
    return ast.literal_eval(match[1].decode()) if match else {}
