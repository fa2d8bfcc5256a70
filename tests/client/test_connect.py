"""`raftnow.connect()` against simulated nodes, in virtual time."""

import asyncio
import socket

import pytest

import raftnow
from raftnow.client import connect
from raftnow.client.connection.route import Route
from raftnow.firmware.frame_types import STATUS
from raftnow.firmware.store.encoding import LOCK
from raftnow.raft.state.sessions import SESSIONS_MAX, client_name
from raftnow.raft.wire.framing import TYPE_AT
from raftnow.raft.wire.message import EVERYONE, FIRST_CLIENT_ID, OPEN_SESSION, RESULT
from tests.support.demo_cluster import DemoCluster, is_forward


@pytest.fixture
def demo(monkeypatch):
    """Three nodes, whose cluster.toml is in the working directory. Node 1 is the leader."""
    with DemoCluster(nodes=3) as demo:
        monkeypatch.chdir(demo.cluster.path.parent)
        yield demo


def run(script, **options):
    """Connect to the cluster with `options`, and run `await script(cluster)`."""

    async def connect_and_run():
        async with raftnow.connect(**options) as cluster:
            await script(cluster)

    asyncio.run(connect_and_run())


def as_script(test):
    """Decorate an `async def test(cluster, demo)`, to run it with a connection to the demo."""

    def run_test(demo):
        run(lambda cluster: test(cluster, demo))

    return run_test


def frames_of(demo, kind):
    """Return a list that collects the frames of type `kind` that nodes send from now on."""
    frames = []

    def collect(frame):
        if frame[TYPE_AT] == kind:
            frames.append(demo.world.message_of(frame))

    demo.world.add_listener(collect)
    return frames


@as_script
async def test_script_has_the_store_api_of_an_app(cluster, demo):
    await cluster.set("t/a", 21.5)
    assert await cluster.update({"t/b": True, "u": b"\0"}, expect={"t/a": 21.5})
    assert not await cluster.cas("t/a", 20, 22)
    assert await cluster.items("t/") == [("t/a", 21.5), ("t/b", True)]

    await cluster.delete("t/a")
    assert await cluster.get("t/a", "none") == "none"

    sums = await asyncio.gather(*(cluster.add("n") for _ in range(5)))
    assert sorted(sums) == [1, 2, 3, 4, 5]
    with pytest.raises(raftnow.Rejected, match="does not hold an integer"):
        await cluster.add("u")
    with pytest.raises(TypeError):
        await cluster.set("t/a", [1])


@as_script
async def test_script_cannot_store_a_unix_time_as_a_float(cluster, demo):
    now = 1_799_120_345.25
    for write in (
        cluster.set("seen", now),
        cluster.cas("seen", None, now),
        cluster.update({"other": 1, "seen": now}),
    ):
        with pytest.raises(ValueError, match=r"would become 1799120400.0.* int\(\)"):
            await write
    assert await cluster.get("seen") is None
    assert await cluster.get("other") is None
    with pytest.raises(TypeError):
        await cluster.update([("seen", now)])

    # Other floats are rounded. A value that was read can be written, and any can be expected.
    for value, stored in (21.1 + 0.2, 21.3), (123456789.0, 123456790), (1e12 + 9, 1e12):
        await cluster.set("seen", value)
        assert await cluster.get("seen") == stored
    await cluster.set("seen", 1799120400.0)
    assert await cluster.cas("seen", now, int(now))


@pytest.mark.parametrize("node", [None, 2])
@pytest.mark.costly
def test_script_that_has_lost_its_session_during_a_pause_writes_exactly_once(demo, node):
    """The write is lost once, and its retransmission is rejected because the session is gone.

    The client may retry only if it knows that the first transmission was not applied. For that,
    it needs a recent commit index (see `_was_never_applied`).
    """

    async def script(cluster):
        assert await cluster.add("n") == 1
        # During this pause, the commit index that the script knows becomes outdated.
        demo.sleep(6)

        # Other clients open so many sessions that the script's session is evicted.
        for number in range(SESSIONS_MAX):
            name = client_name(FIRST_CLIENT_ID, number, 1)
            demo.world.admin.touch(1, lambda raft, name=name: raft.propose(name, OPEN_SESSION))
        demo.sleep(0.5)
        # Lose only the next FORWARD.
        losses = iter([True])
        demo.network.loses = lambda datagram: is_forward(datagram) and next(losses, False)
        assert await cluster.add("n") == 2

    run(script, node=node)


