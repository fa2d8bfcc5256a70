"""tools.sim.medium.air: airtime, carrier sense, collisions, distance, faults and counters."""

import itertools
import random
from unittest.mock import Mock

import pytest

from raftnow.firmware.node import airtime
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.wire.message import COMMITTED
from raftnow.tools.rates import MBITS, RATES
from raftnow.tools.sim.medium.air import PROFILES, QUEUE_MAX, SLOT_US, Air, airtime_us
from raftnow.tools.sim.world import World

A, B, C, D, E = (b"\x02RAFT" + bytes([n]) for n in range(1, 6))
DIFS_US = PROFILES["radio"].difs_us
# A and B are hidden terminals: both reach C, but not each other.
HIDDEN = {A: (0, 0), B: (300, 0), C: (150, 0)}


def new_air(profile="plain", seed=1, macs=(A, B, C), positions=None):
    air = Air(random.Random(seed), profile)
    for mac in macs:
        air.station(mac)
    for mac, position in (positions or {}).items():
        air.place(mac, position)
    return air


@pytest.fixture
def air():
    return new_air()


def run_air(air, until_us=None):
    """Advance the air to `until_us`, or until it is idle, and return the events on the way.

    Each event is (time, frame, deliveries, whether the sender is done).
    """
    events = []
    while (due_us := air.next_us()) is not None:
        if until_us is not None and due_us > until_us:
            break
        events += air.advance(due_us)
    return events


def receivers(air, until_us=None):
    """Deliver the pending frames, and return a list of the receiving stations for each."""
    return [[mac for mac, _ in deliveries] for _, _, deliveries, _ in run_air(air, until_us)]


def broadcast(air, src, now_us=0):
    """Send one frame at `now_us`, and return the stations that receive it."""
    run_air(air, now_us)
    air.submit(now_us, src, length=50)
    return sum(receivers(air), [])


# Airtime.


@pytest.mark.parametrize(
    "length, rate, us",
    [
        # A frame has a preamble of 192 us, and 43 bytes besides its payload.
        (0, 1, 192 + 8 * 43),
        (250, 5.5, 192 + 427),  # 2344 bits / 5.5 = 426.2
        # With OFDM, a frame of n bytes has 16 + 8 n + 6 bits. They are sent in symbols of 4 us,
        # so at 6 Mbit/s a symbol has 24 bits. The preamble adds 20 us, the signal extension 6 us.
        (250, 6, 20 + 4 * 99 + 6),  # 2366 bits / 24 = 98.6 symbols
        (250, 54, 20 + 4 * 11 + 6),  # 2366 bits / 216 = 10.95 symbols
        (250, 0.25, 4 * (192 + 8 * 293)),
        (1470, 1, 192 + 8 * (36 + 6 * 7 + 1470)),  # six vendor elements
    ],
)
def test_airtime_matches_the_802_11_formulas(length, rate, us):
    assert airtime_us(length, rate) == us


def test_firmware_airtime_estimate_matches_the_model():
    for rate, mbits in MBITS.items():
        for length in (40, 60, 250):
            exact_us = airtime_us(length, mbits)
            assert abs(airtime.airtime_us(length, rate) - exact_us) < 0.03 * exact_us


# Measured throughput between two ESP32s, in 250-byte broadcasts per second, by Mbit/s
# (blogs.ntu.edu.sg/ps9888-2020-g16, "ESP-NOW data transfer", 2020).
@pytest.mark.parametrize("rate, measured", [(1, 404), (6.5, 2009), (11, 1988), (54, 3852)])
def test_throughput_matches_published_measurements(rate, measured):
    air = new_air("radio", macs=(A, B))
    air.station(A, rate=rate)
    deliveries = 0
    now_us = 0

    # Send full frames, one after the other, for a second.
    while now_us < 1_000_000:
        air.submit(now_us, A, length=250)
        while (due_us := air.next_us()) is not None:
            now_us = due_us
            deliveries += sum(len(received) for _, _, received, _ in air.advance(now_us))

    assert 0.9 * measured < deliveries < 1.1 * measured


# The plain medium.


