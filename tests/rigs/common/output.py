"""Collects the console output of simulated nodes."""

from raftnow.tools.sim.node import SimulatedNode
from raftnow.tools.sim.observer import Observer


class Output(Observer[SimulatedNode]):
    """An observer that keeps what the nodes print in `lines`, as (node id, text)."""

    def __init__(self) -> None:
        self.lines: list[tuple[int, str]] = []

    def printed(self, node: SimulatedNode, text: str) -> None:
        self.lines.append((node.id, text))
