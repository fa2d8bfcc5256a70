"""The process that simulates the radio medium between virtual boards, in real time.

`python -m rigs.virtual.air_process [SEED]` opens a loopback UDP port, prints its number, and then
forwards frames between the boards according to tools.sim.air.Air.

rigs/virtual/air.py controls it through standard input. When that is closed, it kills all boards by
process id and exits, so that no board is orphaned, even one stuck in a busy loop.
"""

import ast
import os
import random
import select
import signal
import socket
import sys
import time

from raftnow.tools.sim.air import Air
from rigs.virtual import airlink


def now_us():
    return time.monotonic_ns() // 1000


class AirProcess:
    """The medium's event loop. Its public methods, and those of Air, can be called remotely."""

    def __init__(self, rng):
        self._air = Air(rng)
        self._socket = socket.socket(socket.AF_INET, socket.SOCK_DGRAM)
        self._socket.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4 << 20)
        self._socket.bind(("127.0.0.1", 0))
        self._socket.setblocking(False)
        self._boards = {}  # MAC -> address of its socket
        self._watched = set()
        self._input = b""

    # Remote calls

    def watch(self, pid):
        self._watched.add(pid)

    def drop(self, pid, mac):
        """Stop watching the terminated process `pid`, and switch its station off."""
        self._watched.discard(pid)
        if mac in self._air.stations:
            self._air.station(mac, self._air.stations[mac].medium.channel, False)

    def jam(self, seconds):
        self._air.jam(now_us(), now_us() + int(1e6 * seconds))

    def calm(self):
        self._air.calm(now_us())

    # The main loop

    def _run(self):
        """Run the event loop until standard input is closed."""
        print(self._socket.getsockname()[1], flush=True)
        is_open = True
        while is_open:
            due_us = self._air.next_us()
            timeout = None if due_us is None else max(0, due_us - now_us()) / 1e6
            readable, _, _ = select.select([self._socket, 0], [], [], timeout)
            if self._socket in readable:
                self._receive()
            self._deliver()
            if 0 in readable:
                is_open = self._handle()
        for pid in self._watched:
            try:
                os.kill(pid, signal.SIGKILL)
            except ProcessLookupError:
                pass

    def _handle(self):
        """Execute the requests on standard input. Return False if it is closed."""
        chunk = os.read(0, 65536)
        *lines, self._input = (self._input + chunk).split(b"\n")
        for line in lines:
            name, args, keywords = ast.literal_eval(line.decode())
            try:
                method = getattr(self, name, None) or getattr(self._air, name)
                answer = method(*args, **keywords), None
            except (ValueError, LookupError, TypeError) as error:
                answer = None, str(error)
            print(answer, flush=True)
        return bool(chunk)

    def _receive(self):
        # Limit the batch size, so that due frames are delivered on time.
        for _ in range(64):
            try:
                datagram, address = self._socket.recvfrom(65536)
            except (BlockingIOError, ConnectionError):
                return
            kind = datagram[0] if datagram else 0
            if kind == airlink.SEND:
                self._send(datagram, address)
            elif kind == airlink.STATE:
                self._state(datagram, address)
            elif kind == airlink.WAKE:
                self._post(address, datagram)

    def _state(self, datagram, address):
        mac, channel, flags = airlink.unpack_state(datagram)
        station = self._air.station(mac, channel, bool(flags & airlink.RADIO))
        station.rate = airlink.RATES.get(flags >> airlink.RATE_SHIFT, 1)
        self._boards[mac] = address

    def _send(self, datagram, address):
        src, serial = airlink.unpack_send(datagram)
        station = self._air.stations.get(src)
        if station is None or not station.on:
            return
        payload = datagram[airlink.SEND_HEADER :]
        self._air.submit(now_us(), src, len(payload), (address, serial, payload))

    def _deliver(self):
        for at_us, sent, receivers, done in self._air.advance(now_us()):
            address, serial, payload = sent.token
            for receiver, rssi in receivers:
                frame = airlink.pack_frame(at_us, rssi, sent.sender.mac, payload)
                self._post(self._boards[receiver], frame)
            if done:
                self._post(address, airlink.pack_sent(serial))

    def _post(self, address, datagram):
        try:
            self._socket.sendto(datagram, address)
        except (BlockingIOError, ConnectionError):
            pass  # the board has just exited, or is not reading


if __name__ == "__main__":
    AirProcess(random.Random(int(sys.argv[1]) if len(sys.argv) > 1 else None))._run()
