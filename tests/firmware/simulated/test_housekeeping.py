"""The firmware's own housekeeping does not disturb a busy cluster."""

from collections.abc import Iterator

import pytest

from raftnow.firmware.api.lock import default_ttl_ms
from raftnow.firmware.node.admin import ADMIN_RUN
from raftnow.raft.wire.message import COMMITTED
from raftnow.tools.app.packing import pack
from tests.rigs.bench.cluster import BenchCluster, longest_gap_ms
from tests.rigs.bench.viewer import POLL_US, Viewer
from tests.rigs.network.wifi import GATEWAY_SETTINGS, ROUTER_OFF, Wifi, keep_own_lock
from tests.support.stepped_push import SteppedPush

APP_BYTES = 8000


class Pusher:
    """A host that pushes one new app after another to a cluster, as `raftnow app push` does."""

    def __init__(self, cluster: BenchCluster) -> None:
        self.is_done = True
        self._cluster = cluster
        self._world = cluster.world
        self._count = 0

    def begin(self) -> None:
        """Begin the next push. It continues while the world runs, until `is_done`."""
        self.is_done = False
        self._count += 1
        self._advance(self._push(Viewer(self._world)))

    def _advance(self, steps: Iterator[None]) -> None:
        """Run one step of the push, and schedule the next step unless the push has ended."""
        try:
            next(steps)
        except StopIteration:
            self.is_done = True
        else:
            self.is_done = False
            self._world.after(POLL_US, self._advance, steps)

    def _push(self, viewer: Viewer) -> Iterator[None]:
        """Upload a new app, and make all nodes run it. Yield whenever the host must wait."""
        world = self._world
        client = viewer.client
        # The app is only a padded comment, with a number that makes each push different.
        source = (b"#%d" % self._count).ljust(APP_BYTES)
        app = pack({"app": source})
        push = SteppedPush(
            client, lambda: int(world.now_ms), app.number, app.bundle, [*world.nodes]
        )
        while not push.step():
            yield
        if push.problem:
            raise RuntimeError(push.problem)

        # Ask the leader to start the app, and repeat the request until every node runs the app.
        request = None
        while any(node.apps.running_app != app.number for node in world.alive()):
            is_request_pending = request is not None and not request.finished
            if world.leader() and not is_request_pending:
                request = client.admin_request(
                    self._cluster.leader(), ADMIN_RUN, app.number, int(world.now_ms)
                )
            yield
        viewer.close()


@pytest.mark.slow
@pytest.mark.parametrize("event", ["app push", "exception", "viewer"])
def test_busy_leader_with_a_full_store_keeps_its_heartbeats_regular(event):
    cluster = BenchCluster(3)
    world = cluster.world
    pusher = Pusher(cluster)
    cluster.warm_up()
    cluster.fill_up()
    leader = world.nodes[cluster.leader()]
    leaders_before = len(world.checks.leaders)
    beats_us = cluster.record_heartbeats()

    if event == "viewer":
        Viewer(world)  # It keeps polling the nodes.
    for _ in range(4):
        if event == "app push":
            pusher.begin()
        elif event == "exception":
            leader.apps.write_files(leader.log("app.py: ZeroDivisionError()", b"x" * 300))
        cluster.keep_writing(list(world.nodes), tasks=1, seconds=60, until=lambda: pusher.is_done)
        # The nodes still write files for a while.
        cluster.keep_writing(list(world.nodes), tasks=1, seconds=0.5)

    assert pusher.is_done
    assert 50 < longest_gap_ms([*beats_us, world.now_us]) <= 130
    assert len(world.checks.leaders) == leaders_before


@pytest.mark.slow
def test_no_lock_is_lost_to_readers_a_push_and_a_missing_router():
    wifi = Wifi()
    cluster = BenchCluster(3, observers=[wifi], **GATEWAY_SETTINGS)
    world = cluster.world
    pusher = Pusher(cluster)
    ttl_ms = default_ttl_ms(world.nodes[1].raft.settings)
    holders = [keep_own_lock(world, node_id, ttl_ms) for node_id in world.nodes]
    cluster.wait(lambda: wifi.has_gateway() and all(holder.token for holder in holders))
    leaders_before = len(world.checks.leaders)
    codes = []

    def keep_reading(node):
        def done(code):
            codes.append(code)
            node.processor.resume_app(lambda: keep_reading(node))

        node.calls.append(lambda driver: driver.replica.read(done))

    wifi.set_router(ROUTER_OFF)
    for node in 8 * list(world.nodes.values()):
        keep_reading(node)
    pusher.begin()
    world.run(15_000)
    cluster.wait(lambda: pusher.is_done)

    # The first two assertions show that the disturbances did happen.
    assert wifi.probes() > 2
    assert codes.count(COMMITTED) > 500
    assert world.checks.counts["locks lost"] == 0
    assert len(world.checks.leaders) == leaders_before
