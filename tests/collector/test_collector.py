"""Collectors on virtual boards: host connections, and discovery of the cluster's channel."""

import os

import pytest

from raftnow.client.connection.link import Link, clock_ms
from raftnow.client.connection.tasks import complete
from raftnow.client.protocol.subscription import Subscription
from raftnow.collector import protocol
from raftnow.collector.bridge import Collector
from raftnow.firmware.auth import discovery_key_of
from raftnow.firmware.frame_types import ADMIN_REQUEST
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.wire.framing import DST_AT, TYPE_AT
from raftnow.raft.wire.message import APPEND, FIRST_CLIENT_ID, RESULT
from raftnow.tools.build import modules, start_files
from tests.rigs.network.ports import free_udp_port
from tests.rigs.virtual.cluster import VirtualCluster
from tests.support.harness.waiting import WAIT_S

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards")]

SECRET = b"a secret of the tests, 32 bytes."
DISCOVERY_KEY = discovery_key_of(SECRET)
ROUTER = {"ssid": "home", "key": "eight letters", "channel": 1}


@pytest.fixture(scope="module")
def demo():
    with VirtualCluster("collectors", nodes=3) as running:
        yield running


def add_collector(demo, name, link, **options):
    """Start an additional collector for the cluster, and return its UDP port."""
    config = demo.cluster.collector_config() | {"link": link, "udp_port": free_udp_port()}
    if link == "station":
        config |= {"ssid": ROUTER["ssid"], "password": ROUTER["key"]}
    demo.boards.add(name, config, files=start_files(), modules=modules(), **options)
    demo.boards.start(name)
    return config["udp_port"]


def link_to(demo, port, host="127.0.0.1"):
    cluster = demo.cluster
    return Link(host, port, cluster.name, cluster.secret)


def write(link, value):
    command = complete(
        link.propose(complete(link.wait_leader(WAIT_S)), set_command(0, value), WAIT_S)
    )
    assert command.state == "committed", command.text


def test_a_collector_is_found_without_an_address(demo, link):
    with link_to(demo, demo.cluster.collector_port, host="") as discovering:
        assert complete(discovering.wait_leader(WAIT_S))
        assert discovering.transport.host == "127.0.0.1"
        write(discovering, 5)

    # A client of another cluster gets no answer.
    with Link("", demo.cluster.collector_port, "another cluster", demo.cluster.secret) as other:
        # `last_seen_ms` stays None until a collector accepts the subscription.
        assert not complete(other.until(lambda: other.client.subscription.last_seen_ms, 1))


def test_nodes_follow_a_collector_whose_router_changes_channel(demo, link):
    port = add_collector(demo, "routed", link="station", wifi=ROUTER)
    with link_to(demo, port) as routed:
        write(routed, 1)
        assert routed.client.subscription.channel == 1

        # After 2 s more on channel 1, the router moves to channel 6.
        complete(routed.sleep(2))
        demo.boards.move_router(6)
        client = routed.client
        assert complete(routed.until(lambda: client.subscription.channel == 6, WAIT_S))

        # When the collector hears a node again, the nodes have followed it to the new channel.
        moved_ms = clock_ms()
        assert complete(
            routed.until(
                lambda: max(node.last_seen_ms for node in client.nodes.values()) > moved_ms, WAIT_S
            )
        )
        write(routed, 2)
    # The collector behind `link` runs its own access point, so it is free to follow the nodes.
    assert complete(
        link.until(lambda: link.client.subscription.channel == 6 and link.leader(), WAIT_S)
    )
    demo.boards.kill("routed")


class FakeNetwork:
    """A collector with a fake radio and UDP socket, and clients on hosts that have the secret."""

    channel = 1
    ticks_ms = 0
    rssi = -50
    mac = bytes(6)

    def __init__(self):
        self.overheard = []
        self.sent = []
        self.incoming = []
        self.replies = []
        # This object is both the collector's radio and its socket. The cluster's hash is 7.
        self.collector = Collector(self, self, DISCOVERY_KEY, 7, os.urandom)

    def receive(self):
        self.frame = self.overheard.pop(0) if self.overheard else b""
        return len(self.frame)

    def send(self, frame):
        self.sent.append(bytes(frame))
        return True

    def recvfrom(self, size):
        if not self.incoming:
            raise BlockingIOError
        return self.incoming.pop(0)

    def sendto(self, datagram, address):
        self.replies.append((bytes(datagram), address))

    def deliver(self, *datagrams, now_ms=0):
        """Deliver each (datagram, address) to the collector, and return its responses."""
        self.incoming += datagrams
        earlier = len(self.replies)
        while self.incoming:
            self.collector.step(now_ms)
        return self.replies[earlier:]

    def subscribe(self, address, secret=SECRET):
        """Subscribe from `address`, and return (the Subscription, the collector's response)."""
        subscription = Subscription(secret, os.urandom(4))
        [(challenge, _)] = self.deliver((subscription.subscribe(), address))
        assert subscription.take_challenge(challenge)
        response, _ = self.deliver((subscription.subscribe(), address))[-1]
        return subscription, response


