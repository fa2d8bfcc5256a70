"""The client's UDP link, tested against simulated nodes in simulated time."""

import errno
import socket
import time
from itertools import pairwise
from types import SimpleNamespace
from unittest.mock import Mock

import ifaddr
import pytest

from raftnow.client.connection import link as link_module
from raftnow.client.connection import route, transport
from raftnow.client.connection.link import Link, LinkError
from raftnow.client.connection.tasks import complete
from raftnow.client.connection.transport import _subnet_broadcasts
from raftnow.client.operations import admin
from raftnow.client.protocol import requests
from raftnow.client.protocol.client import ReceivedFrame
from raftnow.firmware.node.admin import ADMIN_REMOVE
from raftnow.firmware.store.kvstore import add_command, cas_command, set_command
from tests.support.demo_cluster import is_forward
from tests.support.harness.waiting import WAIT_S
from tests.support.stores import stores_read_by


@pytest.fixture
def link(cluster):
    with cluster.link() as link:
        yield link


def test_write_commits_and_reaches_all_stores(link):
    assert complete(link.wait_leader(timeout_s=5)) == 1
    command = complete(link.propose(4, set_command(2, 34), timeout_s=5))
    assert command.state == requests.DONE
    assert command.log_index == 5
    values = {"0": 0, "1": 0, "2": 34, "3": 0, "4": 0}
    expected = [(command.log_index, values)] * 5
    assert complete(link.until(lambda: list(stores_read_by(link.client).values()) == expected, 5))


def test_wait_leader_returns_a_leader_that_falls_silent_right_after_it_was_seen(monkeypatch):
    with Link("127.0.0.1", 9, "test", bytes(16)) as link:
        # `leader()` returns node 3 once, and None from then on.
        answers = iter([3])
        monkeypatch.setattr(link, "leader", lambda: next(answers, None))

        assert complete(link.wait_leader(timeout_s=0)) == 3


@pytest.mark.costly
def test_write_and_read_succeed_over_a_slow_network(cluster, link):
    cluster.network.delay_ms = 250

    assert complete(link.propose(None, set_command(2, 34), timeout_s=10)).state == requests.DONE
    assert complete(link.read(node=1, timeout_s=5)).values["2"] == 34


@pytest.mark.needs("linux")
def test_clock_keeps_running_while_the_host_is_suspended(monkeypatch):
    """Linux's CLOCK_MONOTONIC stops during suspend."""
    before_ms = link_module.clock_ms()
    real = time.clock_gettime_ns

    def after_a_suspension(clock):
        """Read `clock` as if the host had slept for 10 s, which only CLOCK_BOOTTIME counts."""
        suspended_ns = 10 * 10**9 if clock == time.CLOCK_BOOTTIME else 0
        return real(clock) + suspended_ns

    monkeypatch.setattr(time, "clock_gettime_ns", after_a_suspension)
    assert link_module.clock_ms() - before_ms >= 10_000


def test_queued_frames_are_not_backdated_before_the_last_poll():
    """Three frames are read at 5000 ms, and dated back by the collector's timestamps.

    The newest frame stays at 5000 ms. A frame that is 1000 ticks older moves to 4000 ms.
    """
    last_poll_ms = 3210
    for collector_ticks, expected_ms in (
        # The first frame would move to 3200 ms, but that is before the last poll.
        ((100, 900, 1900), (last_poll_ms, 4000, 5000)),
        # The collector's clock restarted at 0.
        ((9000, 50, 60), (last_poll_ms, 4990, 5000)),
        # The client's own frame has no ticks, so it stays at 5000 ms. The frames are then sorted.
        ((None, 50, 60), (4990, 5000, 5000)),
    ):
        frames = [ReceivedFrame(5000, b"", None, ticks_ms=ticks) for ticks in collector_ticks]
        link_module._backdate(frames, last_poll_ms)
        assert tuple(frame.at_ms for frame in frames) == expected_ms


@pytest.mark.parametrize("is_first_write", [True, False])
def test_write_fails_over_when_the_leader_dies(cluster, link, is_first_write):
    """The write is applied only once, although it was sent to two nodes."""
    complete(link.wait_leader(timeout_s=5))
    # An earlier write gives the client a session.
    if not is_first_write:
        assert complete(link.propose(None, set_command(0, 1), timeout_s=5)).state == requests.DONE

    cluster.kill(1)
    began_ms = link.now_ms()
    command = complete(link.propose(None, add_command(2, 34), timeout_s=10))
    took_ms = link.now_ms() - began_ms
    assert command.state == requests.DONE, (command.text, took_ms)
    assert took_ms < 1000, (command.text, took_ms)
    assert complete(link.read(node=2, timeout_s=5)).values["2"] == 34


