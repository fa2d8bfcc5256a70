"""The radio medium between virtual boards, including fault injection.

It forwards frames between the boards' UDP sockets (airlink.py), according to
tools.sim.medium.air.Air.
"""

import contextlib
import random
import socket
from typing import Any

from raftnow.tools.sim.medium.air import Air
from tests.rigs.portable import airlink
from tests.rigs.simulated_time.clock import NEVER, Clock


class VirtualAir:
    """The radio medium, a task of `clock`.

    Args:
        clock: The boards' clock.
        macs: {board name: MAC}. The caller may add boards to it later.
        seed: The random seed.

    Attributes:
        port: The UDP port to which boards send.
    """

    def __init__(self, clock: Clock, macs: dict[str, bytes], seed: int | None = None) -> None:
        self._clock = clock
        self._macs = macs
        self._air = Air(random.Random(seed))
        # Maps each board's MAC address to the address of its socket.
        self._addresses = {}
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 << 20)
        self._socket.bind(("127.0.0.1", 0))
        self._socket.setblocking(False)
        self.port = self._socket.getsockname()[1]
        clock.add(self)

    def close(self) -> None:
        self._clock.remove(self)
        self._socket.close()

    def call(self, name: str, *args: object) -> Any:
        """Bring the medium up to date, and call the method `name` with `args`.

        The method is looked up on this object first, and then on the simulator's `Air`.
        """
        with self._clock.lock:
            self.run()
            owner = self if hasattr(self, name) else self._air
            return getattr(owner, name)(*args)

    def partition(self, groups: list[list[str]]) -> None:
        """Deliver frames only within each group. A board may be in several groups, or in none."""
        with self._clock.lock:
            self._air.partition([[self._macs[name] for name in group] for group in groups])

    def heal(self) -> None:
        """Remove the partition."""
        with self._clock.lock:
            self._air.heal()

    # --- methods to use through `call` ---

    def switch_off(self, mac: bytes) -> None:
        """Switch a board's radio off. Do nothing if the board has sent no radio state yet."""
        if mac in self._addresses:
            channel = self._air.stations[mac].medium.channel
            self._air.station(mac, channel, on=False)

    def airtimes_us(self) -> dict[bytes, int]:
        """Return {MAC: the total airtime of the frames that the board has sent}."""
        return {mac: station.airtime_us for mac, station in self._air.stations.items()}

    def jam(self, seconds: float) -> None:
        self._air.jam(self._clock.now_us, self._clock.now_us + int(1e6 * seconds))

    def calm(self) -> None:
        self._air.calm(self._clock.now_us)

    # --- tests.rigs.simulated_time.clock.Task ---

    def waits_for(self) -> tuple[float, list[socket.socket]]:
        """Tell the clock when to call `run`: at the next event, or when the socket is readable."""
        return self._air.next_us() or NEVER, [self._socket]

    def run(self) -> None:
        """Handle the boards' datagrams, and deliver the frames and confirmations that are due."""
        # Read all waiting datagrams. An empty socket raises BlockingIOError.
        with contextlib.suppress(BlockingIOError):
            while True:
                self._handle(*self._socket.recvfrom(65536))

        for at_us, sent, receivers, done in self._air.advance(self._clock.now_us):
            address, serial, payload = sent.token
            for receiver, rssi in receivers:
                frame = airlink.pack_frame(at_us, rssi, sent.sender.mac, payload)
                self._socket.sendto(frame, self._addresses[receiver])
            if done:
                # Tell the sender that its radio has sent the frame.
                self._socket.sendto(airlink.pack_sent(serial), address)

    def _handle(self, datagram: bytes, address: tuple) -> None:
        """Handle a board's datagram: a frame to send, a new radio state, or a wake-up to echo."""
        kind = datagram[0] if datagram else 0
        if kind == airlink.SEND:
            src, serial = airlink.unpack_send(datagram)
            payload = datagram[airlink.SEND_HEADER :]
            is_known_board = src in self._addresses
            if is_known_board and self._air.stations[src].on:
                # The air hands this token back to `run`, when the frame is due.
                token = (address, serial, payload)
                self._air.submit(self._clock.now_us, src, len(payload), token)
        elif kind == airlink.STATE:
            mac, channel, flags = airlink.unpack_state(datagram)
            station = self._air.station(mac, channel, bool(flags & airlink.RADIO))
            # The default rate is 1 Mbit/s.
            station.rate = airlink.RATES.get(flags >> airlink.RATE_SHIFT, 1)
            self._addresses[mac] = address
        elif kind == airlink.WAKE:
            self._socket.sendto(datagram, address)
