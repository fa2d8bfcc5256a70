"""Valid and invalid arguments for the methods of `Cluster`, and ways to try them."""

from raftnow import Cluster
from tests.support.portable.app_nodes import TURN_MS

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
# These nodes have no pins. tests/tools/board_sim/test_outputs.py tries the arguments of `output`.
PUBLIC_NAMES = [name for name in dir(Cluster) if not name.startswith("_") and name != "output"]


async def use(cluster, name, arguments):
    """Use the attribute `name` as an app would; return the result, or the exception."""
    try:
        result = getattr(cluster, name)
        if callable(result):
            result = result(*arguments)
        is_coroutine = hasattr(result, "send")
        if is_coroutine:
            return await result
        return result
    except Exception as error:
        return error


def finish(nodes, coroutine):
    """Run the nodes until `coroutine` finishes. An exception in a node's loop propagates."""
    result = nodes.do(coroutine, ms=4000)
    nodes.run(TURN_MS)
    return result


def check_still_commits(nodes):
    """Assert that every node still reads and writes, and that no frame was dropped as invalid."""
    for node_id in nodes.clusters:
        value = finish(nodes, nodes[node_id].add("alive", 1))
        assert value
        assert finish(nodes, nodes[node_id].get("alive")) == value
        assert not any(nodes.testbed[node_id].driver.transport.codec.drops.values())
