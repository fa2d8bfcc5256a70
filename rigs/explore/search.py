"""Breadth-first search of the state space, on all CPU cores.

It records the first transition into each state, so a violation comes with a shortest path.
"""

import functools
import time
from collections.abc import Callable
from hashlib import blake2b

from rigs.explore.model import CRASH, PROPOSE, Broken, StateSpace, describe, dump, load
from rigs.workers import workers

_CHUNK = 500  # states per task of a worker process
BUDGET = {
    "timeout": 2,
    "propose": 2,
    "crash": 1,
    "duplicate": 1,
    "beat": 1,
    "lose_quorum": 1,
}


def explore(
    states: int = 1_500_000,
    seconds: float = 600,
    budget: dict[str, int] = BUDGET,
    on_progress: Callable[[str], object] = print,
) -> dict:
    """Explore until `states` states are visited, `seconds` have passed, or no state is left.

    Returns:
        The JSON report. The search has visited every state that is fewer than `depth` actions away.
        `full_paths` counts the states that follow an election, two proposals and a restart. If `ok`
        is false, there is a `violation` with its `path`.
    """
    began_s = time.perf_counter()
    root = StateSpace(budget).initial()
    # key -> (key of the predecessor, index of the action, index of the successor)
    came_by: dict[int, tuple | None] = {_key(root): None}
    level = [root]
    known = 0
    depth = 0
    full = 0
    transitions = 0
    broken = None
    over = False
    expand = functools.partial(_expand, tuple(budget.items()))

    with workers() as pool:
        while level and not over:
            chunks = [level[at : at + _CHUNK] for at in range(0, len(level), _CHUNK)]
            level = []
            for expanded in pool.map(expand, chunks):
                for raw, is_full, successors, failure in expanded:
                    known += 1
                    if is_full:
                        full += 1
                    key = _key(raw)
                    if failure and not broken:
                        broken = key, *failure
                    for step, after in successors:
                        transitions += 1
                        after_key = _key(after)
                        if after_key not in came_by:
                            came_by[after_key] = key, *step
                            level.append(after)
                is_out_of_time = time.perf_counter() - began_s >= seconds
                over = broken is not None or known >= states or is_out_of_time
                if over:
                    break
            else:
                on_progress(f"depth {depth}: {known} states, {transitions} transitions")
                depth += 1

    took_s = time.perf_counter() - began_s
    result = {
        "ok": broken is None,
        "states": known,
        "depth": depth,
        "complete": not over,
        "full_paths": full,
        "transitions": transitions,
        "seconds": round(took_s, 1),
        "states_per_second": round(known / took_s),
        "budget": budget,
    }
    if broken is not None:
        key, number, violation = broken
        result["violation"] = violation
        result["path"] = _path(StateSpace(budget), came_by, key, number)
    return result


def _key(state: bytes) -> int:
    """Return a 64-bit hash of `state`, which the search stores instead of the state."""
    return int.from_bytes(blake2b(state, digest_size=8).digest(), "little")


@functools.cache
def _model_for(budget: tuple[tuple[str, int], ...]) -> StateSpace:
    """Return the model for `budget`. Each worker process builds it only once."""
    return StateSpace(dict(budget))


def _expand(budget: tuple[tuple[str, int], ...], states: list[bytes]) -> list[tuple]:
    """Compute the successors of `states`.

    Returns:
        For each state, a tuple of:
        - the state itself;
        - whether it counts for `full_paths`;
        - a list of ((index of the action, index of the successor), successor);
        - its first failure as (index of the action or None, violation), or None.
    """
    model = _model_for(budget)
    found = []
    for raw in states:
        state = load(raw)
        successors = []
        failure = None
        try:
            model.check_progress(state)
        except (Broken, AssertionError) as error:
            failure = None, str(error) or repr(error)

        for number, action in enumerate(model.actions(state)):
            try:
                for which, (_, after) in enumerate(model.successors(state, action)):
                    successors.append(((number, which), dump(after)))
            except (Broken, AssertionError) as error:
                if failure is None:
                    failure = number, str(error) or repr(error)

        _, _, spent, leaders, _ = state
        is_full = bool(leaders) and spent[CRASH] >= 1 and spent[PROPOSE] >= 2
        found.append((raw, is_full, successors, failure))
    return found


def _path(
    model: StateSpace, came_by: dict[int, tuple | None], key: int, last: int | None
) -> list[str]:
    """Describe the actions that lead to the state with this key, followed by action `last` if
    given.
    """
    steps = []
    while (transition := came_by[key]) is not None:
        key, *step = transition
        steps.append(step)

    state = load(model.initial())
    path = []
    for number, which in reversed(steps):
        action = model.actions(state)[number]
        how, state = model.successors(state, action)[which]
        path.append(describe(action, how))
    if last is not None:
        path.append(describe(model.actions(state)[last], ""))
    return path
