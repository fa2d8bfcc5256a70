"""A simulated node: the real driver, journal and core, with an in-memory radio and flash.

Only the flash survives a power cut: the driver, the receive buffer and the core's state are lost.
"""

import json
from binascii import crc32
from collections import deque
from functools import lru_cache, partial
from random import Random
from typing import TypeVar

from raftnow.firmware.assemble import assemble
from raftnow.firmware.auth import SecretRing, cluster_hash
from raftnow.firmware.board import crashes
from raftnow.firmware.board.console import Console
from raftnow.firmware.board.housekeeping import RadioCheck, Watchdog
from raftnow.firmware.config import Config
from raftnow.firmware.frame_types import Codec
from raftnow.firmware.node.driver import Driver
from raftnow.firmware.services.apps import AppManager
from raftnow.firmware.services.channels import Channels
from raftnow.firmware.services.leases import Leases
from raftnow.firmware.services.time_of_day import TimeOfDay
from raftnow.firmware.storage import nvs, settings_files
from raftnow.firmware.storage.app_files import load
from raftnow.firmware.storage.journal import Journal
from raftnow.firmware.storage.ring_storage import RingStorage
from raftnow.host_ui.client.apps import read_modules
from raftnow.host_ui.client.client import original_of
from raftnow.raft.message import COUNTER_LIMIT, NOBODY, Message, identity
from raftnow.raft.wire import EPOCH_MS, FRAME_MAX
from raftnow.tools.sim.memory_storage import MemoryFiles, MemoryIdentity, MemoryStorage
from raftnow.tools.sim.timed_files import TimedFiles
from raftnow.tools.sim.timing import FlashTime, Processor, erased_partition

RXBUF_BYTES = 4096  # what firmware.board.espnow asks ESP-NOW for
RXBUF_OVERHEAD = 13  # bytes per frame in that buffer, in addition to the payload
_DRIFT = 1_000_000
_UNFED_STEPS_MAX = 100  # not a time, because an injected stall must not count
S = TypeVar("S")


class PowerCut(Exception):
    """A power cut during a flash write. It propagates through the driver and terminates it."""


class SimulatedStorage(MemoryStorage):
    """The flash of `node`. A power cut loses whatever `sync` has not finished.

    Each sync blocks the node for `write_us`, and with probability `stall` for another `stall_us`,
    as if a sector were erased.
    """

    def __init__(self, node):
        super().__init__(node.storage.image)
        self._node = node

    def sync(self):
        # If the power is cut, raw flash keeps what was programmed until then.
        self._cut_if_due(self._node.tears and len(self._pending))
        super().sync()
        self._take_time()

    def finish(self):
        self._cut_if_due(0)
        super().finish()
        self._take_time()

    def _cut_if_due(self, torn_max):
        node = self._node
        if node.cut_at_sync:
            node.cut_at_sync -= 1
            if not node.cut_at_sync:
                self.image += self._pending[: node.random.randrange(torn_max + 1)]
                raise PowerCut()

    def _take_time(self):
        node = self._node
        node.elapsed_us += node.write_us
        if node.stall and node.random.random() < node.stall:
            node.elapsed_us += node.stall_us


class DurableView:
    """The state that is known to be durable on a node's flash.

    It is updated after each sync, so that no check has to parse the flash image.

    Attributes:
        identity: The node's identity, or 0 for none.
        term: The durable term.
        vote: The durable vote.
        base: The last index covered by the snapshot.
        terms: The terms of the log entries after `base`.
        writes: The number of completed journal writes.
    """

    def __init__(self):
        self.identity = 0
        self.writes = 0
        self.fresh = []  # (index, entry) written in the last step
        self.clear()

    def clear(self):
        self.term = self.vote = self.base = 0
        self.terms = []

    @property
    def last_index(self):
        return self.base + len(self.terms)

    def belongs_to(self, member, incarnation):
        self.identity = identity(member, incarnation)

    def set_hard_state(self, term, vote):
        self.term, self.vote = term, vote

    def append(self, index, term):
        del self.terms[index - self.base - 1 :]
        self.terms.append(term)

    def install_snapshot(self, index, term):
        """Replace all entries up to `index` with a snapshot."""
        if self.holds(index, term):
            del self.terms[: index - self.base]
        else:
            self.terms = []
        self.base = index

    def holds(self, index, term):
        """Return True if the entry is in the log or covered by the snapshot."""
        if index <= self.base:
            return True
        return index <= self.last_index and self.terms[index - self.base - 1] == term


