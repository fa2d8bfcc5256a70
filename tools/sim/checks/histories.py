"""The history of a World's clients, for tools.sim.checks.linearizability."""

from raftnow.raft.message import COMMITTED, REJECTED
from raftnow.tools.sim.checks.linearizability import (
    NotLinearizable,
    OperationHistory,
    Read,
    Write,
    check,
)

LINEARIZABILITY = "linearizability"  # the name of the property


def history_of(world) -> OperationHistory:
    """Return the OperationHistory of all writes and reads in `world` so far."""
    return OperationHistory(
        list(world.checks.applied),
        [_write(proposal) for proposal in world.proposals],
        [_read(reading) for reading in world.readings if reading.code == COMMITTED],
        world.nodes[1].config.new_state_machine().bytes_max,
    )


def check_linearizability(world) -> None:
    """Raise Violation unless the history of `world` is linearizable."""
    try:
        check(history_of(world))
    except NotLinearizable as error:
        raise world.violation(LINEARIZABILITY, str(error)) from None


def _write(proposal) -> Write:
    client, code = "node %d" % proposal.node, proposal.code
    if code is None or code != COMMITTED and code < REJECTED:
        return Write(client=client, command=proposal.command, called_us=proposal.at_us)
    return Write(
        client=client,
        command=proposal.command,
        called_us=proposal.at_us,
        returned_us=proposal.answered_us,
        code=code,
        index=proposal.index,
        value=proposal.output,
    )


def _read(reading) -> Read:
    return Read(
        client="node %d" % reading.node,
        called_us=reading.at_us,
        returned_us=reading.answered_us,
        values=reading.values,
        level=reading.level,
        boot=(reading.node, reading.boot),
    )
