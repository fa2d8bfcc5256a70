"""The order of the steps Plan, Prepare, Confirm and Apply, which is the same for every command."""

import contextlib
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace

from raftnow.client.config.cluster_config import keep_out_of_git
from raftnow.tools.admin import hidden_keys
from raftnow.tools.flasher import BoardError, Refusal
from raftnow.tools.flasher.advice import how_to_erase
from raftnow.tools.flasher.planner.actions import Action, Plan
from raftnow.tools.flasher.planner.facts import Options, PluggedBoard, Survey
from raftnow.tools.flasher.session import Session
from raftnow.tools.flasher.steps import apply, survey
from raftnow.tools.flasher.steps.confirm import Consent, changes_of_entries
from raftnow.tools.flasher.steps.prepare import Preparer

type Planner = Callable[[Survey, Options], Plan]
# A board's first image makes its files readable. They may call for a second, with another app, or
# show that it must be erased. One more round is for a bootloader that contradicts MicroPython.
_ROUNDS_MAX = 3


@dataclass(frozen=True)
class Outcome:
    """The boards that a run has `finished`, and those for which it has `failed`."""

    finished: list[PluggedBoard]
    failed: list[PluggedBoard]


@contextlib.contextmanager
def changing_nothing() -> Iterator[None]:
    """Guard the steps before Apply, so that a Refusal says that nothing was changed."""
    try:
        yield
    except Refusal as refusal:
        raise BoardError(f"nothing was changed: {refusal}") from None


class Steps:
    """The steps of one run with `options`. No loss is confirmed, and no image is built, twice.

    Raises:
        UserError: A board could not run the app.
    """

    def __init__(self, session: Session, options: Options) -> None:
        self.preparer = Preparer(session, options)
        self._session = session
        self._options = options
        self._consent = Consent(session.reporter)

    def plan(self, planner: Planner, facts: Survey, options: Options | None = None) -> Plan:
        """Plan and prepare. `options` replace those of the run. Raises Refusal."""
        options = options or self._options
        plan = planner(facts, options)
        prepared = self.preparer.prepare(plan)
        if len(prepared.active_rows) == len(plan.active_rows):
            return prepared
        # A board has turned out to be unsuitable, which changes the plan for the others.
        boards = tuple(row.board for row in prepared.rows)
        return self.plan(planner, replace(facts, boards=boards), options)

    def confirm(self, plan: Plan, facts: Survey) -> None:
        """Show what is new in `plan`, and ask if it loses anything. Raises BoardError for a no."""
        remarks = [
            f"{row.board.port.name}: {line}"
            for row in plan.rows
            for line in self.preparer.describe_memory(row, plan.cluster)
        ]
        changes = list(changes_of_entries(plan, facts.cluster, self._session.written))
        hiding = hidden_keys.warnings(changes, self._session.store_keys)
        plan = replace(plan, warnings=(*plan.warnings, *hiding))
        self._consent.obtain(plan, facts.cluster, remarks)

    def install(
        self, planner: Planner, facts: Survey, plan: Plan, options: Options | None = None
    ) -> Outcome:
        """Apply the confirmed `plan`: write its images, and provision the boards that boot.

        Some facts can be read only once MicroPython runs, so `planner` plans again after each round
        of images.

        Raises:
            BoardError: A later plan is refused or declined.
        """
        session = self._session
        for _ in range(_ROUNDS_MAX):
            if not any(row.image for row in plan.rows):
                break
            boards = apply.write_images(session, plan, self.preparer)
            facts = survey.with_boards(session, facts, boards)
            plan = self.plan(planner, facts, options)
            self.confirm(plan, facts)

        boards = [self._give_up(row.board) if row.image else row.board for row in plan.rows]
        plan = self._register(planner, facts, boards, options or self._options)
        image_file = self.preparer.chosen_file()
        provisioned = apply.provision_boards(session, plan, image_file, self._options.role)
        skipped = [row.board for row in plan.rows if row.action == Action.SKIP]
        for board in provisioned:
            if board.problem:
                session.reporter.info(board.port.name, board.problem)
        return Outcome(
            [board for board in provisioned if not board.problem],
            [board for board in (*skipped, *provisioned) if board.problem],
        )

    def _register(
        self, planner: Planner, facts: Survey, boards: list[PluggedBoard], options: Options
    ) -> Plan:
        """Plan a last time, from the file as it is under its lock, and save the boards in it."""
        session = self._session
        with session.locked():
            is_new = not session.path.exists()
            if is_new and facts.cluster.path is not None:
                raise BoardError(f"no board has joined: {session.path} was deleted meanwhile")
            plan = planner(survey.with_boards(session, facts, boards), options)
            if not self._consent.covers(plan):
                raise BoardError(f"{session.path} has changed meanwhile: run this again")
            if plan.active_rows:
                plan.cluster.save(session.path)
        if plan.active_rows and is_new:
            session.say("created, with a new secret: keep it, and do not share it")
            session.say(keep_out_of_git(session.path))
        return plan

    def _give_up(self, board: PluggedBoard) -> PluggedBoard:
        problem = (
            f"the board at {board.port.name} does not retain what is written to it:"
            f" {how_to_erase(board.port)}. That deletes its files and its store. Then run this"
            " again"
        )
        self._session.reporter.info(board.port.name, problem)
        return replace(board, problem=problem)
