"""A collector is tested on virtual boards, with the same fixtures as a node."""

from tests.firmware.virtual.conftest import boards, link

__all__ = ["boards", "link"]
