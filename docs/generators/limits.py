"""All that a board can run out of, and the host's inputs: the source of docs/design/limits.md."""

# ruff: noqa: SLF001  Most limits are private constants, which take no heap on a board.

from dataclasses import dataclass
from datetime import UTC, datetime

from docs.generators.markup import table
from raftnow.client import files
from raftnow.client.config import cluster_config
from raftnow.client.observer.timeline import recording, timeline
from raftnow.collector import bridge, protocol
from raftnow.firmware.board import console, crashes
from raftnow.firmware.flash import records, ring_storage
from raftnow.firmware.home_assistant import gateway_appointer
from raftnow.firmware.node import cluster_clock, metadata, neighbours, peers, restore
from raftnow.firmware.services import time_of_day
from raftnow.firmware.store import change_log, kvstore
from raftnow.raft import core, membership, reads
from raftnow.raft.settings import Settings
from raftnow.raft.state import sessions
from raftnow.raft.wire import configuration, framing
from raftnow.raft.wire.message import COUNTER_LIMIT, EPOCH_LIMIT
from raftnow.tools.app import source
from raftnow.tools.cli import store
from raftnow.tools.image import images
from raftnow.tools.sim.scenario import runner, scenario
from raftnow.tools.sim.timing.model import SECTORS

_HOUR_S = 3600
_DAY_S = 24 * _HOUR_S
_UNITS = {"years": records.YEAR_S, "days": _DAY_S, "hours": _HOUR_S, "minutes": 60}
_U32 = 1 << 32
_EPOCH_RECORD_BYTES = records.HEAD + 8 + records.FOOT
_BOOTS_PER_SECTOR = (ring_storage.SECTOR - ring_storage._RECORDS) // _EPOCH_RECORD_BYTES
# ESP-IDF's NVS has 126 entries in each of its six sectors. A wake-up writes three entries.
_NVS_BOOTS = 6 * 126 * records.ENDURANCE // 3
_REBUILD = "[Rebuild the cluster](../how-to/recover-a-cluster.md#rebuild-a-cluster)"


@dataclass(frozen=True)
class Use:
    """What uses something up, and how many units it takes per second; 0 if that varies."""

    text: str
    per_s: float = 0


@dataclass(frozen=True)
class Limit:
    """A counter, id or store that grows, and its end.

    Attributes:
        size: How many units there are, or 0 if that varies.
        then: What happens at the end.
        test: The test that crosses the end, or "" if the firmware does not handle it.
        is_on_page: Whether a user can meet the end, and no other page describes it.
    """

    name: str
    size: int
    use: Use
    then: str
    test: str = ""
    is_on_page: bool = False


def _per_second(count: int, what: str) -> Use:
    return Use(f"{count:,} {what} a second", count)


