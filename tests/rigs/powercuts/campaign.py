"""The power-cut sweep: cut the power before and during every flash operation of the journal.

A run records everything that a node writes to its journal, and to its spool while it sends or
receives a snapshot. For each flash operation, `check_run` reconstructs the flash contents that a
power cut would have left. A node must restart from them without losing anything that was synced,
and then continues until the next power cut. At the end of the run, the flash is corrupted in ways
that no power cut can cause, and the journal must detect that.
"""

import time
from binascii import crc32
from collections.abc import Callable
from functools import partial
from typing import Any

from raftnow.firmware.flash.journal import Journal
from raftnow.firmware.flash.journal_reader import SIZES, Recovered
from raftnow.firmware.flash.records import FULL, SNAPSHOT, JournalDamaged
from raftnow.firmware.flash.ring_storage import RingStorage
from raftnow.raft.state.log import Log
from raftnow.raft.state.snapshot_data import Snapshot, snapshot_digest
from raftnow.raft.wire.framing import COMMAND_MAX
from raftnow.raft.wire.message import COMMAND, NOOP
from raftnow.tools.sim.hardware.memory_flash import (
    ERASED,
    SECTOR,
    MemoryFlash,
    apply_interrupted,
    apply_operation,
)
from tests.rigs.common.workers import workers
from tests.rigs.portable.rng import Rng

# A recorded event is (kind, value), and these constants are the kinds. _OPERATION means that the
# flash is written or erased, as in tools.sim.hardware.memory_flash.
_OPERATION = 1
# The node has a new state. After a power cut, it may recover this state or an earlier one.
_STATE = 2
# The newest state is synced. From now on, the node must not recover an earlier one.
_SYNCED = 3
# The power cuts start here. The earlier events only fill the flash.
_CHECKPOINT = 4

NO_SNAPSHOT = Snapshot(0, 0)
# One record holds at most this many bytes of a snapshot.
FULL_CHUNK = SIZES[SNAPSHOT][1] - SIZES[SNAPSHOT][0]
# Larger than real chunks, so that a snapshot transfer can finish within one run.
_CHUNK = 1000
_SECTORS = 8
# A run first performs up to `_PAST_ACTIONS` actions without power cuts, to put data on the flash.
_PAST_ACTIONS = 60
# The number of actions during which the run tries power cuts.
_ACTIONS = 8
# A node that has recovered from a torn operation loses power this many more times.
_FURTHER_CUTS = 2
# At the end of a run, this many corruptions are tried, one at a time.
_DAMAGES = 6

# Offsets in a sector, as in firmware/flash/ring_storage.py.
_OPENED_AT = 12
_RECORDS_AT = 32
# An identity is (node id, incarnation, chip).
_IDENTITY = (3, 2, 77)
_NEW_IDENTITY = (3, 9, 77)
# An action that is listed twice is twice as likely.
_ACTION_CHOICES = (
    *["append"] * 3,
    *["vote"] * 2,
    "vote and append",
    "truncate",
    "snapshot",
    "apply",
    *["erase"] * 2,
    *["transfer"] * 3,
)

MakeStorage = Callable[[MemoryFlash], RingStorage]


class DataLost(Exception):
    """A node restarted without what it had synced, or could not restart."""


def damage(chip: MemoryFlash, rng: Rng) -> str:
    """Flip a bit or destroy a sector, and return a description of the corruption."""
    # Pick a sector that is in use, or sector 0 if there is none. The byte at `_OPENED_AT` is 0xFF
    # in an erased sector, and 0 in an invalidated sector.
    opened_bytes = chip.image[_OPENED_AT::SECTOR]
    used = [sector for sector, byte in enumerate(opened_bytes) if byte not in (0, 0xFF)]
    sector = rng.pick(used or [0])
    sector_at = sector * SECTOR

    # One time in six, the sector becomes unreadable. Equally often, all its bytes get one value.
    die_roll = rng.below(6)
    if die_roll == 0:
        chip.unreadable = {sector}
        return f"sector {sector} cannot be read"
    if die_roll == 1:
        fill_byte = rng.pick((0, 0x55, 0xFF))
        chip.image[sector_at : sector_at + SECTOR] = bytes([fill_byte]) * SECTOR
        return f"sector {sector} holds nothing but {fill_byte}"

    # Flip a bit in the used part of the sector: its 32 bytes of headers, or its records.
    used_bytes = SECTOR
    while used_bytes > _RECORDS_AT and chip.image[sector_at + used_bytes - 1] == 0xFF:
        used_bytes -= 1
    offset = rng.below(used_bytes)
    chip.image[sector_at + offset] ^= 1 << rng.below(8)
    return f"a bit of byte {offset} of sector {sector} flips"


