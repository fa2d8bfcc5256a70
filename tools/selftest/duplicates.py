"""The check that a write is applied only once, however often and wherever it arrives (§8)."""

from collections.abc import Sequence

from raftnow.client.protocol.requests import DONE, Command
from raftnow.firmware.store.kvstore import set_command
from raftnow.tools.selftest.app_swap import PATIENCE_S, commit
from raftnow.tools.selftest.harness import Harness
from raftnow.tools.selftest.on_board.raftnow_selftest import SCRATCH
from raftnow.tools.selftest.results import NO_ROOM, Check, not_tested, result_of

GUARANTEE = "a repeated write is applied only once"
_ADDS = 6
_LEADER_CHANGES = 2


def check_duplicates(harness: Harness) -> Check:
    """Repeat increments: while they are under way, after their commit, and at the next leader."""
    if not harness.may_write:
        return not_tested(GUARANTEE, NO_ROOM)
    harness.announce("repeating writes")
    link = harness.link
    commit(link, set_command(SCRATCH, 0))

    evidence = ""
    repeats = 0
    changes = 0
    for count in range(1, _ADDS + 1):
        leader = harness.leader()
        add = link.client.submit_write("add", None, SCRATCH, (1,), link.now_ms())
        harness.wait(PATIENCE_S, lambda add=add: add.session or add.finished)
        copies = _repeat(harness, add, [leader]) + _repeat(harness, add, harness.nodes)
        if changes < _LEADER_CHANGES:
            with harness.observer.disturbance("another node leads"):
                if harness.lead_among(set(harness.nodes) - {leader}):
                    changes += 1
                    copies += _repeat(harness, add, harness.nodes)

        repeats += len(copies)
        highest = max((write.output for write in (add, *copies) if write.state == DONE), default=0)
        if highest > count:
            evidence = f"{count} increments of 1 have added up to {highest}"
    summary = f"{repeats} repeats, and {changes} changes of the leader"
    return result_of(GUARANTEE, evidence, summary, "" if repeats else "no repeat was answered")


def _repeat(harness: Harness, add: Command, nodes: Sequence[int]) -> list[Command]:
    """Send each of `nodes` a copy of `add`. Return the copies that are answered as committed."""
    link = harness.link
    copies = [link.client.duplicate(add, node, link.now_ms()) for node in nodes if add.session]
    harness.finish(add, *copies)
    return [copy for copy in copies if copy.state == DONE]