_TIME = Use("time, in ms", 1000)
_BOOTS = Use("a boot every 10 s", 1 / 10)
_WRITES = Use("full load", 350)
_FRAMES = _per_second(200, "frames")
_ELECTIONS = Use("an election a second", 1)
_CLIENT_FRAMES_PER_S = 1000 // bridge._FRAME_EVERY_MS
# A client's frame is passed on to the other clients at once, and so is its result.
_DATAGRAMS = _per_second(1000 // bridge._BATCH_MS + 2 * _CLIENT_FRAMES_PER_S, "datagrams")

LIMITS = [
    # Flash
    Limit(
        "Space in the journal, in boots",
        SECTORS * _BOOTS_PER_SECTOR,
        _BOOTS,
        "[Reclaimed](internals.md#the-journal) long before, as after writes and elections",
        "test_boots_do_not_fill_the_journal",
    ),
    Limit(
        "Erases of the journal's sectors",
        SECTORS * records.ENDURANCE,
        Use("[writes](../reference/app-environment.md#flash-wear)"),
        "Bad sectors are skipped. With too few left, the node stops: replace the board",
        "test_node_whose_flash_is_worn_out_says_so_and_keeps_its_journal",
        is_on_page=True,
    ),
    Limit(
        "Numbers of sectors and records",
        _U32,
        Use("writes"),
        "The flash wears out first. Records count from 1 after each compaction",
    ),
    Limit(
        "Wear of NVS, in boots",
        _NVS_BOOTS,
        _BOOTS,
        "As when an app has filled it: crashes are not counted, and pushed settings roll back",
        "test_if_nvs_is_full_nothing_is_counted",
        is_on_page=True,
    ),
    Limit(
        "Bytes of the crash log",
        2 * crashes.LOG_MAX,
        Use("crashes, and failures of the app"),
        "The older half is deleted",
        "test_the_log_keeps_the_last_entries_and_stays_small",
        is_on_page=True,
    ),
    Limit(
        "Space for files",
        0,
        Use("pushed apps and settings"),
        "Old ones are deleted",
        "test_old_apps_do_not_pile_up_on_the_flash",
    ),
    # Raft
    Limit(
        "Log indexes, and so session ids",
        COUNTER_LIMIT,
        _WRITES,
        f"Writes are rejected, and no leader is elected. {_REBUILD}",
        "test_leader_appends_nothing_beyond_the_index_limit",
        is_on_page=True,
    ),
    Limit(
        "Terms",
        COUNTER_LIMIT,
        _ELECTIONS,
        f"No leader is elected. {_REBUILD}",
        "test_node_with_exhausted_term_or_index_does_not_campaign",
        is_on_page=True,
    ),
    Limit(
        "Terms by which a node may lag",
        core._TERM_JUMP_MAX,
        _ELECTIONS,
        f"A new node, or one that was away for so long, ignores the leader. {_REBUILD}",
        "test_implausibly_high_term_is_ignored",
        is_on_page=True,
    ),
    Limit(
        "Bytes of the log in RAM, without Wi-Fi",
        Settings().log_bytes,
        Use("writes"),
        "A snapshot replaces the applied entries. Writes wait until there is room",
        "test_the_log_is_bounded_in_bytes_too",
    ),
    Limit(
        "Uncommitted entries on a follower",
        Settings().uncommitted_max,
        Use("writes and elections without a commit"),
        "The follower takes no more until some are committed. If [elections alone]"
        "(protocol.md#elections) have added so many, writes stop, and `raftnow status` suggests the"
        " remedy",
        "test_full_follower_accepts_entries_again_after_a_commit",
        is_on_page=True,
    ),
    Limit(
        "Sessions",
        sessions.SESSIONS_MAX,
        _BOOTS,
        "The least recently used one is evicted. Its node or client opens a new one",
        "test_least_recently_used_session_is_evicted",
    ),
    Limit(
        "Sequence numbers of a session",
        COUNTER_LIMIT - sessions.WINDOW,
        _WRITES,
        "That node's writes fail. Restart it",
        is_on_page=True,
    ),
    Limit(
        "Numbers of reads and lock renewals",
        reads._REQUEST_MAX,
        _per_second(100, "reads"),
        "Wraps",
        "test_reads_go_on_when_their_number_wraps",
    ),
    Limit(
        "Ids in the configuration, with removed ones",
        configuration.MEMBERS_MAX,
        Use("new boards"),
        "A removed node gives up its slot. Its id can be used again",
        "test_boards_can_be_replaced_for_ever_and_no_identity_is_used_twice",
    ),
    # Frames
    Limit(
        "Incarnations of an id",
        membership._INCARNATION_MAX,
        Use("a lost journal a day", 1 / _DAY_S),
        "The leader does not admit the node. Give it another id",
        "test_id_that_has_used_up_its_incarnations_is_not_admitted",
    ),
    Limit(
        "Epochs of a node, at least",
        EPOCH_LIMIT // 2 - restore._SPARE_EPOCHS,
        _BOOTS,
        "The node stops at boot. Erase and flash the board",
        "test_node_that_has_used_up_its_epochs_stops_until_it_is_erased",
        is_on_page=True,
    ),
    Limit(
        "Sequence numbers of frames",
        framing.EPOCH_MS,
        _TIME,
        "A new epoch begins",
        "test_before_frame_numbers_run_out_a_new_epoch_begins",
    ),
    Limit(
        "A frame's `count`, which only measures loss and rotates turns",
        1 << 8,
        _FRAMES,
        "Wraps",
        "test_writes_go_on_when_the_frame_count_wraps",
    ),
    Limit(
        "The radio's counts of frames",
        COUNTER_LIMIT,
        _FRAMES,
        "Wraps",
        "test_the_queue_stays_limited_when_the_count_of_sent_frames_wraps",
    ),
    Limit(
        "ESP-NOW's table of senders",
        0,
        Use("foreign devices"),
        "Cleared",
        "test_many_senders_do_not_fill_the_memory",
    ),
    Limit(
        "Verified peers",
        peers._CAPACITY,
        Use("clients, and new incarnations"),
        "The least recently seen peer must repeat its handshake",
        "test_many_clients_evict_no_active_peer_and_no_evicted_hello_counts_twice",
    ),
    Limit(
        "Frames counted for a link's quality",
        neighbours._COUNTER_MAX,
        _FRAMES,
        "The counts are halved",
        "test_frame_counters_stay_within_16_bits_and_keep_their_ratio",
    ),
    # The store
    Limit(
        "Bytes of the store, by default",
        kvstore.BYTES_MAX,
        Use("keys and locks"),
        "The write is rejected, with the advice to delete something",
        "test_store_fits_500_integer_keys_or_281_keys_of_ten_letters",
    ),
    Limit(
        "A counter in the store",
        _U32 // 2,
        _WRITES,
        "`add` is rejected",
        "test_add_counts_from_0_and_never_leaves_32_bits",
        is_on_page=True,
    ),
    Limit(
        "Recently changed keys",
        change_log._KEYS_MAX,
        Use("writes"),
        "A watcher that has fallen behind reads all keys again",
        "test_client_that_is_behind_the_change_log_starts_again",
    ),
    Limit(
        "Revisions of a node's store",
        _U32,
        Use("full load, with five keys in each write", 5 * _WRITES.per_s),
        "Watchers, hosts and the gateway miss changes on that node. Restart it",
        is_on_page=True,
    ),
    Limit(
        "Serial numbers of key leases and of keys that expire",
        _U32,
        _WRITES,
        "The session's sequence numbers end first. Both begin again at each boot",
    ),
    # Time
    Limit(
        "`time.ticks_ms()`",
        COUNTER_LIMIT,
        _TIME,
        "Wraps",
        "test_a_leader_stays_leader_when_the_ticks_wrap",
    ),
    Limit(
        "Cluster time",
        cluster_clock._MASK,
        _TIME,
        "Wraps",
        "test_clock_wraps_around_at_2_to_the_30",
    ),
    Limit(
        "Uptime in a status",
        COUNTER_LIMIT,
        Use("time, in s", 1),
        "The node crashes, and restarts",
        is_on_page=True,
    ),
    Limit(
        "The time of day",
        time_of_day.END_S - time_of_day.FIRST_S,
        Use("time, in s", 1),
        f"It is unknown from {datetime.fromtimestamp(time_of_day.END_S, UTC).year} on",
        "test_time_is_unknown_once_it_has_left_the_range_of_the_zone_rules",
        is_on_page=True,
    ),
    Limit(
        "SNTP's timestamps",
        _U32,
        Use("time, in s since 1900", 1),
        "Wraps, in 2036",
        "test_gateway_gets_the_time_by_sntp_and_allows_for_the_round_trip",
    ),
    Limit(
        "Serial numbers of the time of day",
        time_of_day._SERIAL_MAX,
        _per_second(10, "calls of `set_time`"),
        "Wraps",
        "test_time_of_day_can_be_set_when_its_serial_number_wraps",
    ),
    # Services
    Limit(
        "Appointments of a gateway",
        gateway_appointer._APPOINTMENTS,
        Use("a failover every 10 s, which takes two", 2 / 10),
        "Wraps",
        "test_gateway_is_replaced_when_the_number_of_its_appointment_wraps",
    ),
    Limit(
        "Turns to try new settings",
        metadata.SERIAL_MASK,
        Use("a push a day to the largest cluster", 2 * configuration.NODES_MAX / _DAY_S),
        "Wraps",
        "test_turn_for_new_settings_is_passed_on_when_its_number_wraps",
    ),
    Limit(
        "Revisions of the settings",
        COUNTER_LIMIT,
        Use("a push a minute", 1 / 60),
        "The host rejects the push",
    ),
    Limit(
        "Count of starts in the crash log",
        COUNTER_LIMIT,
        _BOOTS,
        "Wraps",
        "test_count_of_starts_wraps",
    ),
    Limit(
        "Position in the console's output",
        console.POSITION_MASK,
        _per_second(10_000, "printed bytes"),
        f"Wraps. Only the last {console._KEPT_BYTES} bytes are kept",
        "test_only_the_newest_output_is_kept_also_when_the_position_wraps",
    ),
    Limit(
        "Statistics of the flash",
        COUNTER_LIMIT,
        _per_second(10_000, "written bytes"),
        "Wraps",
        "test_flash_statistics_wrap",
    ),
    Limit(
        "[Heap](internals.md#memory)",
        0,
        Use("the app. MicroPython also keeps each new name in pushed code until the next boot"),
        "The app is restarted",
        "test_app_with_too_many_tasks_or_data_is_stopped_and_runs_again_without_a_node_restart",
        is_on_page=True,
    ),
    Limit(
        "Memory for native code",
        0,
        Use("each start of an app that has such code"),
        "Its import raises `MemoryError`, until [the board is reset]"
        "(../reference/app-environment.md#what-a-run-leaves-behind)",
        is_on_page=True,
    ),
    # The collector
    Limit(
        "Epochs of a collector, at least",
        EPOCH_LIMIT // 2,
        Use("time: each boot draws a new first epoch", 1000 / framing.EPOCH_MS),
        "Never reached",
        "test_collector_begins_far_from_the_last_epoch",
    ),
    Limit(
        "Numbers of a collector's datagrams",
        protocol._SEQUENCE_MASK,
        _DATAGRAMS,
        "Wraps. A connected host may then count too few lost datagrams",
        "test_number_of_a_collectors_datagrams_wraps",
    ),
    Limit(
        "Numbers of a subscriber's datagrams",
        _U32,
        _per_second(_CLIENT_FRAMES_PER_S, "datagrams"),
        "The program on the host fails. Start it again",
        is_on_page=True,
    ),
]


_INPUTS = [
    ("A cluster file", cluster_config.BYTES_MAX, "bytes"),
    ("A line of a cluster file", cluster_config._DOTS_MAX, "dots"),
    ("A backup", files.TEXT_MAX, "bytes"),
    ("The input of `set KEY -`", store.STDIN_MAX, "bytes"),
    ("A module of an app", source.BYTES_MAX, "bytes"),
    ("An app's other files, together", source.BYTES_MAX, "bytes"),
    ("Nesting in a module, where each `elif` or operator is a level", source.DEPTH_MAX, "levels"),
    ("The file of `--image`", images.BYTES_MAX, "bytes"),
    ("A scenario", scenario.BYTES_MAX, "bytes"),
    ("A range or a log in a scenario", runner.COUNT_MAX, "entries"),
    ("A line of a recording", recording.LINE_MAX, "bytes"),
    ("The viewer's list of events, which keeps the newest", timeline.EVENTS_MAX, "events"),
]


def _format_size(size: int) -> str:
    """Return a large number as a power of two, if it is within 0.1 % of one."""
    bits = (size - 1).bit_length()
    if bits >= 16 and size > 0.999 * (1 << bits):
        return f"2<sup>{bits}</sup>"
    return f"{size:,}" if size else "varies"


def _format_duration(limit: Limit) -> str:
    if not limit.use.per_s:
        return "varies"
    seconds = limit.size / limit.use.per_s
    for unit, unit_s in _UNITS.items():
        count = seconds / unit_s
        if count >= 2:
            return f"{count:.2g} {unit}" if count < 10 else f"{count:,.0f} {unit}"
    return f"{seconds:.0f} s"


def parts() -> dict[str, str]:
    """Return {name: Markdown} for the generated parts of docs/design/limits.md."""
    rows = [
        (limit.name, _format_size(limit.size), limit.use.text, _format_duration(limit), limit.then)
        for limit in LIMITS
        if limit.is_on_page
    ]
    inputs = [(name, f"{size:,} {unit}") for name, size, unit in _INPUTS]
    return {
        "limits": table(("what", "how many", "used up by", "lasts", "then"), rows),
        "inputs": table(("input", "at most"), inputs),
    }
