"""The chip id, by which a cluster tells apart two boards that have had the same node id."""

from binascii import crc32


def chip_id_of(mac: bytes) -> int:
    """Return the 30-bit chip id for a 6-byte MAC address, as firmware.board.identity does."""
    return crc32(mac) & 0x3FFFFFFF
