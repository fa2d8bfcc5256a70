"""The number by which nodes identify an app bundle."""

from hashlib import sha256

from raftnow.firmware.apps import app_files


def number_of(bundle):
    """Return the app number that identifies `bundle`."""
    return app_files.number_of(sha256(bundle).digest())