@as_script
async def test_app_only_api_raises_a_clear_error_in_a_script(cluster, demo):
    app_api = {name for name in dir(raftnow.Cluster) if not name.startswith("_")}
    app_only = app_api - set(dir(cluster))

    assert {"lock", "time"} <= app_only
    for name in app_only:
        with pytest.raises(AttributeError, match="only in an app"):
            getattr(cluster, name)
    with pytest.raises(AttributeError, match="has no attribute 'put'"):
        cluster.put  # noqa: B018
    with pytest.raises(ValueError, match="only an app can set"):
        await cluster.set("x", 1, ephemeral=True)
    assert await cluster.get("x") is None


def test_get_costs_one_frame_and_does_not_wait_for_a_dead_node(demo):
    demo.kill(3)
    statuses = frames_of(demo, STATUS)
    began_ms = demo.world.now_ms

    async def script(cluster):
        assert await cluster.get(2) == 0
        assert demo.world.now_ms - began_ms < 500
        # Stay connected, so that any background poll would be counted too.
        await cluster.sleep(3)

    run(script)
    # Broadcasts of the time of day are not counted.
    assert len([message for message in statuses if message.dst != EVERYONE]) == 1


@as_script
async def test_calls_fail_over_when_the_leader_dies(cluster, demo):
    await cluster.set("lamp", 1)
    demo.kill(1)

    assert await cluster.get("lamp") == 1
    assert await cluster.add("lamp") == 2


@pytest.mark.costly
def test_without_a_quorum_only_a_stale_read_succeeds(demo):
    demo.kill(1, 2)
    demo.sleep(1)

    async def script(cluster):
        assert await cluster.get(2, stale=True) == 0
        with pytest.raises(raftnow.Unavailable, match="no quorum"):
            await cluster.get(2)
        with pytest.raises(raftnow.Unavailable, match="there was no leader"):
            await cluster.set(2, 1)

    run(script, timeout=2)


def test_write_whose_result_is_lost_is_indeterminate(demo):
    async def script(cluster):
        await cluster.set("lamp", 1)
        demo.kill(*demo.nodes)

        with pytest.raises(raftnow.Indeterminate):
            await cluster.set("lamp", 2)

    run(script, timeout=2)


def test_calls_use_only_the_chosen_node(demo):
    results = frames_of(demo, RESULT)
    statuses = frames_of(demo, STATUS)

    async def script(cluster):
        await cluster.set(2, 34)

        assert await cluster.get(2) == 34
        assert cluster.last_write.node == 3

    run(script, node=3)
    # Every answer that was sent to a client came from node 3.
    to_clients = [
        message for message in results + statuses if FIRST_CLIENT_ID <= message.dst < EVERYONE
    ]
    assert {message.src for message in to_clients} == {3}


@as_script
async def test_cancelled_write_is_not_sent_again(cluster, demo):
    write = asyncio.create_task(cluster.set("lamp", 1))
    # Let the task start. It gets as far as waiting for a session.
    await asyncio.sleep(0)
    write.cancel()
    await cluster.sleep(1)

    assert await cluster.get("lamp") is None


@pytest.mark.costly
@as_script
async def test_watcher_never_goes_back_when_it_fails_over_to_a_node_that_is_behind(cluster, demo):
    seen = []

    async def watch():
        async for _, value in cluster.watch("count"):
            seen.append(value)

    task = asyncio.create_task(watch())
    await cluster.sleep(1)

    # Node 3 misses a write.
    demo.kill(3)
    await cluster.set("count", 1)
    await cluster.sleep(1)

    # Only node 3 is left, and its store is out of date.
    demo.kill(1, 2)
    demo.revive(3)
    await cluster.sleep(4)

    # Node 2 comes back, so there is a majority again.
    demo.revive(2)
    await cluster.set("count", 2)
    await cluster.sleep(3)
    task.cancel()

    assert seen == [None, 1, 2]


@pytest.mark.parametrize("has_watched", [False, True])
def test_call_on_a_closed_connection_says_so_at_once(demo, has_watched):
    async def script():
        async with raftnow.connect() as cluster:
            watcher = cluster.watch("a")
            if has_watched:
                await anext(watcher)
        began_ms = demo.world.now_ms
        for call in cluster.get("a"), cluster.set("a", 1), cluster.nodes(), anext(watcher):
            with pytest.raises(raftnow.Unavailable, match="the connection is closed"):
                await call
        assert demo.world.now_ms - began_ms < 100

    asyncio.run(script())


