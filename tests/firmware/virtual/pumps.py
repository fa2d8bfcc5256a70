"""Virtual boards whose app drives an output that only one of them may switch on."""

from tests.rigs.common.lock_apps import OUTPUT
from tests.rigs.virtual.cluster import VirtualCluster
from tests.support.harness.waiting import wait_until


class Pumps(VirtualCluster):
    """Virtual boards that run `source`, one of which has switched its output on."""

    def __init__(self, source: str, nodes: int = 1):
        super().__init__("test-leaving", nodes=nodes, app=source)
        try:
            wait_until(self.active_boards)
        except BaseException:
            self.__exit__()
            raise

    def active_boards(self) -> list[str]:
        """Return the names of the boards whose output is on."""
        names = map(self.board, self.cluster.initial_nodes)
        return [name for name in names if self.boards.level(name, OUTPUT)]

    def console_after_restart(self) -> str:
        """Wait until node 1 has restarted and a pump is on again. Return node 1's console text."""
        # A node prints ", up" at each start.
        wait_until(lambda: self.console(1).count(", up") > 1)
        wait_until(self.active_boards)
        return self.console(1)