def summarize(recovered: Recovered) -> str:
    """Summarize a `Recovered` journal. A change in any field changes the summary."""
    crc = 0
    for term, kind, data in recovered.entries:
        crc = crc32(data, crc32(b"%d %d" % (term, kind), crc))
    snapshot = recovered.snapshot or NO_SNAPSHOT
    return (
        f"{recovered.identity} epoch {recovered.epoch} term {recovered.term} vote {recovered.vote}"
        f" snapshot {snapshot.index} {snapshot.term} {snapshot_digest(snapshot.parts):08x}"
        f" entries {len(recovered.entries)} {crc:08x}"
        f" applied {max(recovered.applied_index, snapshot.index)}"
    )


class JournalUser:
    """Uses a journal as the driver does, with operations in random order.

    It calls `report(kind, text)` for each new state. The state that it recovers from `storage` must
    be one of `states`; otherwise it raises DataLost.
    """

    def __init__(
        self, storage: RingStorage, rng: Rng, report: EventRecorder, states: list[str]
    ) -> None:
        """Recover the journal. Raises DataLost unless the result is one of `states`."""
        self._rng = rng
        self._report = report
        self._journal = Journal(storage)
        self._spool = storage.spool
        # The snapshot that is being written to the spool.
        self._in_transit = b""
        # The chunks at these offsets are not in the spool yet.
        self._missing = []

        try:
            self.state = self._journal.recover()
        except JournalDamaged as error:
            raise DataLost(f"damaged: {error}")
        text = summarize(self.state)
        if text not in states:
            raise DataLost(f"{text}, not {' or '.join(states)}")
        report(_STATE, text)
        report(_SYNCED, "")

    def _report_state(self) -> None:
        self._report(_STATE, summarize(self.state))

    def boot(self) -> None:
        """Write what a driver writes before it sends its first frame."""
        state = self.state
        if state.identity is None:
            state.identity = _IDENTITY
            self._report_state()
            self._journal.identity(*state.identity)
        state.epoch += 1
        self._report_state()
        self._journal.epoch(state.epoch)
        self._sync()

    def act(self) -> None:
        """Perform one random operation. Raises OSError if the flash is full or faulty."""
        try:
            self._act()
        except OSError as error:
            # The spool keeps a snapshot on flash during a transfer. The storage must drop that
            # snapshot before it reports that the flash is full.
            if error.errno == FULL and self._spool.size > 0:
                raise DataLost("the spool has taken the journal's space")
            raise

    def _act(self) -> None:  # noqa: C901
        """Perform one random action on the node's state and its journal."""
        rng = self._rng
        entries = self.state.entries
        action = rng.pick(_ACTION_CHOICES)
        if action == "append":
            # The first of the new records also saves the applied index.
            self._apply()
            for _ in range(1 + rng.below(4)):
                self._append()
        elif action == "vote":
            self._vote()
        elif action == "vote and append":
            self._vote()
            self._append()
        elif action == "truncate" and self._unapplied_count():
            for _ in range(1 + rng.below(self._unapplied_count())):
                entries.pop()
            self._append()
        elif action == "snapshot":
            # `_take_snapshot` makes its own result durable.
            self._take_snapshot()
            return
        elif action == "apply":
            self._apply()
            self._report_state()
            self._journal.applied(self.state.applied_index)
        elif action == "transfer":
            self._transfer()
        else:
            # The action is "erase", or "truncate" with nothing to truncate. An erase needs no sync.
            self._journal.storage.background_erase()
            return

        self._sync()
        if self._journal.needs_compaction():
            self._rewrite()

    def _last_index(self) -> int:
        return (self.state.snapshot or NO_SNAPSHOT).index + len(self.state.entries)

    def _unapplied_count(self) -> int:
        """Return the number of entries after the applied index. Only these may be truncated."""
        return min(len(self.state.entries), self._last_index() - self.state.applied_index)

    def _apply(self) -> None:
        """Advance the applied index by a random number of entries, possibly none."""
        left_unapplied = self._rng.below(self._unapplied_count() + 1)
        self.state.applied_index = self._last_index() - left_unapplied

    def _sync(self) -> None:
        self._journal.sync()
        self._report(_SYNCED, "")

    def _vote(self) -> None:
        self.state.term += 1 + self._rng.below(3)
        self.state.vote = self._rng.below(8)
        self._report_state()
        self._journal.hard_state(self.state.term, self.state.vote)

    def _append(self) -> None:
        """Append an entry of random size, without a sync. An empty entry is a NOOP."""
        state = self.state
        size = self._rng.pick((0, 1, 20, 20, COMMAND_MAX))
        entry = (state.term, COMMAND if size else NOOP, self._rng.bytes(1) * size)
        state.entries.append(entry)
        self._report_state()
        self._journal.entry(self._last_index(), entry, state.applied_index)

    def _take_snapshot(self) -> None:
        """Replace the oldest entries, if there are any, with a snapshot, and save the result.

        The snapshot is usually appended to the journal. One time in three, and whenever there are
        no entries, the whole journal is rewritten instead.
        """
        state = self.state
        rng = self._rng
        if state.entries:
            index = state.snapshot.index if state.snapshot else 0
            # Keep up to three entries, but replace at least one.
            replaced_count = max(1, len(state.entries) - rng.below(4))
            term, _, _ = state.entries[replaced_count - 1]
            del state.entries[:replaced_count]
            index += replaced_count
            size = rng.pick((0, 100, FULL_CHUNK, 700, 1500))
            state.snapshot = Snapshot(index, term, [rng.bytes(1) * size])
            rewrites_journal = rng.one_in(3)
            if not rewrites_journal:
                self._report_state()
                # A driver may write the same snapshot twice.
                is_written_twice = rng.one_in(4)
                self._journal.snapshot(state.snapshot)
                if is_written_twice:
                    self._journal.snapshot(state.snapshot)
                self._sync()
                return
        # A rewrite may save a new term at the same time.
        state.term += rng.below(2)
        self._rewrite()

    def _transfer(self) -> None:
        """Advance a snapshot transfer by a few chunks, and check the snapshot when complete."""
        rng = self._rng
        spool = self._spool
        # Begin a transfer if there is none. Now and then, a new transfer replaces the current one.
        if not spool.size or rng.one_in(8):
            pattern = rng.bytes(7) * 700
            size = rng.pick((100, 1500, len(pattern)))
            self._in_transit = pattern[:size]
            spool.reset(len(self._in_transit))
            self._missing = list(range(0, spool.size, _CHUNK))

        chunk_count = min(1 + rng.below(4), len(self._missing))
        for _ in range(chunk_count):
            offset = self._missing.pop(rng.below(len(self._missing)))
            spool.write(offset, self._in_transit[offset : offset + _CHUNK])
        # If the flash runs out of space, the storage drops the transfer and empties the spool.
        is_transfer_dropped = not spool.size
        if self._missing or is_transfer_dropped:
            return

        if spool.read(0, spool.size) != self._in_transit:
            raise DataLost("the spool has changed its data")
        acts_as_leader = rng.below(2)
        if acts_as_leader:
            # A leader keeps the spooled snapshot for further followers.
            return

        # A follower installs the snapshot in place of its log. Any index beyond the log will do.
        spool.reset(0)
        state = self.state
        state.snapshot = Snapshot(self._last_index() + 5, state.term, [self._in_transit[:1500]])
        state.entries = []
        self._report_state()
        self._journal.snapshot(state.snapshot)

    def _rewrite(self) -> None:
        """Compact the journal, by writing the whole known state anew."""
        state = self.state
        snapshot = state.snapshot or NO_SNAPSHOT
        log = Log()
        log.restart(snapshot.index, snapshot.term)
        for entry in state.entries:
            log.append(entry)
        self._report_state()
        self._journal.rewrite(state.term, state.vote, snapshot, log, state.applied_index)
        self._report(_SYNCED, "")


