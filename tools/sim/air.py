"""The radio channel between nodes: airtime, carrier sense, collisions, distance, loss, faults.

    air = Air(random.Random(7))                      # or Air(random.Random(7), "radio")
    air.station(A); air.station(B)
    air.submit(now_us, A, 50, token="hello")
    while (due_us := air.next_us()) is not None:
        for at_us, frame, deliveries, done in air.advance(due_us):
            print(frame.token, deliveries)           # "hello", and that B hears it

It has no clock and does no IO: the caller gives it the time in microseconds, and a `random.Random`.
So the same calls with the same seed give the same result. The simulator uses it in virtual time,
virtual boards use it in real time.

`submit` gives a frame to a station's radio. Who receives it is known only when it ends: `next_us`
says when to call again, and `advance` returns what has happened until then. All frames are
broadcast. docs/inside.md describes the model, and what it leaves out.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from heapq import heappop, heappush
from math import dist, log10
from random import Random
from typing import Any, NamedTuple

from raftnow.tools.sim.links import Links, check_probability
from raftnow.tools.sim.rates import RATES, airtime_us

QUEUE_MAX = 32  # frames that wait in a radio; if it is full, it drops the newest
SLOT_US = 9  # of backoff (802.11g)
_NEAR_DBM = -40  # the signal strength if sender or receiver has no position
_SENT_DBM = 20  # ESP-IDF: default maximum
_FIRST_METRE_DB = 40  # loss over the first metre: free space at 2.44 GHz
_DECADE_DB = 30  # loss for each tenfold distance: 20 in free space, 40 with walls
_SENSED_DBM = -82  # carrier sense notices signals from this strength on: 802.11 OFDM CCA
_MARGIN_DB = 10  # a frame that is stronger than another by this much is received, as in ns-2


class Profile(NamedTuple):
    """How stations share a channel."""

    difs_us: int  # the channel must be idle for this long before the backoff begins: 802.11g
    slots: int  # the longest backoff, in slots: 802.11g
    blind_us: int  # a station does not sense a frame that began less than this ago: one slot
    frame_us: int  # the shortest time from one frame of a radio to its next: measured at 54 Mbit/s


PROFILES = {"plain": Profile(0, 0, 0, 0), "radio": Profile(28, 15, SLOT_US, 260)}

# In the same microsecond, frames end before others begin.
_ENDS, _BEGINS = range(2)


@dataclass(eq=False)
class _Medium:
    """A channel."""

    channel: int
    active: list["Frame"] = field(default_factory=list)  # on the air, in the order they began
    busy_us: int = 0  # total time in which any station sent
    busy_until_us: int = 0


@dataclass(eq=False)
class Station:
    """A radio: its channel, the frames that it has to send, and its airtime."""

    mac: bytes
    medium: _Medium | None = None  # its channel
    on: bool = False
    rate: float = 1  # Mbit/s
    position: tuple[float, float] | None = None  # metres; None: it hears all, and all hear it
    queue: deque["Frame"] = field(default_factory=deque)  # the first one waits or is on the air
    slots: int = 0  # backoff slots that it still has to wait
    idle_us: int = 0  # since when the channel is idle for it: the backoff begins DIFS later
    start_us: int = 0  # when the first frame in the queue may begin
    ready_us: int = 0  # when the radio has finished with the last frame
    frames: int = 0  # number of frames that it has sent
    airtime_us: int = 0  # total time that those frames took


@dataclass(eq=False)
class Frame:
    """A frame that waits, or is on the air."""

    sender: Station
    length: int
    token: Any
    order: int  # of frames that may begin at the same moment, the lowest is first
    medium: _Medium | None = None
    begin_us: int | None = None
    end_us: int | None = None
    rate: float | None = None
    listeners: list[Station] = field(default_factory=list)  # stations that the links let it reach
    against: list[Station] = field(default_factory=list)  # stations that send at the same time


class Air(Links):
    """All channels and all stations. MACs are bytes of length 6."""

    def __init__(self, rng: Random, profile: str = "plain"):
        """`profile`: see use()."""
        super().__init__(rng)
        self.stations = {}
        # None, or reach(frame, stations), which returns those stations that the frame may reach.
        self.reach: Callable | None = None
        self._now_us = 0
        self._media = {}  # channel -> _Medium
        self._waiting = []  # Stations with a frame that waits to begin
        self._due_us = None  # when the next frame of _waiting may begin
        self._events = []  # heap of (us, phase, serial, method, argument)
        self._serial = 0
        self._told = []  # what advance() returns next
        self._jammed_us = 0  # until then, all stations sense noise
        self._delay_us = (0, 0)  # shortest and longest extra delay
        self._duplicate = 0.0
        self._levels = {}  # (Station, Station) -> dBm, a cache
        self.use(profile)

    def use(self, profile: str):
        """From now on, stations share a channel without gaps and collisions ("plain"), or as in
        802.11 ("radio")."""
        self.profile = PROFILES[profile]

    # --- stations ---

    def station(
        self, mac: bytes, channel: int = 1, on: bool = True, rate: float | None = None
    ) -> Station:
        """Add a station, or change its channel, power or rate (Mbit/s; None: as before). Returns
        the Station.

        A station that is switched off hears nothing. Frames that wait in its radio are still sent.
        """
        station = self.stations.get(mac)
        if station is None:
            station = self.stations[mac] = Station(bytes(mac))
        station.rate = rate or station.rate
        before = station.medium
        station.medium = self._media.setdefault(channel, _Medium(channel))
        station.on = on
        if before is not station.medium and station in self._waiting:
            self._plan(station)
        return station

    def place(self, mac: bytes, position: tuple[float, float] | None):
        """Put a station at (x, y) metres. With None, it hears all stations, and all hear it."""
        self.stations[mac].position = position
        self._levels.clear()

    # --- frames ---

    def submit(self, now_us: int, src: bytes, length: int, token: Any = None) -> int:
        """Give a frame of `length` payload bytes to the radio of `src`; returns next_us().

        `token`: any value; advance() returns it as Frame.token.
        """
        sender = self.stations[src]
        self._run(now_us)
        frame = Frame(sender, length, token, self._next())
        if len(sender.queue) >= QUEUE_MAX:
            self.lost["overflow"] += 1
            self._told.append((now_us, frame, [], True))
            return now_us
        sender.queue.append(frame)
        self._aim(frame)
        if len(sender.queue) == 1:
            self._contend(sender)
        due_us = self.next_us()
        assert due_us is not None  # at least this frame is pending
        return due_us

    def next_us(self) -> int | None:
        """When to call advance() next; None if nothing is going to happen."""
        if self._told:
            return self._now_us
        return self._events[0][0] if self._events else None

    def advance(self, now_us: int) -> list[tuple[int, Frame, list[tuple[bytes, int]], bool]]:
        """Everything that has happened since the last call, until `now_us`, in order.

        A list of (time in us, Frame, deliveries, done). `deliveries`: (MAC, RSSI in dBm) of the
        stations that receive the frame at that moment. `done`: the sender's radio has finished with
        it; only delayed deliveries may still follow.
        """
        self._run(now_us)
        told, self._told = self._told, []
        return told

    def _run(self, now_us):
        events = self._events
        while events and events[0][0] <= now_us:
            self._now_us, _, _, method, argument = heappop(events)
            method(argument)
        self._now_us = now_us

    def _next(self):
        self._serial += 1
        return self._serial

    def _at(self, at_us, phase, method, argument):
        heappush(self._events, (at_us, phase, self._next(), method, argument))

    def _aim(self, frame):
        """Find the stations that the links let the frame reach."""
        sender = frame.sender
        medium = frame.medium = sender.medium
        stations = self.stations.values()
        listeners = [s for s in stations if s.on and s.medium is medium and s is not sender]
        listeners = [s for s in listeners if self._passes(sender.mac, s.mac)]
        if self.reach is not None:
            listeners = self.reach(frame, listeners)
        frame.listeners = listeners

    # --- carrier sense ---

    def _contend(self, station):
        """Let `station` wait for its channel, with the first frame of its queue."""
        self._waiting.append(station)
        self._plan(station)

    def _plan(self, station):
        """Choose a random backoff, and calculate when it ends."""
        slots = self.profile.slots
        station.slots = self.rng.randrange(slots + 1) if slots else 0
        station.idle_us = max(self._now_us, self._jammed_us)
        self._count_down(station)
        for frame in station.medium.active:
            self._defer(station, frame)
        self._await()

    def _defer(self, station, frame):
        """If `station` senses `frame`, it starts later."""
        if frame.sender is not station:
            if station.start_us < frame.begin_us + self.profile.blind_us:
                return
            if self._level(frame.sender, station) < _SENSED_DBM:
                return
        if station.slots:
            counted_us = max(0, frame.begin_us - station.idle_us - self.profile.difs_us)
            station.slots -= min(station.slots, counted_us // SLOT_US)
        station.idle_us = max(station.idle_us, frame.end_us)
        self._count_down(station)

    def _count_down(self, station):
        start_us = station.idle_us + self.profile.difs_us + station.slots * SLOT_US
        station.start_us = max(start_us, station.ready_us)

    def _await(self):
        """Call _begins() when the first waiting station may begin."""
        due_us = min([station.start_us for station in self._waiting])
        if self._due_us is None or due_us < self._due_us:
            self._due_us = due_us
            self._at(due_us, _BEGINS, self._begins, due_us)

    def _begins(self, due_us):
        if due_us != self._due_us:
            return  # an earlier call has done it
        self._due_us = None
        ready = [station for station in self._waiting if station.start_us == due_us]
        for station in sorted(ready, key=lambda station: station.queue[0].order):
            if station.start_us == due_us:  # else it has sensed one that began just now
                self._waiting.remove(station)
                self._start(station, station.queue[0])
        if self._waiting:
            self._await()

    def _start(self, station, frame):
        """`station` begins to send `frame`."""
        if frame.medium is not station.medium:
            self._aim(frame)  # the sender has changed its channel
        medium, now_us = frame.medium, self._now_us
        frame.rate = station.rate
        frame.begin_us = now_us
        frame.end_us = end_us = now_us + airtime_us(frame.length, frame.rate)
        for other in medium.active:
            if other.end_us > now_us:
                frame.against.append(other.sender)
                other.against.append(station)
        medium.active.append(frame)
        for waiting in self._waiting:
            if waiting.medium is medium:
                self._defer(waiting, frame)
        station.frames += 1
        station.airtime_us += end_us - now_us
        medium.busy_us += max(0, end_us - max(now_us, medium.busy_until_us))
        medium.busy_until_us = max(medium.busy_until_us, end_us)
        self._at(end_us, _ENDS, self._ends, frame)

    # --- reception ---

    def _ends(self, frame):
        heard = []
        for station in frame.listeners:
            if not self._tuned(station, frame):
                continue
            level, reason = self._received(frame, station)
            if reason is None:
                heard.append((station, level))
            else:
                self.lost[reason] += 1
        frame.medium.active.remove(frame)
        self._told.append((self._now_us, frame, self._delivered(frame, heard), True))
        sender = frame.sender
        sender.ready_us = frame.begin_us + self.profile.frame_us
        sender.queue.popleft()
        if sender.queue:
            self._contend(sender)

    def _tuned(self, station, frame):
        return station.on and station.medium is frame.medium

    def _delivered(self, frame, heard):
        """The deliveries that happen now. Delayed ones are scheduled."""
        least_us, most_us = self._delay_us
        if not (most_us or self._duplicate):
            return [(station.mac, level) for station, level in heard]
        deliveries = []
        for station, level in heard:
            for _ in range(1 + (self.rng.random() < self._duplicate)):
                delay_us = self.rng.randint(least_us, most_us)
                if delay_us:
                    late = frame, station, level
                    self._at(self._now_us + delay_us, _ENDS, self._arrives, late)
                else:
                    deliveries.append((station.mac, level))
        return deliveries

    def _arrives(self, late):
        frame, station, level = late
        if self._tuned(station, frame):
            self._told.append((self._now_us, frame, [(station.mac, level)], False))

    def _received(self, frame, station):
        """(RSSI in dBm, why `station` does not receive `frame`; None if it does)."""
        level = self._level(frame.sender, station)
        if level < RATES[frame.rate].dbm or frame.rate < 1 <= station.rate:
            return level, "weak"  # long range is received only by radios that use it, too
        for other in frame.against:
            if other is station:
                return level, "deaf"
            if self._level(other, station) > level - _MARGIN_DB:
                return level, "collision"
        return level, None

    def _level(self, sender, station):
        """The strength of `sender` at `station`, whole dBm."""
        if sender.position is None or station.position is None:
            return _NEAR_DBM
        link = sender, station
        if link not in self._levels:
            distance = max(1.0, dist(sender.position, station.position))
            loss_db = _FIRST_METRE_DB + _DECADE_DB * log10(distance)
            self._levels[link] = max(-127, min(0, round(_SENT_DBM - loss_db)))
        return self._levels[link]

    # --- faults ---

    def set_delay(self, min_ms: float, max_ms: float):
        """Delay each delivery by a random time in this range, ms. So frames may change their
        order."""
        self._delay_us = int(min_ms * 1000), int(max_ms * 1000)

    def set_duplicate(self, p: float):
        """Deliver each frame twice with probability `p`. The copy has its own delay."""
        check_probability(p)
        self._duplicate = p

    def jam(self, now_us: int, until_us: int):
        """Noise on all channels until `until_us`. Frames on the air are lost; stations wait for its
        end before they send."""
        self._run(now_us)
        self._jammed_us = until_us
        for medium in self._media.values():
            for frame in medium.active:
                self.lost["jammed"] += len(frame.listeners)
                frame.listeners = []
        for station in self._waiting:
            self._plan(station)

    def calm(self, now_us: int):
        """Go back to the plain profile, without positions, noise, loss, delays and copies. Cuts and
        partitions stay: heal() ends them."""
        self.use("plain")
        for mac in self.stations:
            self.place(mac, None)
        self.set_loss(0.0)
        self.set_delay(0, 0)
        self.set_duplicate(0.0)
        self._run(now_us)
        self._jammed_us = 0
        for station in self._waiting:
            self._plan(station)

    # --- counters ---

    def stats(self) -> dict[str, dict]:
        """Counters for each station (by MAC in hex) and channel, and lost frames by reason.

        `airtime_us`: preamble and bytes, without DIFS and backoff. `busy_us`: time in which any
        station on the channel sent.
        """
        return {
            "stations": {
                mac.hex(): {"frames": station.frames, "airtime_us": station.airtime_us}
                for mac, station in self.stations.items()
            },
            "channels": {
                str(channel): {"busy_us": medium.busy_us} for channel, medium in self._media.items()
            },
            "lost": dict(self.lost),
        }
