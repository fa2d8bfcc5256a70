"""Checking and bundling of a user's app."""

import hashlib
import re
from pathlib import Path
from typing import NamedTuple

from raftnow.client.errors import UserError
from raftnow.client.status.app_status import split_app
from raftnow.firmware.apps.app_files import APP_CHUNKS_MAX, NO_BLUETOOTH, number_of
from raftnow.firmware.frame_types import APP_CHUNK_MAX
from raftnow.tools.app import files, modules, mpy, source

SIZE_MAX = APP_CHUNKS_MAX * APP_CHUNK_MAX  # the size limit of a bundle, in bytes
_DIGEST_DIGITS = 12
# In .mpy data, a zero ends each text. The length that precedes such a name is no letter or digit.
_BLUETOOTH = re.compile(rb"\b(u?bluetooth|aioble(\.\w+)?)\0")


class PackedApp(NamedTuple):
    """An app that is ready to be pushed.

    Attributes:
        name: The name of its main file.
        bundle: All its modules and files, concatenated after a header line.
        number: Its identifier on the nodes, derived from the bundle's hash.
    """

    name: str
    bundle: bytes
    number: int


def load(path: Path, is_source: bool = False) -> PackedApp:
    """Check and bundle an app.

    Args:
        path: A Python file, or a folder whose entry point defines `main`. The folder may
            have packages, and libraries in `lib`.
        is_source: Bundle source code, for simulated nodes. The app must still compile for boards.

    Raises:
        UserError: The nodes could not run the app. The message includes the file and line.
    """
    if not is_source:
        app_modules = modules.find(path)
        return _compile(app_modules, _files_to_send(path, app_modules))

    app = pack(sources(path))
    if len(app.bundle) > SIZE_MAX:
        raise UserError(
            f"{app.name}: it has {len(app.bundle) / 1024:.1f} KB as source code, and simulated"
            f" nodes accept {SIZE_MAX // 1024} KB by radio: start it with 'raftnow demo --app'"
        )
    return app


def sources(path: Path) -> dict[str, bytes]:
    """Run the same checks as `load`, and return the app's sources and files, ready for `pack`."""
    app_modules = modules.find(path)
    sent = _files_to_send(path, app_modules)
    # The result is not needed, but compiling rejects an app that boards could not run.
    _compile(app_modules, sent)
    return {module.name: _source_of(module) for module in app_modules} | sent


def _source_of(module: modules.AppModule) -> bytes:
    """Return what a simulated node runs when it imports `module`, unless that has a fake."""
    if not module.is_compiled:
        return source.read(module.file)
    why = (
        f"{module.name}.mpy: simulated nodes cannot run .mpy files: get its source with 'raftnow"
        " app add', put its .py file next to it, or supply a fake: see"
        " docs/how-to/simulate-hardware.md"
    )
    # An app could mistake an ImportError for a module that boards lack too.
    return f"raise NotImplementedError({why!r})".encode()


def _files_to_send(path: Path, app_modules: list[modules.AppModule]) -> dict[str, bytes]:
    return {"/" + name: data for name, data in files.find(path, app_modules).sent.items()}


def _compile(app_modules: list[modules.AppModule], app_files: dict[str, bytes]) -> PackedApp:
    """Bundle the compiled modules and `app_files`. Raises UserError if the bundle is too large."""
    compiled = {module.name: module.compiled() for module in app_modules}
    app = pack(compiled | app_files)
    if len(app.bundle) <= SIZE_MAX:
        return app

    advice = "shorten its strings and tables, or remove some code"
    if len(app_modules) > 1:
        sizes = {str(module.file): len(compiled[module.name]) for module in app_modules}
        advice += f". Its largest modules are {_three_largest(sizes)}"
    if app_files:
        sizes = {name.removeprefix("/"): len(data) for name, data in app_files.items()}
        advice += f". Its files count too, and the largest are {_three_largest(sizes)}"
    raise UserError(
        f"{app.name}: it has {len(app.bundle) / 1024:.1f} KB when compiled, and boards accept"
        f" {SIZE_MAX // 1024} KB: {advice}"
    )


def _three_largest(sizes: dict[str, int]) -> str:
    """List the largest of `sizes`, which is {name: bytes}, for a message."""
    names = sorted(sizes, key=lambda name: sizes[name], reverse=True)[:3]
    return ", ".join(f"{name} ({sizes[name] / 1024:.1f} KB)" for name in names)


def pack(contents: dict[str, bytes]) -> PackedApp:
    """Bundle an app.

    `contents` maps the path of each module to its code, and the absolute path of each other file to
    its data.
    """
    name = next(iter(contents)) + ".py"  # The first module has `main`.
    code_by_path, packed_files = split_app(contents)
    digest_by_path = digests(code_by_path)
    # The bundle's first line lists the modules. Their code follows, and then the other files.
    head = " ".join(
        f"{path} {len(code)}:{digest_by_path[path]}" for path, code in code_by_path.items()
    )
    mark = b"" if needs_bluetooth(code_by_path) else NO_BLUETOOTH
    bundle = mark + head.encode() + b"\n" + b"".join(code_by_path.values()) + packed_files
    return PackedApp(name, bundle, number_of(hashlib.sha256(bundle).digest()))


def needs_bluetooth(contents: dict[str, bytes]) -> bool:
    """Return whether an app may import Bluetooth. `contents` is {module path: .mpy data}.

    It may if one of its names or strings ends like such an import. That also finds
    `__import__("bluetooth")`, and an `aioble` that lies on the board instead of in the app.
    """
    return any(map(_BLUETOOTH.search, contents.values()))


def digests(contents: dict[str, bytes]) -> dict[str, str]:
    """Return {module path: the digest under which it is frozen}, for {module path: .mpy data}.

    The modules of a package share one digest, because MicroPython looks for them in one folder.
    """
    hashes = {_top_level_name(name): hashlib.sha256() for name in contents}
    for name, data in sorted(contents.items()):
        hashes[_top_level_name(name)].update(b"%s %d\n%s" % (name.encode(), len(data), data))
    return {name: hashes[_top_level_name(name)].hexdigest()[:_DIGEST_DIGITS] for name in contents}


def freezable(contents: dict[str, bytes]) -> dict[str, str]:
    """Return `digests(contents)` without the modules that cannot be frozen.

    If one module of a package cannot be frozen, the whole package is left out.
    """
    all_digests = digests(contents)
    unfreezable = set()
    for name, data in contents.items():
        try:
            # Parsing fails if the module cannot be frozen.
            mpy.Module(name, data)
        except ValueError, IndexError:
            # The modules of a package share their digest, so this excludes them all.
            unfreezable.add(all_digests[name])
    return {name: digest for name, digest in all_digests.items() if digest not in unfreezable}


def _top_level_name(name: str) -> str:
    """Return the top-level package or module of the module path `name`."""
    return name.partition("/")[0]