def test_failed_compare_and_set_is_rejected(link):
    # The command expects key 2 to hold 9, but the key holds 0.
    command = complete(link.propose(1, cas_command(2, 9, 1), timeout_s=5))

    assert command.state == requests.STATE_REJECTED
    assert "compare-and-set failed" in command.text


def test_a_node_that_does_not_exist_is_named(link):
    for ask in (
        lambda: complete(admin.request(link, ADMIN_REMOVE, 9, 5)),
        lambda: complete(admin.transfer(link, 9, 5)),
    ):
        with pytest.raises(LinkError, match="there is no node 9 here, only 1, 2, 3, 4, 5"):
            ask()


def test_closed_port_is_reported(monkeypatch, simulated_time):
    monkeypatch.setattr(transport, "COLLECTOR_SILENT_MS", 300)
    with socket.socket(type=socket.SOCK_DGRAM) as placeholder:
        # No other program can take this port, and it accepts datagrams only from itself.
        placeholder.bind(("127.0.0.1", 0))
        placeholder.connect(placeholder.getsockname())

        with Link(*placeholder.getsockname(), "test", b"x" * 32) as link:
            with pytest.raises(LinkError, match="nothing is listening"):
                complete(link.wait_leader(WAIT_S))


@pytest.mark.parametrize("host", ["192.0.2.1", ""], ids=["known", "searched"])
@pytest.mark.parametrize("name", ["EPERM", "ENETUNREACH", "EHOSTUNREACH", "EHOSTDOWN"])
@pytest.mark.parametrize("platform", ["linux", "darwin"])
def test_send_that_this_host_refuses_is_not_blamed_on_the_collector(
    monkeypatch, simulated_time, host, name, platform
):
    number = getattr(errno, name)
    monkeypatch.setattr(route, "sys", SimpleNamespace(platform=platform))
    monkeypatch.setattr(transport, "COLLECTOR_SILENT_MS", 300)
    monkeypatch.setattr(transport, "NEAR", ("127.0.0.1", "192.0.2.1"))
    monkeypatch.setattr(socket.socket, "connect", Mock())
    for method in "send", "sendto":
        monkeypatch.setattr(socket.socket, method, Mock(side_effect=OSError(number, "refused")))

    with Link(host, 5310, "test", b"x" * 32) as link, pytest.raises(LinkError) as raised:
        complete(link.wait_leader(WAIT_S))

    is_blamed_on_this_host = "this computer cannot send" in str(raised.value)
    assert is_blamed_on_this_host == (name != "EHOSTDOWN")
    assert ("the collector has power" in str(raised.value)) == (name == "EHOSTUNREACH")
    lacks_permission = (name, platform) == ("EHOSTUNREACH", "darwin")
    assert ("'Local Network'" in str(raised.value)) == lacks_permission


def test_silent_collector_is_reported(cluster, link, monkeypatch):
    monkeypatch.setattr(transport, "COLLECTOR_SILENT_MS", 300)
    cluster.network.is_down = True

    with pytest.raises(LinkError, match="no answer from the collector"):
        complete(link.wait_leader(timeout_s=2))


def test_write_whose_response_is_lost_is_reported_as_indeterminate(cluster, link, monkeypatch):
    monkeypatch.setattr(transport, "COLLECTOR_SILENT_MS", 300)

    def go_down_after_a_forward(datagram):
        # The write gets through, because this hook returns None ("not lost"). The network then
        # goes down, so the response is lost.
        cluster.network.is_down = is_forward(datagram)

    assert complete(link.propose(None, set_command(0, 1), timeout_s=5)).state == requests.DONE

    cluster.network.loses = go_down_after_a_forward
    with pytest.raises(
        LinkError, match="^the change may still be committed: no answer from the collector"
    ):
        complete(link.propose(None, add_command(2, 34), timeout_s=5))


