"""The records of a plan: what happens to each board, and what it loses."""

import enum
from dataclasses import dataclass, field

from raftnow.client.config.cluster_config import BoardEntry, ClusterConfig
from raftnow.tools.flasher.installation import APP_SOURCE, Files
from raftnow.tools.flasher.interfaces import Contents
from raftnow.tools.flasher.planner.facts import PluggedBoard
from raftnow.tools.flasher.planner.relation import Relation
from raftnow.tools.image.images import Image


class Action(enum.Enum):
    """What a command does with a board."""

    SKIP = enum.auto()  # The board has a `problem`, so the command fails for it.
    LEAVE = enum.auto()  # The command does not apply to the board.
    FLASH = enum.auto()  # It gets the firmware, the app and a config.
    UPDATE = enum.auto()  # It gets the firmware, and keeps its app and its config.
    DESTROY = enum.auto()


class Erasure(enum.Enum):
    """How much of a board is erased. Each but the first includes the journal."""

    NONE = enum.auto()
    STATE = enum.auto()  # all that raftnow keeps (wiping.py), by MicroPython
    DATA = enum.auto()  # the data partitions, without which MicroPython would not boot
    FLASH = enum.auto()  # everything, by the bootloader, which no firmware can deceive


class Loss(enum.Enum):
    """What the user must confirm. The values are the words of the table."""

    STORE = "its copy of the store (saved first)"
    APPS = "its apps"
    FILES = "its files"
    OWN_FILES = "its files (saved first)"
    UNREAD_FILES = "all of its data (there is no copy)"
    FIRMWARE = "its firmware"
    MICROPYTHON = "MicroPython"
    VARIANT = "its variant of MicroPython"
    MEMBERSHIP = "its membership"
    NEWER_CONFIG = "its newer config"
    OLD_CONFIG = "its old config"
    START_FILES = "its version of boot.py or main.py (saved first)"
    SOURCE = f"{APP_SOURCE} (saved first)"
    LIBRARIES = "frozen libraries"


@dataclass(frozen=True)
class BoardPlan:
    """The plan for one board.

    Attributes:
        board: The board as it was surveyed.
        relation: How it relates to the cluster file.
        action: What happens to it.
        is_listed: Whether the cluster file has a section for it already.
        entry: Its section in the planned cluster file, if it gets firmware.
        erasure: What is erased.
        app: The app to freeze into its image.
        losses: What it loses.
        notes: Sentences that explain the losses, or warn.
        changes: A description of each setting that changes on it.
        is_up_to_date: Whether it was seen running, and has all the files that it would get.
        image: The image to write, or None if it needs none. The step Prepare fills this in.
    """

    board: PluggedBoard
    relation: Relation
    action: Action
    is_listed: bool = False
    entry: BoardEntry | None = None
    erasure: Erasure = Erasure.NONE
    app: Files = field(default_factory=dict)
    losses: tuple[Loss, ...] = ()
    notes: tuple[str, ...] = ()
    changes: tuple[str, ...] = ()
    is_up_to_date: bool = False
    image: Image | None = None

    @property
    def may_hide_store(self) -> bool:
        """Whether other firmware has replaced ours, which usually leaves the journal intact."""
        return self.is_listed and self.board.contents == Contents.OTHER


@dataclass(frozen=True)
class Departure:
    """A node that leaves the cluster, because its board becomes the collector.

    If it `must_leave_first`, it is one of two voters: the other alone could not commit its removal.
    """

    node: int
    label: str
    must_leave_first: bool


@dataclass(frozen=True)
class Plan:
    """What a command will do.

    Attributes:
        cluster: The cluster file with the boards registered. Its initial nodes are chosen later.
        rows: One for each plugged board.
        question: What to ask if anything is lost.
        warnings: Sentences about the whole cluster that need a yes, like a loss.
        notes: Sentences about the whole cluster that need none.
        initial_nodes: The ids of the nodes that bootstrap the cluster, if they all boot.
        departure: The node that leaves, if any.
    """

    cluster: ClusterConfig
    rows: tuple[BoardPlan, ...]
    question: str = "Continue?"
    warnings: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()
    initial_nodes: tuple[int, ...] = ()
    departure: Departure | None = None

    @property
    def active_rows(self) -> list[BoardPlan]:
        """The rows of the boards that the command works on."""
        return [row for row in self.rows if row.action not in (Action.SKIP, Action.LEAVE)]
