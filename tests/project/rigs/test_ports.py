"""A port that a test was given stays free for that test."""

import socket

import pytest

from tests.rigs.network import ports


@pytest.mark.parametrize("free_port", [ports.free_tcp_port, ports.free_udp_port])
def test_port_is_given_out_once_and_never_by_the_system(free_port):
    given = [free_port() for _ in range(5)]

    assert len(set(given)) == len(given)
    assert max(given) < 32768, "systems choose their own ports from here upwards"


def test_port_in_use_is_skipped():
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as user:
        port = ports.free_udp_port()
        user.bind(("127.0.0.1", port))

        assert port not in [ports.free_udp_port() for _ in range(2 * ports.RESERVED_MAX)]
