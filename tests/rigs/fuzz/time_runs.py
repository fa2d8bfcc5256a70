"""The time of day in the runs of tests.rigs.fuzz.api_runs, in which apps now and then set it.

    api time   `time()` is None, or within the documented bound of a time that was set. Once it is
               known, it stays so until the node restarts. A fallback never replaces another kind
               of setting. After the faults, all nodes have the best setting that any had kept.

A *setting* is one call of `set_time`. It is a *fallback* if the calling node did not know the time.
The settings are at least a day apart, so a node's time shows which setting the node follows.
"""

from random import Random
from typing import NamedTuple

from raftnow.firmware.api.cluster import Cluster
from raftnow.firmware.services.time_of_day import FIRST_S
from raftnow.tools.sim.node import SimulatedNode
from raftnow.tools.sim.world import World

_DAY_S = 86_400
_DAYS = 12_000
# docs/reference/app-environment.md states the next three bounds. The clock may lose
# `_HANDOVER_S` whenever one node passes the time on to another.
_HANDOVER_S = 0.3
# If the time is set twice within this interval, either value may win.
_CLOSE_S = 1
# The clocks of nodes that are in contact with the leader differ by at most this much.
_AGREE_S = 1
# A frame's `seq` also serves as its timestamp. In a burst of frames, `seq` runs ahead of the
# sender's clock, so this much extra error is allowed.
_BURST_S = 0.05


class _Setting(NamedTuple):
    """A call of `set_time`, and the world's time, boots and clock jumps at that moment."""

    unix_s: int
    at_s: float
    boots: int
    jumped_s: float
    is_fallback: bool

    def rank(self, bonus_s: float = 0) -> tuple[bool, float]:
        """Return a sort key. All nodes must adopt the setting with the greatest key.

        A regular setting beats any fallback. Between two of the same kind, age decides, and this
        setting gets an advantage of `bonus_s` seconds.
        """
        # Of two fallbacks, the older wins. Of two regular settings, the newer wins.
        precedence_s = -self.at_s if self.is_fallback else self.at_s
        return not self.is_fallback, precedence_s + bonus_s


class TimeChecker:
    """The check of one `world`.

    Attributes:
        jumped_s: The sum of all jumps of the nodes' clocks, which the bound does not cover.
    """

    def __init__(self, world: World) -> None:
        self.jumped_s = 0.0
        self._world = world
        # {day, counted from FIRST_S: the call of `set_time` that set the clock to that day}
        self._settings: dict[int, _Setting] = {}
        # Maps (node id, boot) to the setting that the node has followed last.
        self._followed: dict[tuple[int, int], _Setting] = {}
        self._kept: _Setting | None = None

    async def set_time(self, cluster: Cluster, random: Random) -> None:
        """Set the time to noon of a random day, unless that day has been used before.

        No two calls use the same day, so a node's date shows which call its time comes from.
        """
        day = random.randrange(_DAYS)
        if day not in self._settings:
            unix_s = FIRST_S + _DAY_S * day + _DAY_S // 2
            self._settings[day] = _Setting(
                unix_s,
                at_s=self._now_s(),
                boots=self._total_boots(),
                jumped_s=self.jumped_s,
                is_fallback=cluster.time() is None,
            )
            await cluster.set_time(unix_s)

    def check(self, node: SimulatedNode, cluster: Cluster) -> None:
        """Check the time that the app of `node` sees now. Raises Violation."""
        unix_s = cluster.time()
        boot = (node.id, node.boots)
        if unix_s is None:
            knew_time_before = boot in self._followed
            if knew_time_before:
                raise self._world.violation("api time", f"node {node.id} has lost the time")
            return

        # A "setting" is one call of `set_time`. Each has its own day, so the date identifies it.
        setting = self._settings.get((unix_s - FIRST_S) // _DAY_S)
        if setting is None:
            facts = f"node {node.id} has the time {unix_s}, which nobody has set"
            raise self._world.violation("api time", facts)
        previous = self._followed.get(boot, setting)
        if setting.is_fallback and not previous.is_fallback:
            raise self._world.violation("api time", f"node {node.id} prefers a fallback")
        self._followed[boot] = setting

        elapsed_s = self._now_s() - setting.at_s
        shown_elapsed_s = unix_s - setting.unix_s
        error_s = shown_elapsed_s - elapsed_s
        # In a handover, one node passes the time to another. At worst, the time has gone through
        # all nodes in a chain, with one more handover for each restart.
        restarts = self._total_boots() - setting.boots
        handovers = len(self._world.nodes) - 1 + restarts
        drift_s = self._drift_s(setting) + _BURST_S
        # Drift can put the clock ahead or behind. Two more errors can only put it behind: each
        # handover loses time, and `time()` rounds down by up to 1 s.
        lag_max_s = drift_s + _HANDOVER_S * handovers + 1
        if not -lag_max_s <= error_s <= drift_s:
            facts = f"the time of node {node.id} is wrong by {error_s:.2f} s"
            raise self._world.violation("api time", facts)

    def note_kept(self) -> None:
        """Remember the highest-ranking setting that any running node follows, for `has_spread`.

        Call this only when no more power cuts will follow, because a cut could erase the setting.
        """
        kept = [self._followed.get((node.id, node.boots)) for node in self._world.alive()]
        self._kept = max(filter(None, kept), key=_Setting.rank, default=None)

    def has_spread(self, clusters: list[Cluster]) -> bool:
        """Return True if all nodes have adopted the setting that `note_kept` has remembered.

        A setting that ranks higher, or was made at nearly the same time, is accepted too.
        """
        if self._kept is None:
            # No running node knew the time, so there is nothing to spread.
            return True
        times = [time for cluster in clusters if (time := cluster.time()) is not None]
        some_node_lacks_time = len(times) < len(clusters)
        if some_node_lacks_time or max(times) - min(times) > _AGREE_S:
            return False

        day = (times[0] - FIRST_S) // _DAY_S
        setting = self._settings[day]
        # The nodes know the age of a setting only roughly, because of handovers and drift. So if
        # two settings were made less than `close_s` apart, either may win.
        close_s = _CLOSE_S + _HANDOVER_S * len(clusters) + 2 * self._drift_s(setting)
        return setting.rank(bonus_s=close_s) >= self._kept.rank()

    def _drift_s(self, setting: _Setting) -> float:
        """Return the largest error that clock drift and jumps can have caused since `setting`."""
        age_s = self._now_s() - setting.at_s
        drifted_s = age_s * self._world.drift_ppm / 1e6
        jumped_since_s = self.jumped_s - setting.jumped_s
        return drifted_s + jumped_since_s

    def _now_s(self) -> float:
        return self._world.real_us / 1e6

    def _total_boots(self) -> int:
        return sum(node.boots for node in self._world.nodes.values())