def test_connect_says_what_to_do_if_there_is_no_cluster(demo, tmp_path):
    # Both attempts fail while they connect, so they need no script.
    with pytest.raises(raftnow.Unavailable, match="with --cluster.* run 'raftnow demo'"):
        run(None, cluster_file=tmp_path / "cluster.toml")
    demo.kill(*demo.nodes)
    with pytest.raises(raftnow.Unavailable, match="no node answers: switch the nodes on"):
        run(None, timeout=3)


def test_script_reaches_the_demo_only_if_it_asks_for_it(demo, tmp_path, monkeypatch):
    async def script(cluster):
        await cluster.set("lamp", 1)

    # CLUSTER_FILE is where `demo=True` looks. The new working directory has no cluster.toml.
    monkeypatch.setattr(connect, "CLUSTER_FILE", demo.cluster.path)
    monkeypatch.chdir(tmp_path)
    with pytest.raises(raftnow.Unavailable, match=r"no cluster.toml.*connect\(demo=True\)"):
        run(script)

    run(script, demo=True)

    # When the demo has ended, `demo=True` does not fall back to the folder's cluster.toml.
    monkeypatch.setattr(connect, "CLUSTER_FILE", tmp_path / "ended.toml")
    demo.cluster.save("cluster.toml")
    with pytest.raises(raftnow.Unavailable, match="no demo is running"):
        run(script, demo=True)


@pytest.mark.costly
@as_script
async def test_script_writes_keys_that_expire(cluster, demo):
    await cluster.set("heat", True, ttl=1.5)
    assert await cluster.add("n", ttl=1)
    assert await cluster.cas("a", None, 1, ttl=60)
    with pytest.raises(ValueError, match="ttl must be 1 to"):
        await cluster.set("heat", True, ttl=-1)
    assert await cluster.get("heat")

    await cluster.sleep(2.5)
    assert [await cluster.get(key) for key in ("heat", "n", "a")] == [None, None, 1]


@as_script
async def test_script_reads_the_nodes_and_the_holder_of_a_lock(cluster, demo):
    assert await cluster.holder("pump") is None

    # Node 2 claims the lock for 60 s. `touch` only wakes the node, so that it sends the claim.
    demo.world.nodes[2].leases.claim(LOCK + b"pump", 60_000)
    demo.world.admin.touch(2, lambda raft: None)
    await cluster.sleep(0.3)
    demo.world.nodes[3].kill()
    holder = await cluster.holder("pump")
    nodes = await cluster.nodes()

    _, node_2, _ = nodes
    assert holder == node_2
    assert holder.online
    facts = [(node.id, node.name, node.voter, node.online) for node in nodes]
    assert facts == [(1, "node1", True, True), (2, "node2", True, True), (3, "node3", True, False)]


@pytest.mark.parametrize("node", [None, "hall"])
def test_connect_waits_for_a_late_collector_until_its_timeout(node):
    with DemoCluster(1, names=["hall"]) as demo:
        demo.network.is_down = True
        demo.world.at(demo.world.now_us + 6_000_000, setattr, demo.network, "is_down", False)

        run(lambda cluster: cluster.set("a", 1), cluster_file=demo.cluster.path, node=node)

        assert demo.world.stores()[1]["a"] == 1


def test_script_with_short_calls_finds_a_collector_that_has_moved(monkeypatch):
    async def script(cluster):
        demo.network._udp = moved
        with pytest.raises(raftnow.Unavailable):
            await cluster.get("0")
        demo.sleep(1.5)

        assert await cluster.get("0") is not None

    def broadcast(route, *times):
        """Let a search reach the collector at whichever address it has."""
        return [demo.network._udp.getsockname()] if tick(route, *times) else []

    tick = Route.tick
    monkeypatch.setattr(Route, "tick", broadcast)
    with DemoCluster(1) as demo, socket.socket(type=socket.SOCK_DGRAM) as moved:
        moved.bind(("127.0.0.1", 0))
        moved.setblocking(False)
        demo.cluster.collector_address = ""
        demo.cluster.save(demo.cluster.path)

        run(script, cluster_file=demo.cluster.path, timeout=3)
