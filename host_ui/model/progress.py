"""The steps of a change until all boards have it. No Qt."""

from raftnow.host_ui.client import requests
from raftnow.host_ui.model.board_state import BoardState
from raftnow.host_ui.model.model import Model
from raftnow.raft.message import LEADER


def _applied(board: BoardState) -> int:
    """A leader applies at once what it commits, and only states the commit index."""
    return (board.commit_index if board.role == LEADER else board.applied_index) or 0


def steps(command: requests.Command, model: Model) -> list[tuple[str, bool]]:
    """The steps in order: (text, True if `command` has reached it, as far as `model` knows)."""
    index, term = command.log_index, command.log_term
    boards = model.boards.values()
    voters = sum(board.votes for board in boards)
    holders = model.holders(index, term) if index else ()
    on_flash = sum(board.votes for board in boards if board.node in holders)
    applied = sum(1 for board in boards if index and _applied(board) >= index)
    committed = command.state == requests.DONE or model.is_committed(index, term)
    return [
        ("in the leader's log", bool(index)),
        ("saved by %d of %d voters" % (on_flash, voters), on_flash > voters // 2),
        ("committed", committed),
        ("applied by %d of %d" % (applied, len(boards)), committed and applied >= len(boards)),
    ]