def test_clients_receive_frames_from_other_clients():
    network = FakeNetwork()
    sender_address = ("10.0.0.2", 5)
    other_address = ("10.0.0.1", 5)
    # The header has the version, the type, two bytes for the cluster, and the sender's id.
    heartbeat = bytes([0x10, APPEND, 0, 0, 3]) + bytes(30)
    sender, _ = network.subscribe(sender_address)
    network.subscribe(other_address)

    replies = network.deliver((sender.send(heartbeat), sender_address))

    received = {
        address: protocol.read_frames(datagram)
        for datagram, address in replies
        if protocol.kind_of(datagram) == protocol.FRAMES
    }
    datagram_number, frames = received[other_address]
    assert [frame for _, _, _, frame in frames] == [heartbeat]
    assert received[sender_address] == (datagram_number, []), (
        "the sender gets no copy, and sees no gap"
    )


@pytest.mark.parametrize(
    ("kind", "dst", "datagrams"),
    [(RESULT, FIRST_CLIENT_ID, 1), (RESULT, 2, 0), (APPEND, FIRST_CLIENT_ID, 0)],
)
def test_only_a_result_for_a_client_does_not_wait_for_its_batch(kind, dst, datagrams):
    network = FakeNetwork()
    network.subscribe(("10.0.0.1", 5))
    network.replies.clear()
    frame = bytearray(40)
    frame[TYPE_AT] = kind
    frame[DST_AT] = dst
    network.overheard += [b"?", frame, frame]

    network.collector.step(0)

    assert len(network.replies) == datagrams


def test_client_beyond_the_limit_does_not_evict_a_subscriber():
    network = FakeNetwork()
    addresses = [("10.0.0.1", port) for port in range(protocol.SUBSCRIBERS_MAX + 1)]

    subscriptions, responses = zip(*map(network.subscribe, addresses), strict=True)

    kinds = [protocol.kind_of(response) for response in responses[:-1]]
    assert kinds == [protocol.WELCOME] * protocol.SUBSCRIBERS_MAX
    assert responses[-1] == protocol.rejected(protocol.FULL)

    # When the first client leaves, there is room for the last.
    network.deliver((subscriptions[0].subscribe(stays=False), addresses[0]))
    _, response = network.subscribe(addresses[-1])
    assert protocol.kind_of(response) == protocol.WELCOME


def test_unauthenticated_clients_get_no_service_and_no_amplification():
    """The attacker lacks the secret, but can replay the owner's datagrams and spoof its address."""
    network = FakeNetwork()
    owner = Subscription(SECRET, b"mine")
    owner_address = ("10.0.0.1", 5)
    thief_address = ("10.0.0.9", 5)
    [(challenge, _)] = network.deliver((owner.subscribe(), owner_address))
    owner.take_challenge(challenge)

    # The owner subscribes and sends a request. The attacker records both datagrams.
    # The request's header has the version, the type, two bytes for the cluster, and a client's id.
    admin_request = bytes([0x10, ADMIN_REQUEST, 0, 0, 0xE5]) + bytes(30)
    recorded = [owner.subscribe(), owner.send(admin_request)]
    from_owner = [(datagram, owner_address) for datagram in recorded]
    network.deliver(*from_owner)
    assert network.sent == [admin_request]
    assert network.deliver(*from_owner) == [], "replays are ignored while the owner is subscribed"

    # The owner leaves, and the attacker tries to subscribe.
    network.deliver((owner.subscribe(stays=False), owner_address))
    thief, answer = network.subscribe(thief_address, secret=bytes(32))
    assert answer == protocol.rejected(protocol.WRONG_SECRET)

    # None of these attempts may make the collector send a frame, or reply with more bytes than it
    # received.
    attempts = [
        thief.subscribe(),
        thief.send(admin_request),
        # Search for this collector's cluster (hash 7), and for another.
        protocol.find(7, b"mine"),
        protocol.find(8, b"mine"),
        *recorded,
    ]
    for address in (owner_address, thief_address):
        for datagram in attempts:
            answers = network.deliver((datagram, address), now_ms=100)
            assert sum(len(reply) for reply, _ in answers) <= len(datagram)
            for reply, _ in answers:
                assert protocol.kind_of(reply) in (protocol.PROVE, protocol.REJECTED)
    assert network.sent == [admin_request]


def test_a_delayed_datagram_is_rejected():
    network = FakeNetwork()
    address = ("10.0.0.1", 5)
    subscription, _ = network.subscribe(address)
    # This datagram is signed at 0 ms, but arrives 8 s later. The collector answers with a
    # challenge (PROVE). The test tells its two frames apart by their lengths, 35 and 36.
    delayed = subscription.send(bytes(35))
    [(answer, _)] = network.deliver((delayed, address), now_ms=8000)
    assert protocol.kind_of(answer) == protocol.PROVE
    assert network.sent == []

    # After the client has answered the new challenge, its next frame is sent.
    subscription.take_challenge(answer)
    network.deliver(
        (subscription.subscribe(), address), (subscription.send(bytes(36)), address), now_ms=8000
    )
    assert network.sent == [bytes(36)]


def test_a_stolen_signature_gives_no_second_subscription():
    """An attacker gets the client to sign the collector's nonces for many addresses."""
    network = FakeNetwork()
    client = Subscription(SECRET, b"mine")
    for port in range(protocol.SUBSCRIBERS_MAX + 1):
        address = ("10.0.0.9", port)
        [(challenge, _)] = network.deliver((protocol.find(7, client.name), address))
        assert client.take_challenge(challenge)
        network.deliver((client.subscribe(), address))
    assert len(network.collector.subscribers) == 1

    # There is still room for another client.
    _, response = network.subscribe(("10.0.0.1", 5))
    assert protocol.kind_of(response) == protocol.WELCOME
