"""A pytest plugin that hashes each test's simulated frames and their times, to compare two runs.

make test ARGS="-p tests.harness.frame_digests --frame-digests FILE"
"""

import hashlib
import time

import pytest

from raftnow.tools.sim.environment import Environment
from raftnow.tools.sim.medium.air import Air


def pytest_addoption(parser):
    parser.addoption("--frame-digests", help="append to this file: frames, their digest, test")


@pytest.fixture(autouse=True)
def frame_digest(request, monkeypatch):
    frames = []

    def record(kind: type, name: str, describe) -> None:
        send = getattr(kind, name)

        def record_and_send(*arguments, **options):
            frames.append((time.monotonic_ns(), describe(*arguments)))
            return send(*arguments, **options)

        monkeypatch.setattr(kind, name, record_and_send)

    record(Environment, "transmit", lambda world, node_id, mac, frame: (world.now_us, frame))
    # The frames of virtual boards also pass through Air.
    record(Air, "submit", lambda air, now_us, mac, *rest: (now_us, mac))
    yield
    with open(request.config.getoption("frame_digests"), "a") as file:
        digest = hashlib.sha256(repr(frames).encode()).hexdigest()
        print(len(frames), digest, request.node.nodeid, file=file)
