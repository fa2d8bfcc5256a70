"""Linearizability check of a World's client history, using host_ui.model.linearizable.

Unlike tools.sim.checks, which inspects the nodes, this check sees only what clients see.
"""

from raftnow.host_ui.client.store_text import parsed_command
from raftnow.host_ui.model.linearizable import Operation, OperationHistory, check
from raftnow.raft.message import COMMITTED, INDETERMINATE, REJECTED

LINEARIZABILITY = "linearizability"  # the name of the property
_STATES = 5000  # search budget; violations are found long before it is spent


def history_of(world):
    """Return the OperationHistory of all writes and reads in `world` so far."""
    history = OperationHistory()
    for proposal in world.proposals:
        parsed = parsed_command(proposal.command)
        if parsed is not None:
            history.operations.append(_change(proposal, *parsed))
    history.operations += [
        _read(reading) for reading in world.readings if reading.code == COMMITTED
    ]
    return history


def check_linearizability(world):
    """Check that some order of all writes and reads explains every result.

    Returns:
        The number of keys left undecided because the search budget was spent.

    Raises:
        Violation: The history is not linearizable.
    """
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
