"""How many failures a cluster tolerates, given which voters are in each other's range.

The remaining voters count as enough only if one of them reaches a majority directly. An election
that needs relay nodes can take minutes (docs/how-to/links-and-range.md).
"""

from collections.abc import Collection
from itertools import combinations

from raftnow.client.connection.link import Link
from raftnow.client.protocol import queries

_READ_S = 1
_ROUND_S = 0.3  # Even an idle voter sends a frame in this time.
_ROUNDS = 4

type Pair = tuple[int, int]  # two node ids, the lower one first
type _Counts = dict[int, dict[int, int]]  # {receiver: {sender: frames received directly}}


async def pairs_out_of_range(link: Link, voters: list[int]) -> list[Pair]:
    """Return the pairs of `voters` without a direct link that both ends report."""
    unconfirmed = list(combinations(sorted(voters), 2))
    before = await _frames_received(link, voters)
    for _ in range(_ROUNDS):
        if not unconfirmed:
            break
        await link.sleep(_ROUND_S)
        after = await _frames_received(link, voters)
        before = after | before  # A voter's first answer may have been lost.
        unconfirmed = [pair for pair in unconfirmed if not _is_linked(pair, before, after)]
    return unconfirmed


async def _frames_received(link: Link, nodes: Collection[int]) -> _Counts:
    """Return the counts of the `nodes` that answer."""
    counts = {}
    for node in nodes:
        neighbours = await link.query(node, queries.NEIGHBOURS, _READ_S)
        if neighbours is not None:
            counts[node] = {sender: each.received for sender, each in neighbours.items()}
    return counts


def _is_linked(pair: Pair, before: _Counts, after: _Counts) -> bool:
    """Compare two results of `_frames_received`. Return True if frames pass within `pair`."""
    has_heard = [
        after[receiver].get(sender, 0) != before[receiver].get(sender, 0)
        for receiver, sender in (pair, pair[::-1])
        if receiver in after
    ]
    return has_heard == [True, True]


def fewest_fatal_failures(
    voters: list[int], majority: int, out_of_range: Collection[Pair]
) -> tuple[int, ...]:
    """Return a smallest set of the working `voters` without which no leader can be elected."""

    def can_elect(survivors: set[int]) -> bool:
        for candidate in survivors:
            pairs = [(min(candidate, voter), max(candidate, voter)) for voter in survivors]
            if len([pair for pair in pairs if pair not in out_of_range]) >= majority:
                return True
        return False

    for count in range(len(voters)):
        for failed in combinations(voters, count):
            if not can_elect(set(voters) - set(failed)):
                return failed
    return tuple(voters)
