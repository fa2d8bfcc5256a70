"""Collects the Markdown pages of the website: `python -m docs.generators.site FOLDER [URL]`.

The documents are written for the repository, so their links are relative paths in it. A source file
that they link to becomes a page of the website too.
"""

import os
import re
import shutil
import sys
from pathlib import Path

from raftnow.client.paths import ROOT

# A user may keep other Markdown files in the clone's top folder.
_TOP_LEVEL = ("ARCHITECTURE.md", "CHANGELOG.md", "CONTRIBUTING.md", "README.md", "SECURITY.md")
_TOP_LEVEL += ("tests/README.md",)
DOCUMENTS = [*(ROOT / name for name in _TOP_LEVEL), *sorted((ROOT / "docs").rglob("*.md"))]
_MOVED = {"README.md": "index.md"}
_COPIED = (".md", ".png", ".gif", ".svg")
# Matches the target of a Markdown link, unless it is a URL or an anchor on the same page.
_LINK = re.compile(r"(?<=\]\()(?!\w+://|#)[^)\s]+")
_SOURCE_PAGE = "---\nsearch:\n  exclude: true\n---\n\n# %s\n\n````%s\n%s````\n"


def collect(folder: Path, repo_url: str = "") -> None:
    """Fill `folder` with the documents, their images and the linked source files.

    Each page ends with a link to `repo_url`. The theme's own link would load GitHub's statistics.
    """
    footer = f"\n---\n\n[Source code, releases and issues]({repo_url})\n" if repo_url else ""
    shutil.rmtree(folder, ignore_errors=True)
    shutil.copytree(ROOT / "docs", folder / "docs", ignore=shutil.ignore_patterns("generators"))
    for document in DOCUMENTS:
        name = document.relative_to(ROOT).as_posix()
        text = _relink_all(document.read_text(), name, folder)
        page = folder / _MOVED.get(name, name)
        page.parent.mkdir(exist_ok=True)
        page.write_text(text + footer)


def _relink_all(text: str, document: str, folder: Path) -> str:
    """Return the `text` of `document`, with each link replaced by the website's version."""
    return _LINK.sub(lambda match: _relink(match[0], document, folder), text)


def _relink(link: str, document: str, folder: Path) -> str:
    """Return the website's version of a `link` in `document`, and create its target if needed."""
    base = Path(document).parent
    target = Path(os.path.normpath(base / link)).as_posix()
    name, mark, anchor = target.partition("#")
    if not name.endswith(_COPIED):
        # The target is a source file, so create a Markdown page that shows its code.
        language = "python" if name.endswith(".py") else "text"
        source = _SOURCE_PAGE % (f"`{name}`", language, (ROOT / name).read_text())
        name = name.replace(".", "-") + ".md"
        (folder / name).parent.mkdir(parents=True, exist_ok=True)
        (folder / name).write_text(source)
    return os.path.relpath(_MOVED.get(name, name), base) + mark + anchor


if __name__ == "__main__":
    collect(Path(sys.argv[1]), *sys.argv[2:])