def test_a_frame_is_delivered_when_it_ends(air):
    end_us = 1000 + airtime_us(50)

    air.submit(1000, A, length=50, token="mine")
    assert air.advance(end_us - 1) == []

    ((at_us, frame, deliveries, done),) = air.advance(end_us + 500)
    assert at_us == end_us
    assert frame.token == "mine"
    # Each delivery is (station, RSSI).
    assert deliveries == [(B, -40), (C, -40)]
    assert done
    assert frame.begin_us == 1000
    assert air.next_us() is None


def test_channel_carries_one_frame_at_a_time_in_fifo_order(air):
    air.station(D, channel=6)
    for number, mac in enumerate((A, B, A, D, C, B)):
        air.submit(10, mac, length=50, token=number)

    # Frame 3 is sent by D on another channel, and so delays none of the others.
    frames = [frame for _, frame, _, _ in run_air(air) if frame.sender.mac != D]
    assert [frame.token for frame in frames] == [0, 1, 2, 4, 5]
    assert [frame.begin_us for frame in frames] == [10 + n * airtime_us(50) for n in range(5)]
    assert air.busy_us()[1] == 5 * airtime_us(50)


def test_full_transmit_queue_drops_the_newest_frame(air):
    for number in range(QUEUE_MAX + 2):
        air.submit(0, A, length=50, token=number)

    # Each outcome is (frame number, whether it arrived). The drops are reported first.
    outcomes = [(frame.token, deliveries != []) for _, frame, deliveries, _ in run_air(air)]
    dropped = [(QUEUE_MAX, False), (QUEUE_MAX + 1, False)]
    assert outcomes == dropped + [(number, True) for number in range(QUEUE_MAX)]
    assert air.lost["overflow"] == 2


# Carrier sense.


def test_an_interrupted_backoff_continues():
    air = new_air("radio")
    air.rng.randrange = Mock(side_effect=[10, 2])  # the backoffs, in slots

    # A would begin after DIFS and 10 slots. B begins first, when A has waited only four of its
    # slots.
    air.submit(0, A, length=50)
    air.submit(2 * SLOT_US, B, length=50)

    (b, a) = [frame for _, frame, _, _ in run_air(air)]
    assert b.begin_us == DIFS_US + 4 * SLOT_US
    assert a.begin_us == b.end_us + DIFS_US + (10 - 4) * SLOT_US


@pytest.mark.parametrize(
    "apart_us, collide", [(0, True), (SLOT_US - 1, True), (SLOT_US, False), (300, False)]
)
def test_frames_that_begin_within_one_slot_collide(apart_us, collide):
    air = new_air("radio")
    air.rng.randrange = Mock(side_effect=[3, 3])  # the backoffs, in slots

    air.submit(0, A, length=50)
    air.submit(apart_us, B, length=50)

    assert receivers(air) == ([[], []] if collide else [[B, C], [A, C]])
    # In a collision, C loses both frames. A and B are deaf to each other, because they are sending.
    assert air.lost["collision"] == air.lost["deaf"] == (2 if collide else 0)


def test_on_a_full_channel_frames_overlap_only_if_they_begin_in_the_same_slot():
    rng = random.Random(1)
    positions = {mac: (rng.uniform(0, 30), rng.uniform(0, 30)) for mac in (A, B, C, D, E)}
    air = new_air("radio", macs=(A, B, C, D, E), positions=positions)
    sent = []

    # In each of 100 rounds, five stations submit two frames each.
    for now_us in range(0, 2_000_000, 20_000):
        sent += run_air(air, now_us)
        for mac in air.stations:
            for _ in range(2):
                air.submit(now_us + rng.randrange(2), mac, rng.randrange(20, 200))

    sent += run_air(air)
    frames = sorted([frame for _, frame, _, _ in sent], key=lambda frame: frame.begin_us)
    assert len(frames) == 1000
    assert len({id(frame) for frame in frames}) == 1000

    overlap_offsets_us = [
        later.begin_us - earlier.begin_us
        for earlier, later in itertools.pairwise(frames)
        if later.begin_us < earlier.end_us
    ]
    assert overlap_offsets_us
    assert max(overlap_offsets_us) < SLOT_US

    # Overlapping frames count as busy time only once.
    airtime = sum(station.airtime_us for station in air.stations.values())
    assert 600_000 < air.busy_us()[1] < airtime < 2_000_000


