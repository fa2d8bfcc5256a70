"""An empty folder for a test, on CPython and on MicroPython."""

import os
import sys

_S_IFDIR = 0x4000  # the mode bit of a directory


class TemporaryFolder:
    """A context manager that changes the working directory to an empty folder in build/."""

    def __init__(self, name):
        # The name includes the interpreter, because CPython and MicroPython may run the same test
        # at once.
        self._name = name + "." + sys.implementation.name

    def __enter__(self):
        self._back = os.getcwd()
        for name in ("build", self._name):
            try:
                os.mkdir(name)
            except OSError:
                # The folder exists already.
                pass
            os.chdir(name)
        _delete_contents(".")
        return self

    def __exit__(self, *_):
        os.chdir(self._back)


def _delete_contents(folder):
    for name in os.listdir(folder):
        path = folder + "/" + name
        mode = os.stat(path)[0]
        if mode & _S_IFDIR:
            _delete_contents(path)
            os.rmdir(path)
        else:
            os.remove(path)
