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
        `full_paths` counts the states reached via an election, two proposals and a restart. If `ok`
        is false, there is a `violation` with its `path`.
    """
    began_s = time.perf_counter()
    root = StateSpace(budget).initial()
    # This maps the key of each state to how it was reached: (key of the predecessor, index of the
    # action, index of the successor).
    predecessors: dict[int, tuple | None] = {_key(root): None}
    frontier = [root]
    visited = 0
    depth = 0
    full_paths = 0
    transitions = 0
    first_failure = None
    must_stop = False
    expand = functools.partial(_expand, tuple(budget.items()))

    with workers() as pool:
        # The search is breadth-first: each round expands all states of one depth, in parallel.
        while frontier and not must_stop:
            chunks = [frontier[at : at + _CHUNK] for at in range(0, len(frontier), _CHUNK)]
            frontier = []
            for expansions in pool.map(expand, chunks):
                for state, is_full_path, successors, failure in expansions:
                    visited += 1
                    if is_full_path:
                        full_paths += 1
                    key = _key(state)
                    if failure and not first_failure:
                        first_failure = key, *failure
                    for step, successor in successors:
                        transitions += 1
                        successor_key = _key(successor)
                        if successor_key not in predecessors:
                            predecessors[successor_key] = key, *step
                            frontier.append(successor)
                is_out_of_time = time.perf_counter() - began_s >= seconds
                must_stop = first_failure is not None or visited >= states or is_out_of_time
                if must_stop:
                    break
            if not must_stop:
                on_progress(f"depth {depth}: {visited} states, {transitions} transitions")
                depth += 1

    took_s = time.perf_counter() - began_s
    result = {
        "ok": first_failure is None,
        "states": visited,
        "depth": depth,
        "complete": not must_stop,
        "full_paths": full_paths,
        "transitions": transitions,
        "seconds": round(took_s, 1),
        "states_per_second": round(visited / took_s),
        "budget": budget,
    }
    if first_failure is not None:
        key, action_index, violation = first_failure
        result["violation"] = violation
        result["path"] = _describe_path(StateSpace(budget), predecessors, key, action_index)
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
        - whether the path to it has an election, a crash and two proposals (for `full_paths`);
        - a list of ((index of the action, index of the successor), successor);
        - its first failure as (index of the action, violation), or None if nothing failed.
          The index is None if the state itself has failed `check_progress`.
    """
    model = _model_for(budget)
    expansions = []
    for raw in states:
        state = load(raw)
        successors = []
        failure = None
        try:
            model.check_progress(state)
        except (Broken, AssertionError) as error:
            failure = None, _describe_violation(error)

        for action_index, action in enumerate(model.actions(state)):
            try:
                for successor_index, (_, after) in enumerate(model.successors(state, action)):
                    successors.append(((action_index, successor_index), dump(after)))
            except (Broken, AssertionError) as error:
                if failure is None:
                    failure = action_index, _describe_violation(error)

        _, _, spent, leaders, _ = state
        has_had_election = bool(leaders)
        is_full_path = has_had_election and spent[CRASH] >= 1 and spent[PROPOSE] >= 2
        expansions.append((raw, is_full_path, successors, failure))
    return expansions


def _describe_violation(error: Exception) -> str:
    """Return the error's message, or its repr if it has no message, as after a bare `assert`."""
    return str(error) or repr(error)


def _describe_path(
    model: StateSpace, predecessors: dict[int, tuple | None], key: int, failed_action: int | None
) -> list[str]:
    """Return a description of each action from the initial state to the state with this `key`.

    `failed_action` is the index of one more action to append, or None.
    """
    # Walk back to the initial state, and then replay the steps forwards.
    steps = []
    while (transition := predecessors[key]) is not None:
        key, *step = transition
        steps.append(step)

    state = load(model.initial())
    path = []
    for action_index, successor_index in reversed(steps):
        action = model.actions(state)[action_index]
        power_cut, state = model.successors(state, action)[successor_index]
        path.append(describe(action, power_cut))
    if failed_action is not None:
        path.append(describe(model.actions(state)[failed_action], power_cut=""))
    return path