class WatchedJournal(Journal):
    """A journal that notifies the checker before each write and keeps `node.durable` current."""

    def __init__(self, storage, node):
        super().__init__(storage)
        self._node = node
        self._durable = node.durable
        self._noted = []  # (method of the view, its arguments): called after the next sync

    def recover(self):
        found = super().recover()
        view = self._durable
        view.identity = identity(*found.identity[:2]) if found.identity else 0
        view.set_hard_state(found.term, found.vote)
        view.base = 0 if found.snapshot is None else found.snapshot.index
        view.terms = [entry[0] for entry in found.entries]
        return found

    def hard_state(self, term, vote):
        super().hard_state(term, vote)
        self._noted.append((self._durable.set_hard_state, term, vote))

    def identity(self, member, incarnation, chip):
        super().identity(member, incarnation, chip)
        self._noted.append((self._durable.belongs_to, member, incarnation))

    def entry(self, index, entry, applied_index=0):
        super().entry(index, entry, applied_index)
        self._durable.fresh.append((index, entry))
        self._noted.append((self._durable.append, index, entry[0]))

    def snapshot(self, snapshot):
        super().snapshot(snapshot)
        self._noted.append((self._durable.install_snapshot, snapshot.index, snapshot.term))

    def sync(self):
        self._node.writes()
        super().sync()
        self._now_durable()

    def reset(self, member, incarnation, chip):
        super().reset(member, incarnation, chip)
        self._durable.clear()
        self._now_durable()

    def rewrite(self, term, vote, snapshot, log, applied_index=0):
        self._node.writes()
        super().rewrite(term, vote, snapshot, log, applied_index)
        self._durable.clear()
        self._now_durable()

    def _now_durable(self):
        self._durable.writes += 1
        for change, *what in self._noted:
            change(*what)
        self._noted.clear()


def watched(state_machine, on_apply):
    """Patch `state_machine` to call `on_apply(command)` before each command, and return it."""
    apply = state_machine.apply

    def notify_and_apply(command):
        on_apply(command)
        return apply(command)

    state_machine.apply = notify_and_apply
    return state_machine


def codec_of(config, *station):
    """Return a Codec for this cluster. `station` is the id, incarnation and epoch."""
    secrets = SecretRing(config.secret, config.secret_number)
    return Codec(cluster_hash(config.cluster), secrets, *station)


def reader(config):
    """Return a function that decodes a frame to a Message, or to None if it is not valid here.

    Each frame is decoded once for all receivers, which saves a third of the run time. The Message
    is therefore shared and must not be modified.
    """
    codec = codec_of(config, 0, 0)

    @lru_cache(64)  # more frames than are ever in flight at once
    def read(frame):
        message = Message()
        is_good = codec.decode(bytearray(original_of(frame)), len(frame), message) is None
        return message if is_good else None

    return read


def chip_of(mac):
    """Return a node's chip id, computed as in firmware.board.identity."""
    return crc32(mac) & 0x3FFFFFFF


