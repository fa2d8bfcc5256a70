"""The step of `raftnow flash` that writes MicroPython to a board, and saves its old files."""

import contextlib
import pathlib
import re
import threading
import time
from collections.abc import Iterator
from functools import partial

from raftnow.host_ui.client import files
from raftnow.host_ui.client.config.cluster_config import ClusterConfig
from raftnow.host_ui.client.usb.ports import Port
from raftnow.tools import build
from raftnow.tools.app.budget import WARNING
from raftnow.tools.boards import BoardError, Reporter, provision
from raftnow.tools.boards.chip import Chip
from raftnow.tools.boards.provision import BoardIdentity, Files
from raftnow.tools.boards.serial import NotRunning, SerialBoard
from raftnow.tools.image import images
from raftnow.tools.image.firmware import app_modules, firmware_image, with_fast_flash

SAVED = "saved"  # a folder next to the cluster file
# A short capture of the console suffices, because a board in a boot loop repeats its output.
_CONSOLE_S = 5
# ESP-IDF's panic handler and bootloaders print these messages when an image fails to run.
_CRASH = re.compile(r"Guru Meditation|abort\(\) was|No bootable app|invalid header|flash read err")
_BROWNOUT = "Brownout detector"


class ImageWriter:
    """Builds each image once, and writes it to boards. Each board may have its own thread.

    Args:
        path: The cluster file, which need not exist.
        reporter: Shows the progress, and asks before data is erased.
        file: A MicroPython image file. Defaults to the one that the cluster file has for a board,
            or else to the official image for its chip.
    """

    def __init__(
        self, path: pathlib.Path, reporter: Reporter, file: pathlib.Path | None = None
    ) -> None:
        self._path = path
        self._reporter = reporter
        self._file = file
        # The images built so far, by (chip model, image file, contents of the app).
        self._images: dict[tuple, images.Image] = {}
        # The chip model and image file of each board that this run has written.
        self._written: dict[Port, tuple[images.Kind, pathlib.Path | None]] = {}
        self._lock = threading.Lock()  # The lock guards `_images`.

    def is_current(self, board: SerialBoard, identity: BoardIdentity, app: Files) -> bool:
        """Return whether the board already runs the image that we would write.

        If the new image would replace another variant of MicroPython, ask the user to confirm.
        """
        if not identity.is_ours:
            return False
        if identity.kind is None:
            return True  # We have no image for this chip, so its owner has built the firmware.

        file = self._file_for(identity.chip)
        image = self.image(identity.kind, app, file)
        _, application = image.application
        if provision.is_running_image(board, application):
            return True

        # Each image contains the name of the hardware for which it was built.
        has_other_variant = identity.machine.encode() not in image.data
        if has_other_variant and not file:
            self._reporter.confirm(
                f"The board at {board.port} has another MicroPython ({identity.machine}), which"
                " only --image can keep. Replace it with the usual one?"
            )
        return False

    def chosen_file(self) -> str:
        """Return the path given with --image, or "" if there is none.

        A path inside the cluster file's folder is made relative to that folder.
        """
        if not self._file:
            return ""
        file = self._file.resolve()
        folder = self._path.resolve().parent
        if file.is_relative_to(folder):
            file = file.relative_to(folder)
        return file.as_posix()

    def _file_for(self, chip: str) -> pathlib.Path | None:
        """Return the image file for a board, or None if it gets the official image.

        `chip` is the board's MAC address.
        """
        if self._file:
            return self._file
        if not self._path.exists():
            return None

        # Reuse the image file with which the board was flashed before.
        for board in ClusterConfig.load(self._path).boards:
            if board.chip == chip and board.image:
                file = self._path.resolve().parent / board.image
                if not file.is_file():
                    raise BoardError(
                        f"this board was flashed with {file}, which is gone: pass one with --image,"
                        f" or delete its `image` in {self._path}"
                    )
                return file
        return None

    def image(
        self, kind: images.Kind, app: Files, file: pathlib.Path | None = None
    ) -> images.Image:
        """Return an image for the chip model `kind`, with the firmware and `app` frozen in.

        The image is built from `file` if one is given, and otherwise from the official image.
        """
        key = kind, file, *app.values()
        with self._lock:
            if key not in self._images:
                modules = self.firmware() | app_modules(provision.modules_of(app))
                plain = images.get(kind, file)
                if plain.version != images.VERSION:
                    self._reporter.info(
                        str(file),
                        f"{WARNING}this is MicroPython {plain.version}, and raftnow was tested with"
                        f" {images.VERSION}: if a board misbehaves, try that release",
                    )
                image = firmware_image(plain, modules)
                self._images[key] = with_fast_flash(image) if self._has_fast_flash() else image
            return self._images[key]

    def _has_fast_flash(self) -> bool:
        return self._path.exists() and ClusterConfig.load(self._path).fast_flash

    def firmware(self) -> dict[str, bytes]:
        """Return the compiled modules of the raftnow firmware."""
        return build.modules()

    def write(
        self,
        port: Port,
        chip: Chip,
        is_saved: bool,
        may_erase: bool = True,
        app: Files | None = None,
        must_erase: bool = False,
    ) -> None:
        """Write the raftnow image, with `app` frozen in.

        The board keeps its data if it has the raftnow partition table and an intact file system.
        Otherwise the data must be erased, because MicroPython would not boot. If there is data to
        lose, the user is asked first.

        `is_saved` says whether the board's files have been backed up. If `may_erase` is False,
        raise BoardError instead of asking. With `must_erase`, erase the whole flash unasked.
        """
        file = self._file_for(chip.mac())
        image = self.image(chip.kind, app or {}, file)
        if must_erase:
            self._reporter.info(port.name, "erasing the flash")
            chip.erase()
        has_our_table = chip.holds(*image.table)
        keep_data = has_our_table and chip.can_mount()
        would_lose_data = not keep_data and not chip.is_free()
        if would_lose_data:
            problem = (
                "has a damaged file system" if has_our_table else "was used for something else"
            )
            if not may_erase:
                raise BoardError(
                    f"the board at {port.name} {problem}, so it cannot be updated: save the data"
                    " with 'raftnow backup', then let 'raftnow flash' erase the board"
                )
            lost = "" if is_saved else " Its files could not be read: there is no copy of them."
            self._reporter.confirm(
                f"The board at {port.name} {problem}.{lost} Erase all of its data?"
            )

        flash_mb = chip.flash_bytes // (1024 * 1024)
        what = f"{chip.kind.name} with {flash_mb} MB of flash"
        self._reporter.info(port.name, "writing MicroPython: " + what)
        self._written[port] = chip.kind, file
        chip.write(image, keep_data, partial(self._reporter.progress, port.name))

    @contextlib.contextmanager
    def restore_official_on_failure(self, port: Port) -> Iterator[None]:
        """Guard a `with` block that waits for a newly flashed board to start.

        If the board does not start and its console shows a crash, write the official MicroPython
        image back, and raise BoardError.
        """
        try:
            yield
        except NotRunning as error:
            if port not in self._written:
                raise  # This run has written no image to the board, so there is nothing to undo.
            output = error.output or _capture_console(port)
            if _BROWNOUT in output or not _CRASH.search(output):
                raise BoardError(_advice_without_a_crash(port, output)) from None

            self._reporter.info(port.name, "crashes: restoring the official MicroPython")
            kind, file = self._written.pop(port)
            image = images.get(kind, file)  # Plain MicroPython, without our firmware.
            with Chip(port, partial(self._reporter.info, port.name)) as chip:
                chip.write(
                    image, keep_data=True, progress=partial(self._reporter.progress, port.name)
                )

            # The name has a prefix, because Windows 10 reserves names like COM3.txt.
            name = f"port-{pathlib.Path(port.name).name}.txt"
            folder = archive(self._path, "console", {name: output.encode()})
            advice = "please attach that to a bug report"
            if self._has_fast_flash():
                advice = f"remove fast_flash from {self._path}, and run this again"
            raise BoardError(
                f"our firmware does not run on the board at {port.name}, which has the official"
                f" MicroPython again. Its console output is in {folder}: {advice}"
            ) from None

    def save(self, board: SerialBoard, identity: BoardIdentity) -> bool:
        """Back up the files of a board before it is erased. Return False if no files are found."""
        contents = {path: board.read(path) for path in board.files()}
        try:
            folder = archive(self._path, identity.chip, contents)
        except BoardError as error:
            raise BoardError(
                f"{error}: free some space or, if you do not need the board's files, erase it with"
                " 'esptool erase-flash'"
            ) from None
        self._reporter.info(board.port, f"saved its {len(contents)} files in {folder}")
        return bool(contents)


