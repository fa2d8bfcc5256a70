"""Where raftnow is installed, and where it keeps its own files."""

import pathlib

import platformdirs

# The folder that contains raft/, firmware/ and boot.py: a clone, or the installed package.
ROOT = pathlib.Path(__file__).resolve().parent.parent
USER_DATA = platformdirs.user_data_path("raftnow")
# DATA holds recordings, images and other downloads. In a clone, `make clean` deletes it.
DATA = ROOT / "build" if (ROOT / "Makefile").exists() else USER_DATA
