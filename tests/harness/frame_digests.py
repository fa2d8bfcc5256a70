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
    """After the test, append the count and a hash of its frames to the --frame-digests file."""
    frames = []

    def record_calls(cls: type, method_name: str, describe) -> None:
        """Patch a sending method, so that each call adds `describe(*arguments)` to `frames`."""
        send = getattr(cls, method_name)

        def record_and_send(*arguments, **options):
            frames.append((time.monotonic_ns(), describe(*arguments)))
            return send(*arguments, **options)

        monkeypatch.setattr(cls, method_name, record_and_send)

    record_calls(Environment, "transmit", lambda world, node_id, mac, frame: (world.now_us, frame))
    # The frames of virtual boards also pass through Air.
    record_calls(Air, "submit", lambda air, now_us, mac, *rest: (now_us, mac))
    yield
    with open(request.config.getoption("frame_digests"), "a") as file:
        digest = hashlib.sha256(repr(frames).encode()).hexdigest()
        print(len(frames), digest, request.node.nodeid, file=file)
