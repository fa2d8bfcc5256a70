"""Link faults between stations: cuts, partitions and frame loss."""

from collections import Counter
from random import Random

# During a partition, all unlisted stations belong to this group.
_IN_NONE = frozenset((-1,))


def check_probability(p: float) -> None:
    if not 0.0 <= p <= 1.0:
        raise ValueError("a probability is a number from 0 to 1")


class Links:
    """The links between stations; `src` and `dst` are MACs.

    A change affects only frames submitted later, not those already queued or in flight.
    """

    def __init__(self, rng: Random) -> None:
        self.rng = rng
        self.lost = Counter()  # missed deliveries, by reason
        # Maps each link (src, dst) to the time when it last lost a frame to an injected fault.
        # Collisions do not count.
        self.faulty_us: dict[tuple[bytes, bytes], int] = {}
        self._now_us = 0
        self._loss_of_all = 0.0
        # A link (src, dst) may have its own loss probability, which overrides `_loss_of_all`.
        self._loss = {}
        self._cuts = set()  # (src, dst)
        # During a partition, this maps each listed MAC address to the numbers of its groups.
        self._groups = {}

    def set_loss(self, p: float, src: bytes | None = None, dst: bytes | None = None) -> None:
        """Set the probability `p` that a frame from `src` to `dst` is lost.

        Without `src` and `dst`, set it for every link.
        """
        check_probability(p)
        if src is None:
            self._loss_of_all = p
            self._loss.clear()
        else:
            self._loss[src, dst] = p

    def cut(self, src: bytes, dst: bytes) -> None:
        """Cut one direction: nothing from `src` reaches `dst`."""
        self._cuts.add((src, dst))

    def heal(self, src: bytes | None = None, dst: bytes | None = None) -> None:
        """Restore the link from `src` to `dst`. Without arguments, undo all cuts and partitions."""
        if src is None:
            self._cuts.clear()
            self._groups = {}
        self._cuts.discard((src, dst))

    def partition(self, groups: list[list[bytes]], in_all: bytes = b"") -> None:
        """Partition the stations: two can communicate only if they share a group.

        A station may be in several groups. Unlisted stations form one additional group.
        The station `in_all` is in every group.
        """
        self._groups = {}
        for number, group in enumerate(groups):
            for mac in group:
                self._groups[mac] = self._groups.get(mac, frozenset()) | {number}
        if in_all:
            self._groups[in_all] = _IN_NONE.union(range(len(groups)))

    def is_cut(self, src: bytes, dst: bytes) -> bool:
        """Return True if a cut or a partition keeps the frames of `src` from `dst`."""
        return (src, dst) in self._cuts or not self._share_a_group(src, dst)

    def passes(self, src: bytes, dst: bytes) -> bool:
        """Return True if a frame gets through on this link; otherwise count the loss."""
        if self.is_cut(src, dst):
            self.lose(src, dst, "cut")
            return False
        loss = self._loss.get((src, dst), self._loss_of_all)
        if loss and self.rng.random() < loss:
            self.lose(src, dst, "loss")
            return False
        return True

    def lose(self, src: bytes, dst: bytes, reason: str) -> None:
        """Count a lost frame. Unless normal contention caused it, mark the link as faulty now."""
        self.lost[reason] += 1
        if reason not in ("collision", "deaf"):
            self.faulty_us[src, dst] = self._now_us

    def _share_a_group(self, src: bytes, dst: bytes) -> bool:
        if not self._groups:
            return True  # There is no partition.
        return bool(self._groups.get(src, _IN_NONE) & self._groups.get(dst, _IN_NONE))
