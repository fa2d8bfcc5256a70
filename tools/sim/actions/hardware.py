"""Faults of the flash, the processor, the receive buffer and the clock of a node."""

from raftnow.tools.sim.actions.action import Actions, action
from raftnow.tools.sim.hardware.radio import RXBUF_BYTES
from raftnow.tools.sim.node import SimulatedNode

_HEALED_WRITE_US = 2000  # After repair(), a flash write takes at most this long.


class HardwareActions(Actions):
    """The actions of `World.hardware`."""

    @action("crash A in write N")
    def crash_in_write(self, node_id: int, writes: int) -> None:
        """Cut the node's power during its N-th flash write from now."""
        self.nodes[node_id].flash_faults.cut_at_sync = writes

    @action("tear A..")
    def tear(self, node_id: int) -> None:
        """Enable torn writes: a power cut during a write leaves part of the data on flash."""
        self.nodes[node_id].flash_faults.tears = True

    @action("stall A TIME")
    def stall(self, node_id: int, ms: float) -> None:
        """Pause the node's processor for this time. Its radio still receives frames."""
        self.nodes[node_id].stall(ms)

    @action("slow A TIME", "slow A TIME SHARE TIME")
    def slow(self, node_id: int, ms: float, stall_share: float = 0.0, stall_ms: float = 0) -> None:
        """Set the duration of each flash write on the node. With SHARE, that share of the writes is
        delayed further by the second TIME.
        """
        faults = self.nodes[node_id].flash_faults
        faults.write_us = round(ms * 1000)
        faults.stall_us = round(stall_ms * 1000)
        faults.stall = stall_share

    @action("sectors A N")
    def sectors(self, node_id: int, count: int) -> None:
        """At the node's next boot, move its journal from memory to a ring of N flash sectors."""
        self.nodes[node_id].sectors = count

    @action("rxbuf A N")
    def rxbuf(self, node_id: int, size: int) -> None:
        """Set the size of the node's receive buffer to N bytes."""
        self.nodes[node_id].radio.rxbuf_limit = size

    @action("skip TIME")
    def skip(self, ms: float) -> None:
        """Move all clocks forward by this time, without running any events."""
        self.environment.skipped_us += round(ms * 1000)

    @action("advance clock A TIME")
    def advance_clock(self, node_id: int, ms: float) -> None:
        """Move the node's clock forward by this time. This makes lease reads unsafe."""
        self._shift_clock(self.nodes[node_id], ms)

    @action("stop clock A TIME")
    def stop_clock(self, node_id: int, ms: float) -> None:
        """Stop the node's clock for this time. This makes lease reads unsafe."""
        self._shift_clock(self.nodes[node_id], -ms)

    def _shift_clock(self, node: SimulatedNode, ms: float) -> None:
        if node.alive:
            for observer in self.environment.observers:
                observer.clock_jumped(ms)
            node.clock.shift(ms)
            node.wake()

    @action("age A TIME")
    def age(self, node_id: int, left_ms: float) -> None:
        """Make the node boot as if it had run for 12 days: after this time, its epoch ends and its
        clock passes 2**30 ms. The numbers of its reads wrap soon too.
        """
        self.nodes[node_id].epoch_left_ms = round(left_ms)

    def repair(self, node: SimulatedNode) -> None:
        """Undo the faults of the flash and of the receive buffer of `node`."""
        faults = node.flash_faults
        faults.cut_at_sync = 0  # Cancels a pending `crash_in_write`.
        faults.stall = 0.0
        faults.write_us = min(faults.write_us, _HEALED_WRITE_US)
        node.radio.rxbuf_limit = RXBUF_BYTES
