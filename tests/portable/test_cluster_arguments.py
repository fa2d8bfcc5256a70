"""Invalid arguments to the `cluster` object raise in the app, never in the node's loop.

These fixed values also run on MicroPython, where bool is not an int and `struct` truncates
silently. tests/test_cluster_arguments.py draws random ones on CPython.
"""

from raftnow.firmware.cluster import Cluster
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.message import LEASE, LINEARIZABLE, STALE
from raftnow.raft.wire import COMMAND_MAX
from tests.portable.test_cluster import CALL_MS, Nodes

# Valid arguments for each public method that takes any.
VALID_ARGUMENTS = {
    "set": ("key", 1),
    "add": ("sum", 1),
    "cas": ("key", 1, 2),
    "delete": ("key",),
    "get": ("key", LINEARIZABLE),
    "propose": (set_command("key", 1), "key"),
    "on_change": (lambda key, value: None,),
    "on_leader": (lambda leader: None,),
    "on_quorum": (lambda: None,),
    "on_quorum_lost": (lambda: None,),
}
ODD_VALUES = (
    [None, True, False, 1.0, float("nan"), -1, 3, 256, 257, 1 << 16, 1 << 31, 1 << 70]
    + ["", "Visitors", "x" * 300, b"", b"\xff", bytes(300), bytearray(b"\x01"), memoryview(b"ab")]
    + [[], [300], ("a",), {}, {1}, object(), int, len]
)
PUBLIC_NAMES = [name for name in dir(Cluster) if not name.startswith("_")]


async def use(cluster, name, arguments):
    """Use the attribute `name` as an app would; return the result, or the exception."""
    try:
        result = getattr(cluster, name)
        if callable(result):
            result = result(*arguments)
        return await result if hasattr(result, "send") else result
    except Exception as error:
        return error


def finish(nodes, coroutine):
    """Run the nodes until `coroutine` finishes. An exception in a node's loop propagates."""
    result = nodes.do(coroutine, 4000, until_done=True)
    nodes.run(CALL_MS)
    return result


def rejection(nodes, node_id, name, *arguments):
    """Return the exception that this call raises in the app on `node_id`."""
    error = finish(nodes, use(nodes[node_id], name, arguments))
    assert isinstance(error, Exception), (name, arguments)
    return error


def check_still_commits(nodes):
    """Assert that every node still reads and writes, and that no frame was dropped as invalid."""
    for node_id in nodes.seen:
        nodes[node_id].forget_callbacks()
        value = finish(nodes, nodes[node_id].add("alive", 1)).value
        assert value and finish(nodes, nodes[node_id].get("alive")) == value
        assert not any(nodes.testbed[node_id].driver.codec.drops.values())


def test_odd_values_in_any_argument_do_not_reach_the_node():
    nodes = Nodes()
    for node_id in (nodes.leader(), nodes.follower()):
        for name in PUBLIC_NAMES:
            valid = VALID_ARGUMENTS.get(name, ())
            assert not isinstance(finish(nodes, use(nodes[node_id], name, valid)), Exception), name
            for position in range(len(valid)):
                for odd in ODD_VALUES:
                    arguments = valid[:position] + (odd,) + valid[position + 1 :]
                    finish(nodes, use(nodes[node_id], name, arguments))
                    nodes.testbed.frames.clear()
            check_still_commits(nodes)


def test_get_rejects_everything_but_a_read_level():
    nodes = Nodes()
    node_id = nodes.follower()
    for odd in ODD_VALUES:
        assert "get() has no default value" in str(
            rejection(nodes, node_id, "get", "title", odd)
        ), odd
    for level in (STALE, LINEARIZABLE, LEASE):
        assert finish(nodes, nodes[node_id].get(0, level)) is None


def test_propose_rejects_bad_arguments_before_anything_is_sent():
    nodes = Nodes()
    node_id = nodes.follower()
    command = set_command("key", 1)
    for odd in ("set", 5, [1, 2], None):
        assert isinstance(rejection(nodes, node_id, "propose", odd), TypeError), odd
    assert isinstance(rejection(nodes, node_id, "propose", bytes(COMMAND_MAX + 1)), ValueError)
    assert isinstance(rejection(nodes, node_id, "propose", command, ""), ValueError)
    assert finish(nodes, nodes[node_id].get("key")) is None
    assert finish(nodes, nodes[node_id].propose(bytearray(command), "key")).value == 1


def test_a_callback_that_cannot_be_called_is_rejected_when_it_is_registered():
    nodes = Nodes()
    for name in PUBLIC_NAMES:
        if name.startswith("on_"):
            assert "without ()" in str(rejection(nodes, 1, name, None)), name


def test_an_error_of_the_state_machine_in_a_read_is_raised_in_the_app():
    """A custom state machine may accept a key at the call, and raise when the answer is due."""
    nodes = Nodes()
    node_id = nodes.follower()
    values = []
    nodes.testbed[node_id].driver.state_machine.get = lambda key: values.pop()
    for call in (("get", 0), ("set", 0, 1)):
        values.append(0)
        assert isinstance(rejection(nodes, node_id, *call), IndexError), call
