"""The records from which a plan is made: what the user wants, and what the survey has found."""

from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from raftnow.client.config.cluster_config import COLLECTOR, NODE, ClusterConfig
from raftnow.client.status.members import Member
from raftnow.client.usb.port_record import Port
from raftnow.tools.admin.backup_record import Backup, Values
from raftnow.tools.flasher import installation
from raftnow.tools.flasher.installation import BoardIdentity, Files
from raftnow.tools.flasher.interfaces import Contents
from raftnow.tools.image.images import Kind


@dataclass(frozen=True)
class App:
    """The app in the file or folder `path`, compiled into the `files` that a node gets."""

    path: Path
    files: Files

    @classmethod
    def load(cls, path: Path | None) -> App | None:
        """Compile the app at `path`, if there is one. Raises UserError if it has an error."""
        return cls(path, installation.compiled_app(path)) if path else None


@dataclass(frozen=True)
class Options:
    """The user's options. None leaves a thing as it is.

    Attributes:
        role: NODE or COLLECTOR. With None, a new board becomes a node.
        name: A name for the node, if the run has only one. "" restores the default name.
        vote: Whether the nodes may be voters.
        bytes_max: The capacity of the store of a new or rebuilt cluster.
        image: A MicroPython image file, which the cluster file then remembers for these boards.
        app: The app to install on the nodes.
        backup: The file from which a rebuild takes the store.
        allows_split_brain: Rebuild although other boards would continue as a second cluster.
        may_be_offline: Give the nodes that setting, and make them learners.
    """

    role: str | None = None
    name: str | None = None
    vote: bool | None = None
    bytes_max: int | None = None
    image: Path | None = None
    app: App | None = None
    backup: Path | None = None
    allows_split_brain: bool = False
    may_be_offline: bool = False

    @property
    def app_path(self) -> Path | None:
        return self.app.path if self.app else None


@dataclass(frozen=True)
class BoardConfig:
    """The config on a board, which may be old, damaged or forged.

    Attributes:
        values: The parsed file that the board was flashed with, in which any field may be missing.
        pushed: The pushed settings that it has confirmed, or {}.
        pushed_revision: The highest revision that was pushed to it, confirmed or not.
    """

    values: Mapping[str, Any]
    pushed: Mapping[str, object] = field(default_factory=dict)
    pushed_revision: int = 0

    @property
    def cluster_name(self) -> str:
        return self.values.get("cluster", "")

    @property
    def role(self) -> str:
        return COLLECTOR if self.values.get("role") == COLLECTOR else NODE

    @property
    def node_id(self) -> int:
        """Its node id, or 0 for a collector."""
        return self.values.get("id", 0)

    @property
    def is_initial_node(self) -> bool:
        return bool(self.voters)

    @property
    def may_sleep(self) -> bool:
        return False in (self.values.get("vote"), self.pushed.get("vote"))

    @property
    def revision(self) -> int:
        return max(self.values.get("revision", 0), self.pushed_revision)

    @property
    def token_base(self) -> int:
        return self.values.get("token_base", 0)

    @property
    def voters(self) -> list[int] | None:
        """The initial voters, or None if the config has no such list."""
        return self.values.get("voters")

    @property
    def fingerprint(self) -> str:
        """The fingerprint of its secret, or "" if it has no valid one."""
        return installation.fingerprint_on(self.values)

    def belongs_to(self, cluster: ClusterConfig) -> bool:
        return self.values.get("cluster_id") == cluster.cluster_id


