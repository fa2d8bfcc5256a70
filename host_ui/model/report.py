"""A simulator's report of a node's true state.

Frames tell only what a node has said, and nothing about a node that has no power. A lesson must
show the true state, so its recording has a report wherever the frames fall short.
"""

from dataclasses import dataclass
from functools import lru_cache
from typing import Any

from raftnow.host_ui.client.names import ROLE_NAMES
from raftnow.host_ui.model.logs import ObservedLog
from raftnow.host_ui.model.node_state import NodeState, Store
from raftnow.raft.message import REMOVED, VOTER

_read_store = lru_cache(maxsize=16)(Store.read)


@dataclass(slots=True, frozen=True)
class Report:
    """The state of `node` at `at_ms`. For a node without power, this is the state on its flash.

    Attributes:
        vote: The id of the node for which it has voted in `term`, or NOBODY.
        first: The index of the first entry in `terms`.
        terms: The term of each entry. Entry 0, of term 0, precedes the first real entry.
        member: VOTER, LEARNER or REMOVED, in the newest configuration that any node has.
        role: None if the node has no power. `store`, `leader` and `election_at_ms` are then None
            too.
        store: A snapshot of its store after entry `applied_index`.
        election_at_ms: When its election timer expires.

    Raises:
        ValueError: A field is out of range.
    """

    at_ms: int
    node: int
    term: int
    vote: int
    first: int
    terms: list[int]
    durable_index: int
    member: int = VOTER
    role: int | None = None
    commit_index: int = 0
    applied_index: int = 0
    store: bytes | None = None
    leader: int | None = None
    election_at_ms: int | None = None

    def __post_init__(self) -> None:
        numbers = self.node, self.term, self.vote, self.first, self.durable_index, self.commit_index
        are_numbers_valid = all(
            type(number) is int and 0 <= number < 1 << 32 for number in (*numbers, *self.terms)
        )
        is_role_valid = self.role is None or self.role in range(len(ROLE_NAMES))
        if not (are_numbers_valid and self.terms and is_role_valid):
            raise ValueError("not the state of a node")
        # This call raises ValueError if the snapshot data is corrupt.
        _read_store(self.applied_index, self.store or b"")

    @property
    def facts(self) -> dict[str, Any]:
        """The reported attributes of a NodeState, by name."""
        log = ObservedLog.segment(self.first, self.terms[0], self.terms[1:])
        is_off = self.role is None
        return {
            "is_off": is_off,
            "silent": is_off,
            "role": self.role,
            "vote": self.vote,
            "term": self.term,
            "log": log,
            "last_index": log.last,
            "votes": self.member == VOTER,
            "is_member": self.member != REMOVED,
            "leader": self.leader,
            "election_at_ms": self.election_at_ms,
            "applied_index": self.applied_index,
            "store": None if is_off else _read_store(self.applied_index, self.store or b""),
            "durable_index": self.durable_index,
            "commit_index": self.commit_index,
        }

    def is_news(self, known: NodeState | None) -> bool:
        """Return True if this differs from what is `known` of the node."""
        if known is None:
            return True
        return any(getattr(known, name) != value for name, value in self.facts.items())
