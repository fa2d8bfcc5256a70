"""The kinds of fuzz runs. Each injects random faults, clears them, and then has a last phase."""

from collections.abc import Callable
from contextlib import AbstractContextManager
from dataclasses import dataclass
from functools import partial
from random import Random
from typing import Any

from raftnow.tools.sim.faults import RandomFaults
from raftnow.tools.sim.timing import MHZ
from raftnow.tools.sim.world import World
from rigs.fuzz import (
    api_runs,
    endurance,
    expiry_runs,
    fixed_house,
    output_runs,
    overload_runs,
    router_runs,
)

HOUSEHOLD = "household"  # its runs have their own steps instead of faults and a last phase


@dataclass(frozen=True)
class Profile:
    """A kind of fuzz run.

    Attributes:
        share: How many runs of a block have this profile. A block has the sum of all shares.
        summary: What is special about it, for the documentation.
        new_world: A factory that takes the arguments of World.
        new_faults: A factory that takes the world, the seconds and `only`, like RandomFaults.
        sizes: The cluster sizes, which consecutive seeds take in turn.
        has_small_limits: False for the default settings of the log, the store and the timers.
        mhz: The processor frequency of the nodes, or 0 if their work takes no time.
        has_partition: With `mhz`: see Timing.
        last_phase: Called with the world and the seconds of faults. The context encloses the run,
            and yields an object with `play` and `expired`, like Endurance.
        timers: The long timers that expire in some of its runs.
    """

    share: int
    summary: str
    new_world: Callable[..., World] = World
    new_faults: Callable[..., Any] = RandomFaults
    sizes: tuple[int, ...] = (3, 5, 7)
    has_small_limits: bool = True
    mhz: int = 0
    has_partition: bool = False
    last_phase: Callable[..., AbstractContextManager] = partial(endurance.last_phase, 0)
    timers: tuple[str, ...] = ()


def _world_of(run: Callable[..., Any]) -> Callable[..., World]:
    """Return a factory of the world that a `run` creates and observes."""
    return lambda seed, **options: run(seed, **options).world


PROFILES = {
    "basic": Profile(15, "Only the faults. The nodes' work takes no time"),
    "house": Profile(
        10,
        "Afterwards, some links stay missing or one-way, and every node must write",
        sizes=(5, 7, 5, 4),
        has_small_limits=False,  # short timers would change the voters for which the house is built
        last_phase=fixed_house.last_phase,
    ),
    "expiry": Profile(
        3,
        "Like `api`, with keys that expire, lock timeouts and events",
        new_world=_world_of(expiry_runs.ExpiryRun),
        new_faults=api_runs.new_faults,
        sizes=(3, 5, 3),
        last_phase=api_runs.last_phase,
    ),
    "timed": Profile(44, "The nodes' work takes as long as on an ESP32", mhz=MHZ),
    "endurance": Profile(
        27,
        "A short endurance phase follows",
        last_phase=partial(endurance.last_phase, endurance.SHORT_S),
    ),
    "long": Profile(
        3,
        "Default settings, and an endurance phase that outlasts every timer",
        sizes=(3, 5, 3),  # the cost is quadratic in the size
        has_small_limits=False,
        last_phase=partial(endurance.last_phase, endurance.LONG_S),
        timers=endurance.TIMERS,
    ),
    "api": Profile(
        6,
        "An app on every node calls the public API",
        new_world=_world_of(api_runs.ApiRun),
        new_faults=api_runs.new_faults,
        last_phase=api_runs.last_phase,
    ),
    HOUSEHOLD: Profile(
        4,
        "A random mix of features, and an owner who follows the guides between the faults",
        sizes=(3, 1, 3, 2, 3, 5, 3, 4, 3),  # of voters
    ),
    "outputs": Profile(
        4,
        "Careful and careless apps switch an output inside a lock",
        new_world=_world_of(output_runs.OutputRun),
        new_faults=output_runs.new_faults,
        sizes=(3, 5, 3),
        has_small_limits=False,  # the store must have space for the lock
        last_phase=output_runs.last_phase,
    ),
    "router": Profile(
        2,
        "Like `timed`, but the router fails, and that may cost no lock. Up to 20 nodes",
        new_world=router_runs.new_world,
        new_faults=router_runs.RouterFaults,
        sizes=router_runs.SIZES,
        has_small_limits=False,
        mhz=MHZ,
        last_phase=router_runs.last_phase,
    ),
    "large": Profile(1, "Like `timed`, with 12 to 20 nodes", sizes=(12, 16, 20), mhz=MHZ),
    "overload": Profile(
        1,
        "12 to 20 nodes write and read without a pause, while groups of them lose power",
        new_faults=overload_runs.Overload,
        sizes=(12, 16, 20),
        has_small_limits=False,
        mhz=MHZ,
        has_partition=True,
    ),
}


def profile_of(seed: int) -> str:
    """Return the name of the profile of `seed`.

    Each block of seeds has exactly the shares of PROFILES, so the cost of a campaign varies little.
    """
    names = [name for name, profile in PROFILES.items() for _ in range(profile.share)]
    block, position = divmod(seed, len(names))
    Random("%d/profiles" % block).shuffle(names)
    return names[position]