@dataclass(frozen=True)
class PluggedBoard:
    """What the survey has found at a port.

    Attributes:
        port: Its port.
        mac: Its Wi-Fi MAC address in hex, or "" if it has not answered.
        problem: Why the command cannot use it, and what to do; or "".
        kind: Its chip model, or None if we have no image for it.
        contents: What its flash holds.
        has_newer_journal: Whether a later raftnow has written its journal, in a format that our
            firmware cannot read.
        lacks_second_core: Whether its bootloader has shown that it cannot run the usual image.
        identity: What MicroPython reports, or None if only the bootloader has answered. In that
            case, the fields below are unknown.
        config: Its config, or None if it has none.
        has_deleted_secret: Whether it is a collector in whose flash a node's config is readable.
        app: Its flashed app.
        has_start_files: Whether it has the current installation.start_files.
        own_scripts: Its installation.APP_SOURCE, and any start files that its owner has changed.
        pushed_app: {module: digest} of its pushed app, beginning with the main module.
        files: All its files, if it runs other firmware than ours. They are saved before it is
            written.
        data_files: {path: size in bytes} of its installation.data_files that `files` lacks.
    """

    port: Port
    mac: str = ""
    problem: str = ""
    kind: Kind | None = None
    contents: Contents = Contents.RAFTNOW
    has_newer_journal: bool = False
    lacks_second_core: bool = False
    identity: BoardIdentity | None = None
    config: BoardConfig | None = None
    has_deleted_secret: bool = False
    app: Files = field(default_factory=dict)
    has_start_files: bool = False
    own_scripts: Files = field(default_factory=dict)
    pushed_app: Mapping[str, str] = field(default_factory=dict)
    files: Files = field(default_factory=dict)
    data_files: Mapping[str, int] = field(default_factory=dict)

    @property
    def model(self) -> str:
        """The name of its chip for `chips.model`, or "". Only MicroPython can tell its PSRAM."""
        if self.identity and self.identity.model:
            return self.identity.model
        return self.kind.name if self.kind else ""

    @property
    def has_joined(self) -> bool:
        """Whether it is known to have been a member of a cluster since its flash was erased."""
        return self.identity is not None and self.identity.has_joined

    @property
    def is_unread(self) -> bool:
        """Whether it has raftnow's files, which will show only once MicroPython runs."""
        return self.identity is None and self.contents == Contents.RAFTNOW


@dataclass(frozen=True)
class ClusterObservation:
    """What the host has observed of a cluster, before it restarted any board.

    False, None, 0 and a missing id all mean "not observed", not "absent". A plan that relies on
    such a value must tell the user so.

    Attributes:
        error: Why the link has failed, or "".
        link_ports: The identities of the ports through which the link may have gone.
        via: The cluster file with the ports of nodes that have moved, if the link needed those.
        has_leader: Whether a leader was seen.
        members: The ids of its voters and learners, according to any node.
        voters: The ids of its voters.
        leaders_list: The members according to the leader. Another node's list may be outdated.
        running: The ids of the nodes that this host or the leader can reach.

    Only a rebuild listens for the rest:
        channel: The channel on which its nodes were seen, or 0.
        revision: The highest revision of a node's settings, or None if no node has told it.
        has_other_secret: Whether frames with its name, but another secret, were received.
        store: The leader's backup or, without a leader, the newest copy of a node that answers.
        compared: Without a leader, the ids of the nodes whose copies were read.
    """

    error: str = ""
    link_ports: frozenset[str] = frozenset()
    via: ClusterConfig | None = None
    has_leader: bool = False
    members: frozenset[int] = frozenset()
    voters: frozenset[int] = frozenset()
    leaders_list: tuple[Member, ...] = ()
    running: frozenset[int] = frozenset()
    channel: int = 0
    revision: int | None = None
    has_other_secret: bool = False
    store: Backup | None = None
    compared: frozenset[int] = frozenset()


@dataclass(frozen=True)
class Survey:
    """The facts for a plan.

    Attributes:
        path: The cluster file, which need not exist.
        cluster: Its contents or, if it does not exist, a new cluster without boards.
        observed: What was observed of that cluster.
        boards: The plugged boards. A board that has two ports appears once.
    """

    path: Path
    cluster: ClusterConfig
    observed: ClusterObservation = ClusterObservation()
    boards: tuple[PluggedBoard, ...] = ()


@dataclass(frozen=True)
class RebuildInputs:
    """The further facts for the plan of a rebuild.

    Attributes:
        successor: The `successor` of the surveyed cluster.
        values: The store to restore.
        source: A description of the file that `values` come from, or "" if a node has told them.
        earlier: After an interruption, the survey of the cluster from before the first attempt.
    """

    successor: ClusterConfig
    values: Values
    source: str = ""
    earlier: Survey | None = None
