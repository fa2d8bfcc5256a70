"""Checks that the answers to all clients of a World fit together (host_ui.model.linearizable).

The checks in tools.sim.checks look inside the nodes; this one sees only what clients see.
"""

from raftnow.host_ui.client.store_text import parsed_command
from raftnow.host_ui.model.linearizable import Operation, OperationHistory, check
from raftnow.raft.message import COMMITTED, INDETERMINATE, REJECTED

LINEARIZABILITY = "linearizability"  # the name of the property
_STATES = 5000  # the checker gives up after so many; it finds violations much earlier


def history_of(world):
    """The History of all changes and reads in `world` so far."""
    told = OperationHistory()
    for proposal in world.proposals:
        spelled = parsed_command(proposal.command)
        if spelled is not None:
            told.operations.append(_change(proposal, *spelled))
    told.operations += [_read(reading) for reading in world.readings if reading.code == COMMITTED]
    return told


def check_linearizability(world):
    """Check that there is an order of all changes and reads that explains every answer. Raises
    Violation if there is none. Returns the number of keys for which there were too many possible
    orders to decide it."""
    verdict = check(history_of(world), _STATES)
    if verdict.violations:
        raise world.violation(LINEARIZABILITY, "\n".join(verdict.lines()))
    return len(verdict.undecided)


def _change(proposal, kind, key, arguments):
    code = proposal.code
    if code is None or code != COMMITTED and code < REJECTED:
        code = INDETERMINATE
    return Operation(
        client="b%d" % proposal.node,
        kind=kind,
        key=key,
        arguments=arguments,
        called_us=proposal.at_us,
        returned_us=None if code == INDETERMINATE else proposal.answered_us,
        code=code,
    )


def _read(reading):
    return Operation(
        client="b%d" % reading.node,
        kind="read",
        called_us=reading.at_us,
        returned_us=reading.answered_us,
        value=reading.values,
        level=reading.level,
        node=reading.node,
        boot=reading.boot,
    )
