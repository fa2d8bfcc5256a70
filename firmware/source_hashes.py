"""Hashes of the sources that this firmware was built from, filled in by tools.build."""

HASHES = b""  # four bytes for each source file; stays empty in a build from manifest.py
