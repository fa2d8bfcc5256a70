"""Random arguments to the public methods of the `cluster` object never crash the node."""

import inspect

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from raftnow import Cluster
from tests.support.portable.app_nodes import Nodes
from tests.support.portable.odd_arguments import (
    ODD_VALUES,
    PUBLIC_NAMES,
    VALID_ARGUMENTS,
    check_still_commits,
    finish,
    use,
)


class Unhashable(str):
    """A string that cannot be used as the key of a dict."""

    __hash__ = None


class ShortBytes(bytes):
    """Bytes whose `len` understates their size."""

    def __len__(self):
        return 1


SCALARS = st.one_of(
    st.sampled_from([*ODD_VALUES, Unhashable("key"), ShortBytes(300)]),
    st.integers(),
    st.builds(lambda bits, offset: (1 << bits) + offset, st.integers(0, 64), st.integers(-1, 1)),
    st.floats(),
    # May contain lone surrogates.
    st.text(st.characters(exclude_categories=()), max_size=200),
    st.binary(max_size=300),
    st.binary().map(bytearray),
)
KEYS = st.text(max_size=40) | st.integers() | st.floats()
ANYTHING = st.one_of(
    SCALARS,
    st.lists(SCALARS, max_size=3),
    st.tuples(SCALARS),
    st.dictionaries(KEYS, SCALARS, max_size=4),
)
METHODS = [name for name in PUBLIC_NAMES if inspect.isfunction(getattr(Cluster, name))]


@pytest.mark.parametrize("name", METHODS)
@pytest.mark.costly
def test_no_argument_makes_the_loop_of_the_node_raise(name):
    valid = VALID_ARGUMENTS.get(name, ())
    parameters = inspect.signature(getattr(Cluster, name)).parameters.values()
    _self, *positional = [each for each in parameters if each.kind != each.KEYWORD_ONLY]
    assert len(valid) == len(positional), "add the method to VALID_ARGUMENTS"

    nodes = Nodes()

    # Each argument is either valid or arbitrary. With only arbitrary values, the first argument
    # would nearly always be rejected, and the checks of the others would not run.
    mixed_arguments = st.tuples(*[st.just(value) | ANYTHING for value in valid])

    @settings(max_examples=60, deadline=None, database=None)
    @given(st.sampled_from([1, 2, 3]), mixed_arguments)
    def check(node_id, arguments):
        finish(nodes, use(nodes[node_id], name, arguments))

    check()
    check_still_commits(nodes)


@pytest.mark.parametrize("name", sorted(set(PUBLIC_NAMES) - set(METHODS)))
def test_properties_are_read_only(name):
    assert getattr(Cluster, name).fset is None
