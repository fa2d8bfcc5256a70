"""Invalid arguments to the `cluster` object raise in the app, never in the node's loop.

These fixed values also run on MicroPython, where bool is not an int and `struct` truncates
silently. tests/firmware/test_cluster_arguments.py draws random ones on CPython.
"""

from raftnow import Error
from tests.support.portable.app_nodes import TURN_MS, Nodes
from tests.support.portable.network import raises
from tests.support.portable.odd_arguments import (
    ODD_VALUES,
    PUBLIC_NAMES,
    VALID_ARGUMENTS,
    check_still_commits,
    finish,
    use,
)


def with_one_odd_value(valid):
    """Yield every variant of `valid` in which one argument is replaced by an unusual value."""
    for position in range(len(valid)):
        for odd in ODD_VALUES:
            yield valid[:position] + (odd,) + valid[position + 1 :]


def test_odd_values_in_any_argument_do_not_reach_the_node():
    nodes = Nodes()

    for node_id in (nodes.leader(), nodes.follower()):
        for name in PUBLIC_NAMES:
            valid = VALID_ARGUMENTS.get(name, ())
            result = finish(nodes, use(nodes[node_id], name, valid))
            assert not isinstance(result, Exception), name

            # An unusual value may be accepted or rejected, but the cluster must keep working.
            for arguments in with_one_odd_value(valid):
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
        assert text in str(raises(kind, nodes.do, call, ms=TURN_MS)), text

    raises(TypeError, cluster.watch, 1.5)
    raises(TypeError, lambda: cluster.watch(prefix=5))
    assert "not both" in str(raises(TypeError, lambda: cluster.watch("a", prefix="b")))
