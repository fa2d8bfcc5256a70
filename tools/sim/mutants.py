"""Mutants: copies of the firmware with a known bug. The demo uses a few of them for lessons.

A catalogue is a text file with entries like this one, which is a patch without line numbers:

    == an old term is committed by counting
    source: logcabin#44; §5.4.2, Figure 8
    killers: figure_8_not_committed
    raft/state.py
    -        if index <= self.commit_index or self.log.term_at(index) != self.term:
    +        if index <= self.commit_index:

`source` says where the bug was seen, and `killers` names the tests that must detect it. The context
lines and the lines marked `-` must occur exactly once in the file.
"""

import importlib.abc
import importlib.util
import re
from dataclasses import dataclass
from pathlib import Path

from raftnow.tools.build import ROOT

FOLDERS = ("raft", "firmware")
_MUTANT = re.compile(r"(.+)\nsource: (.+)\nkillers: (.+)\n((?:(?:raft/|firmware/|[-+ ]).*\n|\n)+)")
_FILE = re.compile(r"^((?:%s)/.+)\n" % "|".join(FOLDERS), re.MULTILINE)


class CatalogueError(Exception):
    """A catalogue is malformed, or a mutant no longer applies. The message names the line."""


@dataclass
class Mutant:
    """A patch that introduces a known bug.

    Attributes:
        name: A description of the bug, unique within the catalogue.
        location: Its file and line in the catalogue.
        source: Where the bug was seen.
        killers: The tests that must detect it.
        changes: (file, old lines, new lines), in order.
    """

    name: str
    location: str
    source: str
    killers: list[str]
    changes: list[tuple[str, str, str]]

    def texts(self) -> dict[str, str]:
        """Return {file: patched source}.

        Raises:
            CatalogueError: The old lines do not occur exactly once in the file.
        """
        texts = {}
        for file, old, new in self.changes:
            text = texts.get(file) or (ROOT / file).read_text("utf-8")
            if not old or text.count(old) != 1:
                what = "mutant '%s': its old lines are %d times in %s, not once: copy them again"
                what %= self.name, text.count(old), file
                raise CatalogueError("%s: %s" % (self.location, what))
            texts[file] = text.replace(old, new)
        return texts


class MutatedSources(importlib.abc.Loader, importlib.abc.MetaPathFinder):
    """A `sys.meta_path` hook that imports from `texts`, {"raft/core.py": source}, not from disk."""

    def __init__(self, texts: dict[str, str]):
        self._texts = {"raftnow/" + file: text for file, text in texts.items()}

    def find_spec(self, name, path, target=None):
        file = name.replace(".", "/") + ".py"
        return importlib.util.spec_from_loader(name, self) if file in self._texts else None

    def exec_module(self, module):
        file = module.__name__.replace(".", "/") + ".py"
        exec(compile(self._texts[file], file, "exec"), vars(module))


def read_catalogue(path: Path) -> list[Mutant]:
    """Return the mutants in the file at `path`. Raises CatalogueError."""
    head, *parts = re.split(r"^== ", path.read_text("utf-8"), flags=re.MULTILINE)
    number = 1 + head.count("\n")
    found = {}
    for part in parts:
        read = _MUTANT.fullmatch(part)
        location = "%s:%d" % (path, number)
        if read is None:
            what = "a mutant needs a name, source, killers, a file, and changed lines"
            raise CatalogueError("%s: %s" % (location, what))
        name, source, killers, patch = read.groups()
        if name in found:
            raise CatalogueError("%s: there are two mutants '%s': rename one" % (location, name))
        _, *changes = _FILE.split(patch)
        changes = [
            (file, _marked(lines, " -"), _marked(lines, " +"))
            for file, lines in zip(changes[::2], changes[1::2], strict=True)
        ]
        found[name] = Mutant(name, location, source, killers.split(), changes)
        number += part.count("\n")
    return list(found.values())


def _marked(lines, marks):
    return "".join(line[1:] for line in lines.splitlines(True) if line[0] in marks)
