"""Invalid arguments to the `cluster` object raise in the app, never in the node's loop.

These fixed values also run on MicroPython, where bool is not an int and `struct` truncates
silently. tests/firmware/test_cluster_arguments.py draws random ones on CPython.
"""

from raftnow import Cluster, Error
from tests.portable.api.test_cluster import TURN_MS, Nodes
from tests.portable.network import raises

# Valid positional arguments for each public method that takes any.
VALID_ARGUMENTS = {
    "set": ("key", 1),
    "add": ("sum", 1),
    "cas": ("key", 1, 2),
    "update": ({"key": 1},),
    "delete": ("key",),
    "get": ("key", "default"),
    "items": ("k",),
    "watch": ("key",),
    "localtime": (1_780_315_200,),
    "set_time": (1_780_315_200,),
    "lock": ("pump",),
    "holder": ("pump",),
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
    result = nodes.do(coroutine, 4000)
    nodes.run(TURN_MS)
    return result


def check_still_commits(nodes):
    """Assert that every node still reads and writes, and that no frame was dropped as invalid."""
    for node_id in nodes.seen:
        value = finish(nodes, nodes[node_id].add("alive", 1))
        assert value
        assert finish(nodes, nodes[node_id].get("alive")) == value
        assert not any(nodes.testbed[node_id].driver.transport.codec.drops.values())


def test_odd_values_in_any_argument_do_not_reach_the_node():
    nodes = Nodes()
    for node_id in (nodes.leader(), nodes.follower()):
        for name in PUBLIC_NAMES:
            valid = VALID_ARGUMENTS.get(name, ())
            assert not isinstance(finish(nodes, use(nodes[node_id], name, valid)), Exception), name
            for position in range(len(valid)):
                for odd in ODD_VALUES:
                    arguments = valid[:position] + (odd,) + valid[position + 1 :]
                    result = finish(nodes, use(nodes[node_id], name, arguments))
                    if isinstance(result, Exception):
                        assert isinstance(result, (TypeError, ValueError, Error)), (name, result)
                    nodes.testbed.frames.clear()
            check_still_commits(nodes)


def test_bad_arguments_raise_at_once_even_without_a_quorum():
    nodes = Nodes()
    nodes.isolate(1)
    cluster = nodes[1]
    for call, kind, text in (
        (cluster.set(2, 1 << 31), ValueError, "32 bits"),
        (cluster.set("key", None), TypeError, "delete it"),
        (cluster.set("key", [1]), TypeError, "json.dumps"),
        (cluster.add("key", 0.5), TypeError, "only an integer"),
        (cluster.update({"key": 1}, expect=["key"]), TypeError, "dicts"),
        (cluster.get(""), ValueError, "1 to 32 bytes"),
        (cluster.items(5), TypeError, "a prefix must be a string"),
    ):
        assert text in str(raises(kind, nodes.do, call, TURN_MS)), text
    raises(TypeError, cluster.watch, 1.5)
    raises(TypeError, lambda: cluster.watch(prefix=5))
    assert "not both" in str(raises(TypeError, lambda: cluster.watch("a", prefix="b")))