class SimulatedNode:
    """A node of a simulated cluster.

    If the world's Timing has a partition, the journal uses the real RingStorage on it, and
    `storage` stays empty.

    Args:
        world: The World that runs the node.
        settings: The contents of its config file.
        mac: Its MAC address.
        drift: How much faster its clock runs, in parts per million.
        joined: True to start as a member, with an identity and an empty log.
    """

    def __init__(self, world, settings, mac, drift=0, joined=True):
        self.world = world
        self.first_settings = settings
        self.is_reconfigured = False  # `config` is made from other settings
        self.files = MemoryFiles() if world.timing is None else TimedFiles(self)
        self.flash(settings)
        config = self.config
        self.id = config.id
        self.mac = mac
        self.identity = MemoryIdentity(chip_of(mac))
        self.crashes = crashes.Crashes(self.identity.numbers)
        self.random = Random("%d/board %d" % (world.seed, self.id))  # renaming changes all runs
        self.storage = MemoryStorage()
        self.durable = DurableView()
        self.driver = None
        self.apps: AppManager  # of the last boot; not a property, because every check reads it
        self.console = Console(self.files, self.clock_ms)
        self._printed_s = 0
        self.boots = 0
        self.channel = config.channel
        self.rate = config.rate
        # ESP-NOW's receive buffer: if it is full, the newest frame is dropped.
        self.frame = bytearray(FRAME_MAX)
        self.rssi = 0
        self.received = 0
        self.rxbuf_limit = RXBUF_BYTES
        self.rxbuf_drops = 0
        self._ring = deque()
        self._rxbuf_bytes = 0
        # Flash faults: write latency, and the write during which the power is cut.
        self.write_us = 0
        self.stall = 0.0
        self.stall_us = 0
        self.cut_at_sync = 0  # 1: the power is cut in the next sync; 0: in none
        self.tears = False
        # With a Timing: the processor, and the journal's partition.
        self.processor: Processor | None = None
        self._partition = None
        # Scheduling: the duration of this step so far, and the bounds on the start of the next.
        self.elapsed_us = 0
        self.busy_until_us = 0
        self.wake_us = 0
        self.timer_us = None  # the world's earliest timer for this node
        self.calls = []  # app calls that are waiting for the processor
        self.call_began_us = 0  # when the last of them got the processor
        # Time from boot to the end of the epoch; None: the full 12 days.
        self.epoch_left_ms: int | None = None
        self.boot_epoch = 0
        self._zero_us = 0
        self._stopped_ms = 0  # lower bound of the clock, which keeps it monotonic
        self._rate = _DRIFT + drift
        self._raw = b""
        self.now_us = 0  # when the present step began
        self._paused_us = None  # when the processor stalled, if it did since the last step
        self._stale_us = None  # in the step after a stall: the outdated time that the driver sees
        if joined:
            self.initialize_journal(self.open_storage())
            self.identity.mark_joined()

    def flash(self, settings: dict) -> None:
        """Make `settings` the contents of its config file. Raises ConfigError."""
        self.config = Config(settings)
        self.files.put(settings_files.FLASHED, json.dumps(settings).encode())

    def initialize_journal(self, storage):
        """Write the node's identity and an empty log to the journal on `storage`."""
        journal = Journal(storage)
        journal.recover()
        journal.identity(
            self.id, self.config.initial_configuration.find(self.id)[0], self.identity.chip
        )
        journal.sync()

    def open_storage(self):
        """Open the journal storage on the current contents of the flash."""
        if self.world.timing is None or not self.world.timing.has_partition:
            self.storage = SimulatedStorage(self)
            return self.storage
        if self._partition is None:
            self._partition = erased_partition()
            self._partition.log = FlashTime(self)
        return RingStorage(self._partition)

    def wipe(self):
        """Erase the flash, except for the config and the joined flag."""
        self.storage = MemoryStorage()
        self._partition = None
        self.durable = DurableView()

    @property
    def alive(self):
        return self.driver is not None

    @property
    def running(self) -> Driver:
        """The driver. The node must be powered on."""
        assert self.driver is not None, "node %d has no power" % self.id
        return self.driver

    @property
    def channels(self) -> Channels:
        return self.service(Channels)

    @property
    def time_of_day(self) -> TimeOfDay:
        return self.service(TimeOfDay)

    @property
    def leases(self) -> Leases:
        """The node's leases, which this loads if necessary."""
        return self.running.replica.find_or_add(Leases)

    def service(self, kind: type[S]) -> S:
        """Return the service of the class `kind`. The node must be powered on."""
        service = self.running.replica.find(kind)
        assert service is not None
        return service

    @property
    def raft(self):
        return self.running.raft

    def boot(self, now_us):
        """Power the node on.

        Raises:
            PowerCut: The power is cut during a flash write at startup.
            JournalDamaged: The journal cannot be recovered.
        """
        self.boots += 1
        self.console = Console(self.files, self.clock_ms)
        # Each node's clock has its own random origin.
        self._zero_us = now_us + self.world.skipped_us - self.random.randrange(1_000_000)
        self._stopped_ms = 0
        self.elapsed_us = 0
        self.now_us = now_us
        if self.epoch_left_ms is not None:
            # So that the clock passes 2**30 as the epoch ends.
            self.shift_clock(COUNTER_LIMIT - EPOCH_MS)
        self.restart_espnow()
        self.is_silent = False  # as in EspNowRadio; only tests set it
        numbers = self.identity.numbers
        if self.config.pushed or numbers.get(nvs.SETTINGS) or numbers.get(nvs.TRIAL) > 0:
            self.config = settings_files.load_pushed(self.files, numbers, Config, lambda why: None)
        checks = self.world.checks
        state_machine = watched(self.config.new_state_machine(), partial(checks.commanded, self))
        self.channel = self.identity.channel() or self.config.channel
        self.rate = self.config.rate
        epoch_age_ms = 0 if self.epoch_left_ms is None else EPOCH_MS - self.epoch_left_ms
        self.shift_clock(epoch_age_ms)
        driver = assemble(self.config, self, partial(WatchedJournal, node=self), state_machine)
        self.boot_epoch = driver.transport.codec.epoch
        driver.transport.codec.began_ms -= epoch_age_ms
        driver.transport.codec.decode = self._decode
        driver.transport.on_accepted = self._on_accepted
        if self.world.timing is not None:
            self.processor = Processor(self, driver, self.world.timing)
        self._unfed_steps = 0
        self._watchdog = Watchdog(self._feed_watchdog, self.crashes.forget, self.clock_ms())
        self._radio_check = RadioCheck(self)
        self.driver = driver
        self.apps = self.service(AppManager)
        driver.start()

    def _feed_watchdog(self) -> None:
        self._unfed_steps = 0

    # The node's hardware (firmware.interfaces.Hardware), with `open_storage` and `clock_ms`

    @property
    def radio(self) -> "SimulatedNode":
        return self

    def random_bytes(self, n: int) -> bytes:
        return self.random.randbytes(n)

    def set_rtc(self, ms: int) -> None:
        """Do nothing: only apps read the RTC, and only the demo's nodes run them."""

    def free_heap(self) -> None:
        """Return None: a simulated node has no heap to measure."""

    def read_log(self, query: bytes, size: int) -> bytes:
        self._note_time()
        return self.console.read_log(query, size)

    def sleep_ms(self, ms: int) -> None:
        self._soon(self.world.stall, ms)

    def restart(self, reason: str) -> None:
        self._soon(self.world.reset, reason)

    def new_router(self):
        """Return the router for the MQTT gateway, or None. Only the demo simulates one."""
        return None

    def random_below(self, n):
        """Return a random integer below `n`, for the driver."""
        return self.random.randrange(n)

    def modules(self):
        """Return {name: source} of the deployed app, main module first, or {} if there is none.

        Raises:
            ValueError: The app cannot be read.
        """
        number = self.apps.running_app
        return read_modules(load(self.files, number)) if number else {}

    def print(self, text: str) -> None:
        """Print `text` and a newline on the node's console, as MicroPython does."""
        self._note_time()
        self._printed_s = self.clock_ms() // 1000
        self.console.write((text + "\n").replace("\n", "\r\n").encode(errors="replace"))

    def _note_time(self) -> None:
        """Do what a board's main loop would have done since the last `print`."""
        if self.clock_ms() // 1000 > self._printed_s:
            self.console.note_time(self._printed_s)

    def log(self, head: str, details: bytes):
        """Return the steps that write an entry to the node's crash log."""
        return crashes.write(self.files, head, lambda stream: stream.write(details))

    def receive_app_chunk(self, message: Message) -> None:
        """Hand the node an APP_CHUNK without the radio, and finish its file operations at once."""
        self.apps.on_app_chunk(message)
        jobs = self.running.replica.jobs
        while jobs:
            deque(jobs.pop(0), maxlen=0)

    def _soon(self, action, what):
        """Defer `action(id, what)` until after this step, because the driver itself requests it."""
        self.world.at(self.world.now_us, lambda _: action(self.id, what), None)

    def step(self, now_us):
        """Run the driver once, and return its next deadline in ms of the node's clock.

        Queued app calls run first. They see the time that the driver read before the processor
        stalled.
        """
        self.wake_up(now_us)
        processor = self.processor
        if processor:
            processor.before_step()
        calls, self.calls = self.calls, []
        for call in calls:
            self.call_began_us = self.time_us
            if processor:
                processor.charge("call", len(calls))
            call(self.driver)
        self._stale_us, self._paused_us = self._paused_us, None
        deadline_ms = self.running.step()
        self._unfed_steps += 1
        self._watchdog.check(deadline_ms, self.clock_ms())
        assert self._unfed_steps < _UNFED_STEPS_MAX, "the watchdog would restart the board"
        if failure := self._radio_check.failure(self.clock_ms(), self.raft.leader != NOBODY):
            self.restart(failure)
        if processor:
            processor.after_step()
        return deadline_ms

    @property
    def time_us(self) -> int:
        """The world time that the work of the present step has reached."""
        return self.now_us + self.elapsed_us

    def has_input(self) -> bool:
        """Return True if a frame or an app's call is waiting for the next step."""
        return bool(self._ring or self.calls)

    def wake_up(self, now_us):
        """Begin a period of processor work at `now_us`."""
        self.elapsed_us = 0
        self.now_us = now_us
        self._stale_us = None

    def pause(self, now_us, end_us):
        """Stall the processor until `end_us`, which outdates any time that it has already read."""
        self.busy_until_us = max(end_us, self.busy_until_us)  # it may still be writing to flash
        self._paused_us = now_us

    def power_off(self):
        self.driver = None
        self.calls = []
        self.cut_at_sync = 0
        self._stale_us = self._paused_us = None

    def clock_ms(self):
        """Return the node's time in ms, which also advances during the flash writes of a step.

        After a stall, it returns the outdated time until the next frame is read.
        """
        if self._stale_us is not None:
            return self.local_ms(self._stale_us)
        return self.local_ms(self.now_us + self.elapsed_us)

    def local_ms(self, now_us):
        """Convert world time to this node's clock."""
        passed_us = now_us + self.world.skipped_us - self._zero_us
        ms = passed_us * self._rate // (_DRIFT * 1000)
        return ms if ms > self._stopped_ms else self._stopped_ms

    def shift_clock(self, ms: float) -> None:
        """Move the clock forward by `ms`, or stop it for `-ms` if `ms` is negative."""
        if ms < 0:
            self._stopped_ms = self.local_ms(max(self.world.now_us, self.now_us + self.elapsed_us))
        self._zero_us -= round(ms * 1000) * _DRIFT // self._rate

    def world_us(self, local_ms):
        """Return the world time at which this node's clock reaches `local_ms`."""
        skipped_us = self.world.skipped_us
        return self._zero_us - skipped_us - (-local_ms * 1000 * _DRIFT // self._rate)

    # The driver's radio

    def receive(self):
        """Read the next frame into `frame` and return its length, or 0 if there is none."""
        self._stale_us = None
        if not self._ring:
            return 0
        frame, self.rssi = self._ring.popleft()
        self.received += 1
        self._raw = original_of(frame)
        length = len(frame)
        self._rxbuf_bytes -= length + RXBUF_OVERHEAD
        self.frame[:length] = frame
        return length

    def _decode(self, frame, length, message):
        known = self.world.message_of(self._raw)
        if known is None:
            # To get the drop reason.
            return Codec.decode(self.running.transport.codec, frame, length, message)
        vars(message).update(vars(known), entries=list(known.entries))
        return None

    def _on_accepted(self, message: Message) -> None:
        self.world.checks.check_accepted(self, self._raw, message)

    def counts(self):
        """Return the counters of EspNowRadio. Only receive buffer overflows are simulated."""
        return 0, self.rxbuf_drops, 0, 0, 0, 0, 0

    def writes(self):
        if self.alive:
            self.world.checks.writing(self)

    def restart_espnow(self) -> None:
        """Drop the frames in the receive buffer, as EspNowRadio does."""
        self._ring.clear()
        self._rxbuf_bytes = 0

    def tune(self, channel):
        self.channel = channel
        self.world.tuned(self)
        return True

    def send(self, view):
        codec = self.running.transport.codec
        if codec.seq > codec.clock(codec.now_ms):
            self.world.checks.seq_leads(codec.seq - codec.clock(codec.now_ms))
        self.world.transmit(self, bytes(view))
        return True

    def sleep_us(self, us):
        self.elapsed_us += us

    def enqueue_frame(self, frame, rssi):
        """Add a frame to the receive buffer, or drop it if the buffer is full."""
        size = len(frame) + RXBUF_OVERHEAD
        if self._rxbuf_bytes + size > self.rxbuf_limit:
            self.rxbuf_drops += 1
            return
        self._rxbuf_bytes += size
        self._ring.append((frame, rssi))