def archive(cluster_file: pathlib.Path, name: str, contents: Files) -> pathlib.Path:
    """Save `contents`, {path: bytes}, in a new folder under SAVED/`name`, and return the folder."""
    parent = cluster_file.absolute().parent / SAVED / name
    stamp = time.strftime("%Y-%m-%d-%H%M%S")
    folder = parent / stamp
    count = 1
    # A script may run the command twice within a second.
    while folder.exists():
        count += 1
        folder = parent / f"{stamp}-{count}"

    for path, data in contents.items():
        try:
            files.save(folder, path, data)
        except (ValueError, OSError) as error:
            raise BoardError(f"cannot save {path!r} in {folder} ({error})") from None
    return folder


def _advice_without_a_crash(port: Port, output: str) -> str:
    """Return advice for a board that did not start, given its console `output`."""
    opening = f"the image is written, but the board at {port.name}"
    if _BROWNOUT in output:
        return f"{opening} lacks power: use a shorter cable or a powered hub, and run this again"
    last_line = output.strip().rpartition("\n")[2]
    symptom = f"has not come up, and has last printed {last_line!r}" if last_line else "is silent"
    return (
        f"{opening} {symptom}. Unplug it, plug it in without holding BOOT, and run this again."
        " If that does not help, try its other socket, another cable, or nothing on its pins"
    )


def _capture_console(port: Port) -> str:
    """Capture the console output of a board that fails to boot."""
    with contextlib.suppress(BoardError), SerialBoard(port) as board:
        return "\n".join(board.lines(_CONSOLE_S))
    return ""