def use_journal(
    open_storage: Callable[[], RingStorage],
    rng: Rng,
    report: EventRecorder,
    states: list[str],
    actions: int,
) -> None:
    """Boot a node, and perform `actions` operations on its journal.

    The node restarts after each flash error, and also at random.

    `states` holds the summaries of the states that the first boot may recover.
    """
    while actions > 0:
        user = JournalUser(open_storage(), rng, report, states)
        try:
            user.boot()
            while actions > 0:
                actions -= 1
                user.act()
                # Leaving this loop restarts the node.
                if rng.one_in(12):
                    break
        except OSError:
            # A failure also counts as an action, so that the loop ends even if every boot fails.
            actions -= 1
        # The next boot may recover the last synced state, or any state written after it.
        states = report.states


class EventRecorder:
    """Records `events`. It serves as a chip's `log` and as a JournalUser's `report` callback."""

    def __init__(self) -> None:
        self.events = []
        self.states = []

    def append(self, operation: tuple) -> None:
        """Record a flash operation. MemoryFlash calls this method on its `log`."""
        self.events.append((_OPERATION, operation))

    def __call__(self, kind: int, text: str) -> None:
        """Record an event other than a flash operation: a new state, a sync or the checkpoint."""
        update_states(self.states, kind, text)
        self.events.append((kind, text))