# Distance.


def test_hidden_terminals_collide_at_a_third_station():
    air = new_air("radio", positions=HIDDEN)

    air.submit(0, A, length=250)
    # A is already transmitting, but B cannot sense that.
    air.submit(900, B, length=250)
    assert receivers(air) == [[], []]

    # Within range of A, B waits for its turn.
    air.place(B, (100, 0))
    air.submit(1_000_000, A, length=250)
    air.submit(1_000_900, B, length=250)
    assert receivers(air) == [[B, C], [A, C]]


@pytest.mark.parametrize("metres, received", [(90, True), (100, False)])
def test_much_stronger_frame_survives_a_collision(metres, received):
    """A frame survives if it is 10 dB stronger, which means that its sender is 2.15 times closer.

    That ratio follows from a path loss of 30 dB per tenfold distance. A and B are 300 m apart, so
    the ratio is 210 / 90 = 2.33 in the first case, and 200 / 100 = 2 in the second.
    """
    air = new_air("radio", positions={**HIDDEN, C: (metres, 0)})

    air.submit(0, A, length=250)
    air.submit(900, B, length=250)
    deliveries = {}
    for _, frame, arrivals, _ in run_air(air):
        deliveries[frame.sender.mac] = [mac for mac, _ in arrivals]

    assert deliveries == {A: [C] if received else [], B: []}


def test_signals_get_weaker_with_distance_and_each_rate_has_its_range():
    air = new_air("radio", positions={A: (0, 0), B: (0, 10), C: (60, 80)})

    air.submit(0, A, length=9)

    _, _, deliveries, _ = run_air(air)[0]
    # Each delivery is (receiver, signal in dBm). B is 10 m away, and C is 100 m away.
    assert deliveries == [(B, -50), (C, -80)]

    now_us = 0
    for rate, row in RATES.items():
        for mac in (A, B):
            air.station(mac, rate=rate)
        # Compute this rate's range. The signal starts at 20 dBm. It loses 40 dB in the first metre,
        # and another 30 dB each time the distance grows tenfold.
        spare_db_at_one_metre = 20 - 40 - row.dbm
        metres = 10 ** (spare_db_at_one_metre / 30)
        # Place B just inside this rate's range, then just outside it.
        for share, receives in ((0.9, True), (1.1, False)):
            air.place(B, (metres * share, 0))
            now_us += 1_000_000
            deliveries = broadcast(air, A, now_us)
            assert (B in deliveries) == receives, rate


# Link faults.


def test_loss_can_be_set_for_all_links_or_for_one(air):
    air.set_loss(1.0)
    air.set_loss(0.0, A, B)
    assert broadcast(air, A) == [B]

    air.set_loss(0.0)
    assert broadcast(air, A, now_us=10_000) == [B, C]

    air.set_loss(0.2)
    # Without loss, 2000 frames to two stations would make 4000 deliveries.
    times_us = [20_000 + n * 10_000 for n in range(2000)]
    deliveries = sum(len(broadcast(air, A, now_us)) for now_us in times_us)
    assert 0.77 < deliveries / 4000 < 0.83
    with pytest.raises(ValueError):
        air.set_loss(1.5)


def test_a_cut_affects_one_direction_and_only_later_frames(air):
    air.submit(0, A, length=50)
    air.cut(A, B)
    assert receivers(air) == [[B, C]]
    assert broadcast(air, A, now_us=10_000) == [C]
    assert broadcast(air, B, now_us=20_000) == [A, C]

    air.heal(A, B)
    assert broadcast(air, A, now_us=30_000) == [B, C]


