"""The Wi-Fi of a simulated node and of a virtual board behaves as the chip's driver did."""

import inspect

import pytest

from raftnow.tools.sim.world import World
from tests.support import wifi_cases
from tests.support.wifi_cases import CASES, NETWORK

ON_A_VIRTUAL_BOARD = """
import network, time

class Board:
    wlan = network.WLAN(network.STA_IF)
    now_ms = staticmethod(time.ticks_ms)
    sleep_ms = staticmethod(time.sleep_ms)

    def move_router(self, channel):
        network._chip.settings["wifi"]["channel"] = channel

Board.wlan.active(True)
"""


class SimulatedBoard:
    """A simulated node whose firmware leaves its Wi-Fi alone."""

    def __init__(self) -> None:
        self._world = World(seed=1, nodes=1, settings={"app_wifi": True})
        self._world.network.ssid, self._world.network.key = NETWORK
        self._world.run(1000)
        self._clock = self._world.nodes[1].clock
        # The world does not run again. From here on, `sleep_ms` advances the node's own clock.
        self._clock.begin_work(self._world.now_us)
        self.wlan = self._world.nodes[1].radio.router.wlan
        self.now_ms = self._clock.now_ms
        self.move_router = self._world.set_router
        self.move_router(6)

    def sleep_ms(self, ms: int) -> None:
        self._clock.elapsed_us += 1000 * ms


@pytest.mark.parametrize("case", CASES)
def test_wifi_of_a_simulated_node_behaves_like_the_real_driver(case):
    case(SimulatedBoard())


@pytest.mark.slow
@pytest.mark.needs("virtual boards")
@pytest.mark.parametrize("case", CASES)
def test_wifi_of_a_virtual_board_behaves_like_the_real_driver(boards, case):
    source = inspect.getsource(wifi_cases) + ON_A_VIRTUAL_BOARD
    router = {"ssid": NETWORK[0], "key": NETWORK[1], "channel": 6}
    boards.boot_to_repl("A", files={"cases.py": source}, wifi=router)
    # "passed" is typed in two parts, so that the REPL's echo of this line does not contain the
    # word.
    output = boards.ask("A", f"import cases; cases.{case.__name__}(cases.Board()); 'pass' + 'ed'")

    assert "passed" in output