def update_states(states: list[str], kind: int, text: str) -> None:
    """Update `states`, the states that a node may recover after a power cut."""
    if kind == _STATE:
        states.append(text)
    elif kind == _SYNCED:
        # After a sync, only the newest state is acceptable.
        del states[:-1]


def record_run(make_storage: MakeStorage, seed: int) -> tuple[set[int], list[tuple]]:
    """Run the workload of `seed` on a journal, and return (bad sectors, events)."""
    rng = Rng(seed)
    worn_out = [sector for sector in range(_SECTORS) if rng.one_in(40)]
    bad = set(worn_out[:2])
    recorder = EventRecorder()
    chip = MemoryFlash(_SECTORS)
    chip.log = recorder
    chip.bad = bad
    open_storage = partial(make_storage, chip)

    # The first boot must find an empty journal.
    recorder(_STATE, summarize(Recovered()))
    use_journal(open_storage, rng, recorder, recorder.states, rng.below(_PAST_ACTIONS))
    # The actions so far only age the flash. Power cuts are tried from the checkpoint on.
    recorder(_CHECKPOINT, "")
    use_journal(open_storage, rng, recorder, recorder.states, _ACTIONS)
    return bad, recorder.events


class PowerCutChecker:
    """Replays a recorded run, and checks recovery from a power cut at each flash operation."""

    def __init__(self, make_storage: MakeStorage, seed: int, bad: set[int]) -> None:
        self._make_storage = make_storage
        self._bad = bad
        self._rng = Rng(seed)
        self._image = bytearray(ERASED * _SECTORS)  # the flash after the events so far
        self._states = []
        # A node restarts from this copy of the flash.
        self._trial = bytearray(len(self._image))
        # A copy of `_trial` from before the restart.
        self._base = bytearray(len(self._image))
        self._is_past_checkpoint = False
        self.operations = 0
        self.cuts = 0

    def observe(self, kind: int, value: Any) -> None:
        """Replay the next recorded event. Raises DataLost.

        From the checkpoint on, also try power cuts before and during each flash operation.
        """
        if kind == _CHECKPOINT:
            self._is_past_checkpoint = True
        elif kind in (_STATE, _SYNCED):
            update_states(self._states, kind, value)
        elif kind == _OPERATION:
            if self._is_past_checkpoint:
                self.operations += 1
                self._cut_before_operation()
                self._cut_during(value)
            apply_operation(self._image, value)

    def _cut_before_operation(self) -> None:
        self._trial[:] = self._image
        self._restart(self._states, weak={}, further_cuts=0)

    def _cut_during(self, operation: tuple) -> None:
        """Interrupt `operation` on a copy of the flash, and check the restart from that copy."""
        self._trial[:] = self._image
        weak = {}  # `apply_interrupted` adds the cells that it leaves half written.
        apply_interrupted(self._trial, operation, self._rng, weak)
        self._restart(self._states, weak, _FURTHER_CUTS)

    def check_corruption(self) -> None:
        """Check that the journal detects corruption, and that a new node can reuse the flash.

        Raises:
            DataLost: One of these checks failed.
        """
        # Unless recovery raises JournalDamaged, it must return the last state or an empty one. The
        # state is empty if the journal's only sector was damaged. That is safe: a mark in NVS tells
        # the node that it has lost its journal.
        acceptable = (self._states[-1], summarize(Recovered()))
        for _ in range(_DAMAGES):
            self._trial[:] = self._image
            chip = MemoryFlash(image=self._trial)
            corruption = damage(chip, self._rng)
            journal = Journal(self._make_storage(chip))
            try:
                text = summarize(journal.recover())
                if text not in acceptable:
                    raise DataLost(f"{corruption}: {text}, not {acceptable[0]}")
            except JournalDamaged:
                journal.reset(*_NEW_IDENTITY)
                journal = Journal(self._make_storage(chip))
                if journal.recover().identity != _NEW_IDENTITY:
                    raise DataLost(f"{corruption}, and then no new node can start on this flash")

    def _restart(self, states: list[str], weak: dict, further_cuts: int) -> None:
        """Boot a node from the flash image `_trial`, continue its workload, and cut its power
        `further_cuts` more times.

        The node must recover one of `states`. `weak` describes the flash cells that earlier cuts
        have left half written.
        """
        self.cuts += 1
        rng = self._rng
        # Keep the flash as it is now, so that the new operations can be replayed on it below.
        self._base[:] = self._trial
        base_weak = dict(weak)
        chip = MemoryFlash(rng=rng, image=self._trial)
        chip.bad = self._bad
        chip.weak = weak
        recorder = EventRecorder()
        chip.log = recorder
        if not further_cuts:
            # The constructor recovers the journal, and checks the result.
            JournalUser(self._make_storage(chip), rng, recorder, states)
            return

        action_count = 1 + rng.below(3)
        use_journal(partial(self._make_storage, chip), rng, recorder, states, action_count)

        # Replay the new events up to a random operation, which the next power cut interrupts.
        operations = [value for kind, value in recorder.events if kind == _OPERATION]
        left_to_complete = rng.below(len(operations) + 1)
        self._trial[:] = self._base
        states = list(states)
        for kind, value in recorder.events:
            if kind != _OPERATION:
                update_states(states, kind, value)
            elif left_to_complete > 0:
                left_to_complete -= 1
                apply_operation(self._trial, value, base_weak)
            else:
                # The power fails during this operation.
                apply_interrupted(self._trial, value, rng, base_weak)
                break
        self._restart(states, base_weak, further_cuts - 1)


