"""What a user feels of a write: the time from a button press on one node to the lamp on another."""

from raftnow.tools.sim.board.app_node import CLICK_MS, AppNode
from raftnow.tools.sim.observer import Observer
from raftnow.tools.sim.timing import FAST_FLASH_MHZ, FLASH_MHZ
from rigs.bench.cluster import BenchCluster, spread

_BUTTON = 0
_APP = b"""
import asyncio

from machine import Pin


async def follow(cluster, lamp):
    async for _, is_on in cluster.watch("lamp"):
        lamp.value(bool(is_on))


async def main(cluster):
    lamp, button = Pin(2, Pin.OUT), Pin(0, Pin.IN, Pin.PULL_UP)
    asyncio.create_task(follow(cluster, lamp))
    was_up = True
    while True:
        is_up = button.value()
        if was_up and not is_up:
            await cluster.set("lamp", not lamp.value())
        was_up = is_up
        await asyncio.sleep(0.01)
"""


class _TimedNode(AppNode, Observer):
    """A node whose app shares its processor: as on a board, it runs after each step."""

    switched_us = 0  # when the app last changed an output

    def give_app_a_turn(self):
        self.wake()

    def boot(self):
        super().boot()
        self.world.observers.append(self)
        replica = self.running.replica
        propose = replica.propose

        def call_and_propose(command, answer, fence=b""):
            self._charge("call")
            return propose(command, answer, fence)

        replica.propose = call_and_propose

    def step(self):
        deadline_ms = super().step()
        self.platform.step({"lamps": _APP})
        return deadline_ms

    def output_changed(self, node) -> None:
        if node is self:
            self._charge("return")
            self.switched_us = self.clock.time_us

    def _charge(self, kind: str) -> None:
        assert self.processor is not None
        self.processor.charge(kind, 1)


class _LampCluster(BenchCluster):
    def press(self) -> float:
        """Click a follower's button, and return the ms until another follower's lamp switches."""
        world = self.world
        pressed, lit = (world.nodes[each] for each in world.random.sample(self.followers(), 2))
        assert isinstance(pressed, _TimedNode) and isinstance(lit, _TimedNode)
        world.run(world.random.uniform(200, 300))
        began_us = world.now_us
        pressed.set_input(_BUTTON, 1)
        world.run(CLICK_MS)
        pressed.set_input(_BUTTON, 0)
        self.wait(lambda: lit.switched_us > began_us)
        return (lit.switched_us - began_us) / 1000


def button_to_lamp(presses=60, nodes=5, speeds=(FLASH_MHZ, FAST_FLASH_MHZ)):
    """The time in ms from a button press on one follower until the lamp on another has switched.

    The app polls the button every 10 ms, calls `set`, and follows the key with `watch`. Resuming
    from `watch` is charged like resuming from `set`, and the app's own lines take no time.
    """
    rows = []
    for flash_mhz in speeds:
        cluster = _LampCluster(nodes, kind=_TimedNode, flash_mhz=flash_mhz)
        cluster.warm_up()
        times_ms = [cluster.press() for _ in range(presses)]
        rows.append({"nodes": nodes, "flash_mhz": flash_mhz} | spread("lamp", times_ms))
    return {"rows": rows}
