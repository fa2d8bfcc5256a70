"""Step 3, Prepare: all that could still fail without a board, before any board is written.

It downloads and builds the images, and checks that the app and the store fit.
"""

import logging
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from raftnow.client.config.cluster_config import NODE, BoardEntry, ClusterConfig
from raftnow.client.text.advice import command_line
from raftnow.client.tracebacks import safe_traceback
from raftnow.tools.app import chips
from raftnow.tools.app.budget import WARNING, Footprint, Target
from raftnow.tools.flasher import BoardError, Refusal, installation
from raftnow.tools.flasher.advice import app_option, how_to_erase, option
from raftnow.tools.flasher.installation import Files
from raftnow.tools.flasher.planner.actions import Action, BoardPlan, Erasure, Loss, Plan
from raftnow.tools.flasher.planner.facts import Options
from raftnow.tools.flasher.session import Session
from raftnow.tools.image import ImageError, images

_log = logging.getLogger(__name__)


class Preparer:
    """Prepares the plans of one run, and builds each image once.

    Raises:
        UserError: A board could not run the app.
    """

    def __init__(self, session: Session, options: Options) -> None:
        self._session = session
        self._file = options.image
        self._app = options.app_path
        self._footprint = Footprint(options.app.path) if options.app else None
        # The images so far, by (chip model, image file, fast_flash, contents of the app).
        self._images: dict[tuple[object, ...], images.Image] = {}

    def prepare(self, plan: Plan) -> Plan:
        """Return `plan` with its images. A row that cannot be prepared is skipped.

        Raises:
            Refusal: The store of a new cluster leaves a node no heap for an app.
        """
        if plan.initial_nodes:
            self._check_store(plan)
        return replace(plan, rows=tuple(self._prepare_row(row, plan.cluster) for row in plan.rows))

    def _prepare_row(self, row: BoardPlan, cluster: ClusterConfig) -> BoardPlan:
        if row.entry is None:
            return row
        try:
            if row.action == Action.FLASH and row.entry.role == NODE:
                self._check_app(cluster, row.entry)
            return self._with_image(row, row.entry, cluster)
        except (BoardError, ImageError) as error:
            _log.info("%s is skipped: %s", row.board.port.name, safe_traceback(error))
            return BoardPlan(replace(row.board, problem=str(error)), row.relation, Action.SKIP)

    # Images

    def _with_image(self, row: BoardPlan, entry: BoardEntry, cluster: ClusterConfig) -> BoardPlan:
        """Return `row` with the image that its board needs, if any."""
        board = row.board
        identity = board.identity
        can_stay = identity and identity.is_ours and row.erasure in (Erasure.NONE, Erasure.STATE)
        if board.kind is None:
            if can_stay:
                return row  # We have no image for this chip, so its owner has built the firmware.
            raise BoardError(
                f"raftnow has no image for the board at {board.port.name}:"
                f" {how_to_erase(board.port)}. Then install your own build"
            )
        if board.lacks_second_core and not self.image_file(entry):
            file = f"{board.kind.release}-UNICORE-{images.RELEASE}.bin"
            words = "--port", board.port.name, "--role", entry.role, "--image", file
            command = command_line("flash", *words, *app_option(self._app))
            raise BoardError(
                f"the ESP32 at {board.port.name} has one core, and the usual image needs two:"
                f" download {images.URL}{file} and run {command}"
            )

        image = self.image(board.kind, row.app, entry, cluster)
        if can_stay and identity and identity.runs(image):
            return row
        # Each image contains the name of the hardware for which it was built.
        is_other_variant = identity is not None and identity.machine.encode() not in image.data
        if identity and identity.is_ours and is_other_variant and not self.image_file(entry):
            if can_stay and identity.is_own_build:
                return row
            note = (
                f"The board at {board.port.name} has another MicroPython ({identity.machine}),"
                " which only `flash` with --image can keep. The usual one replaces it."
            )
            row = replace(row, losses=(*row.losses, Loss.VARIANT), notes=(*row.notes, note))
        return replace(row, image=image)

    def image(
        self, kind: images.Kind, app: Files, entry: BoardEntry, cluster: ClusterConfig
    ) -> images.Image:
        """Return the image for the board `entry`, with the firmware and `app` frozen in.

        Raises:
            BoardError, ImageError: It cannot be loaded or built.
        """
        file = self.image_file(entry)
        key = kind, file, cluster.fast_flash, *app.values()
        if key not in self._images:
            modules = installation.modules_of(app)
            image = self._session.usb.image(kind, modules, file, cluster.fast_flash)
            if image.version != images.VERSION:
                self._session.reporter.info(
                    str(file),
                    f"{WARNING}this is MicroPython {image.version}, and raftnow was tested with"
                    f" {images.VERSION}: if a board misbehaves, try that release",
                )
            self._images[key] = image
        return self._images[key]

    def image_file(self, entry: BoardEntry) -> Path | None:
        """Return the MicroPython image for a board, or None if it gets the official one.

        Raises:
            BoardError: The file with which the board was flashed before is gone.
        """
        if self._file or not entry.image:
            return self._file
        path = self._session.path
        file = path.resolve().parent / entry.image
        if not file.is_file():
            raise BoardError(
                f"this board was flashed with {file}, which is gone: pass one with"
                f" {option('--image', 'FILE')}, or delete its `image` in {path}"
            )
        return file

    def chosen_file(self) -> str:
        """Return the path given with --image as the cluster file records it, or ""."""
        if not self._file:
            return ""
        file = self._file.resolve()
        folder = self._session.path.resolve().parent
        if file.is_relative_to(folder):
            file = file.relative_to(folder)
        return file.as_posix()

    # Memory

    def _check_store(self, plan: Plan) -> None:
        # Whether a custom image uses PSRAM is known only once it runs.
        undecided = {
            row.entry.id
            for row in plan.rows
            if row.entry and (self._file or row.entry.image)
            if not (row.board.identity and row.board.identity.is_ours)
        }
        for entry in plan.cluster.boards:
            if entry.role == NODE and entry.id not in undecided:
                if problem := Target.of(plan.cluster, entry.id).store_problem:
                    raise Refusal(f"{entry.label}: {problem}")

    def _check_app(self, cluster: ClusterConfig, entry: BoardEntry) -> None:
        target = Target.of(cluster, entry.id)
        if self._footprint and (problem := self._footprint.problem_on(target)):
            raise BoardError(problem)

    def describe_memory(self, row: BoardPlan, cluster: ClusterConfig) -> Iterator[str]:
        """Yield what the user should know about the heap and the app of a node."""
        if row.entry is None or row.entry.role != NODE or row.board.is_unread:
            return
        # An image of the user's own may be unable to release Bluetooth's memory.
        identity = row.board.identity
        is_custom = bool(self._file or row.entry.image or (identity and identity.is_own_build))
        target = Target.of(cluster, row.entry.id)._replace(keeps_bluetooth=is_custom)
        if chips.model(target.model).app_kb().ordinary == 0:
            if identity:  # Otherwise it may yet turn out to have PSRAM.
                yield (
                    f"{WARNING}an {target.model} without PSRAM probably has too little memory for"
                    " a node: use another chip"
                )
            return
        if self._footprint:
            target = self._footprint.flashed_on(target)
        if warning := target.store_warning:
            yield WARNING + warning
        if self._footprint:
            yield from self._footprint.describe(target)
        elif not row.app and any(board.frozen for board in cluster.boards if board != row.entry):
            yield (
                f"{WARNING}other nodes have a flashed app, which is not sent by radio, and this one"
                " has none: flash it with that app too"
            )