def check_run(make_storage: MakeStorage, seed: int) -> tuple[int, int, str | None]:
    """Cut the power at every point of the run of `seed`, and check each recovery.

    Returns:
        (flash operations, power cuts, a description of the lost data or None).
    """
    bad, events = record_run(make_storage, seed)
    checker = PowerCutChecker(make_storage, seed, bad)
    lost = None
    try:
        for event in events:
            checker.observe(*event)
        checker.check_corruption()
    except DataLost as error:
        lost = str(error)
    except Exception as error:
        lost = repr(error)
    return checker.operations, checker.cuts, lost


def run(seeds: int, first: int = 1, report: Callable[[str], object] = print) -> dict:
    """Check `seeds` runs, starting at seed `first`, on all CPU cores.

    Returns:
        The JSON report. `lost` counts the restarts that lost synced data, and `false` counts the
        journals that reported corruption after a mere power cut.
    """
    began = time.monotonic()
    counts: dict[str, float] = {"seeds": seeds, "operations": 0, "cuts": 0, "lost": 0, "false": 0}
    with workers() as pool:
        runs = pool.map(partial(check_run, RingStorage), range(first, first + seeds))
        for seed, (operations, cuts, failure) in enumerate(runs, first):
            counts["operations"] += operations
            counts["cuts"] += cuts
            if failure:
                is_false_alarm = failure.startswith("damaged")
                counts["false" if is_false_alarm else "lost"] += 1
                report(f"seed {seed}: {failure}\n    make powercuts SEED={seed} SEEDS=1")
    counts["seconds"] = round(time.monotonic() - began, 1)
    return {"ok": counts["lost"] == 0 and counts["false"] == 0, **counts}