@pytest.mark.costly
def test_collector_is_not_reported_as_silent_after_the_host_has_paused(cluster, link, monkeypatch):
    """The host was busy at startup, or was suspended later."""
    monkeypatch.setattr(transport, "COLLECTOR_SILENT_MS", 1200)
    for _ in range(2):
        # The gap between two polls is longer than COLLECTOR_SILENT_MS.
        cluster.sleep(1.3)
        link.poll()
        assert link.diagnostics.explain() == ""
        complete(link.wait_leader(timeout_s=5))

    # A collector that is really silent is still reported.
    cluster.network.is_down = True
    assert complete(
        link.until(lambda: "no answer from the collector" in link.diagnostics.explain(), 3)
    )


def test_collector_at_5_ghz_is_told_to_change_its_band(link):
    link.client.subscription.channel = 44

    assert "2.4 GHz" in link.diagnostics.advice_without_nodes()


def test_no_diagnosis_during_startup(link):
    diagnoses = set()

    def record_diagnosis_and_check_leader():
        diagnoses.add(link.diagnostics.explain())
        return link.leader() is not None

    complete(link.until(record_diagnosis_and_check_leader, 5))
    assert diagnoses == {""}


def test_unknown_host_is_reported(no_name_server):
    with pytest.raises(LinkError, match="cannot reach"):
        Link("no such host", 5310, "test", b"x" * 32)


def test_a_flood_does_not_block_the_caller():
    """The socket never runs out of datagrams, yet `poll` returns after a limited number."""
    received = []

    def recvfrom(size):
        received.append(size)
        assert len(received) <= transport.DATAGRAMS_PER_POLL
        return b"noise", ("127.0.0.1", 1)

    # `len` stands in for `send`: it returns the number of bytes, and sends nothing.
    flooded = SimpleNamespace(recvfrom=recvfrom, send=len)
    assert Link("127.0.0.1", 1, "test", b"x" * 32, udp=flooded).poll() == []
    assert received


def test_noise_does_not_hide_the_leader(cluster, link):
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as other_socket:

        def send_noise_and_check_leader():
            for _ in range(20):
                cluster.inject(b"noise")
                other_socket.sendto(b"noise", link.transport._socket.getsockname())
            return link.leader() == 1

        assert complete(link.until(send_noise_and_check_leader, 5))


def test_queued_frames_are_backdated_to_their_reception_time(cluster, link):
    complete(link.wait_leader(timeout_s=5))
    before_ms = link.now_ms()
    # Frames queue up while the host pauses for 600 ms. The client's own frames have no `mac`.
    cluster.sleep(0.6)
    times = [frame.at_ms for frame in link.poll() if frame.mac is not None]
    assert times == sorted(times)
    assert times[0] >= before_ms - 50

    # One poll has read all frames, yet their times are spread over the pause.
    gaps = [later - earlier for earlier, later in pairwise(times)]
    assert times[-1] - times[0] > 300
    assert max(gaps) < 300


def test_collector_is_searched_for_on_every_interface(monkeypatch, simulated_time):
    """With a VPN, a datagram to 255.255.255.255 leaves only by the VPN's interface."""
    addresses = [
        ifaddr.IP("10.8.0.2", 32, "tun0"),
        ifaddr.IP("192.168.1.20", 24, "wlan0"),
        ifaddr.IP(("fe80::1", 0, 2), 64, "wlan0"),
    ]
    asked = set()

    class RecordingSocket(socket.socket):
        def sendto(self, data, address):
            asked.add(address[0])

    monkeypatch.setattr(ifaddr, "get_adapters", lambda: [SimpleNamespace(ips=addresses)])
    monkeypatch.setattr(transport, "_subnet_broadcasts", _subnet_broadcasts)
    monkeypatch.setattr(socket, "socket", RecordingSocket)

    with (
        Link("", 9, "test", bytes(16)) as link,
        pytest.raises(LinkError, match="set collector_address"),
    ):
        complete(link.wait_leader(WAIT_S))

    assert asked == {*transport.NEAR, "192.168.1.255"}


def test_link_uses_the_ipv4_address_of_a_name_that_also_has_an_ipv6_address(monkeypatch):
    """Most systems list ::1 first for "localhost", but a collector listens only on IPv4."""

    def getaddrinfo(host, port, family=0, type=0):
        addresses = {socket.AF_INET6: "::1", socket.AF_INET: "127.0.0.1"}
        families = [family] if family else addresses
        return [(each, type, 0, "", (addresses[each], port)) for each in families]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as collector:
        collector.bind(("127.0.0.1", 0))
        collector.settimeout(WAIT_S)
        _, port = collector.getsockname()
        with Link("localhost", port, "test", bytes(16)) as link:
            complete(link.sleep(0.01))

            assert collector.recv(1500)