def test_a_node_can_be_in_two_groups_of_a_partition(air):
    air.partition([[A, B], [B, C]])
    assert broadcast(air, A) == [B]
    assert broadcast(air, B, now_us=10_000) == [A, C]

    # The stations that are not listed form a group of their own.
    air.partition([[A]])
    assert broadcast(air, A, now_us=20_000) == []
    assert broadcast(air, B, now_us=30_000) == [C]

    air.heal()
    assert broadcast(air, A, now_us=40_000) == [B, C]


# Faults of the entire medium.


def test_delayed_frames_may_be_reordered(air):
    air.set_delay(1, 20)
    arrivals = []

    for n in range(100):
        air.submit(n * 1000, A, length=9, token=n)

    for at_us, frame, deliveries, done in run_air(air):
        # The end of a transmission and its delayed deliveries are separate events.
        assert done == (not deliveries)
        if deliveries:
            assert 1000 <= at_us - frame.end_us <= 20_000
            arrivals += [frame.token for mac, _ in deliveries if mac == B]

    assert len(arrivals) == 100
    assert arrivals != sorted(arrivals)


def test_frames_may_arrive_twice(air):
    air.set_duplicate(1.0)
    assert broadcast(air, A) == [B, B, C, C]


@pytest.mark.parametrize("profile", PROFILES)
def test_jamming_destroys_frames_and_defers_senders(profile):
    air = new_air(profile)

    # The jam begins in the middle of this frame, so both receivers lose it.
    air.submit(0, A, length=250)
    run_air(air, until_us=1000)
    air.jam(now_us=1000, until_us=50_000)
    assert receivers(air, until_us=5000) == [[]]
    assert air.lost["jammed"] == 2

    # A frame that is submitted during the jam waits until the jam is over.
    air.submit(10_000, A, length=50)
    _, frame, _, _ = run_air(air)[0]
    assert frame.begin_us >= 50_000


def test_calm_ends_all_faults_except_cuts():
    # Set up many faults, including stations that are out of range. The jam holds back A's frame.
    air = new_air("radio", positions={A: (0, 0), B: (5000, 0), C: (9000, 0)})
    air.set_loss(0.5, A, B)
    air.set_delay(5, 9)
    air.set_duplicate(0.5)
    air.jam(0, 10**9)
    air.cut(C, A)
    air.submit(0, A, length=50)

    air.calm(now_us=5000)

    (held,) = (frame for _, frame, _, _ in run_air(air))
    assert 5000 <= held.begin_us < 6000
    assert broadcast(air, A, now_us=20_000) == [B, C]
    assert broadcast(air, C, now_us=30_000) == [B], "only heal() undoes cuts"


# Stations that power off or change channel.


def test_a_station_receives_a_frame_only_if_it_listens_until_the_end(air):
    """B switches off, and C changes its channel, before the delayed frame arrives."""
    air.set_delay(min_ms=5, max_ms=5)
    air.submit(0, A, length=50)
    run_air(air, until_us=500)
    air.station(B, on=False)
    assert not any(receivers(air, until_us=5000))

    air.station(C, channel=6)
    assert run_air(air) == []


def test_waiting_frames_follow_their_station_to_another_channel(air):
    air.station(D, channel=6)
    air.submit(0, A, length=250)
    run_air(air, until_us=100)
    air.submit(200, A, length=50)
    air.station(A, channel=6, on=False)

    # The first frame was in flight, and ends on channel 1. The second was waiting, and is sent on
    # channel 6. Switching A off stops neither of them.
    assert receivers(air) == [[B, C], [D]]


# In the simulator.


@pytest.mark.parametrize("rate", MBITS)
def test_nodes_elect_a_leader_with_a_realistic_radio(rate):
    world = World(seed=3, nodes=5, settings={"rate": rate})
    world.air.use("radio")
    for node_id, node in world.nodes.items():
        world.air.place(node.mac, (20 * node_id, 0))

    assert world.run_until_true(world.leader, 5000)

    proposal = world.propose(world.leader(), set_command(0, 1))
    world.run(2000)
    assert proposal.code == COMMITTED
    assert world.checks.all_equal()
    rssi = [node.radio.rssi for node in world.nodes.values()]
    assert len(set(rssi)) > 1
    assert all(-100 < level < 0 for level in rssi)
