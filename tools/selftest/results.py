"""The results of single steps: checks of guarantees, and measurements."""

from collections.abc import Iterable
from typing import NamedTuple

from raftnow.client.text.node_names import node_names

PASSED = "passed"
FAILED = "FAILED"
NOT_TESTED = "not tested"
NO_ROOM = "the store has no room for the test's keys"
TOO_EARLY = "the test has ended early"


class Check(NamedTuple):
    """The result of checking a guarantee.

    Attributes:
        result: PASSED, FAILED or NOT_TESTED.
        summary: What the check has seen, or why it was not tested.
        evidence: The details of a failure. They may show the owner's data, so unlike the other
            fields they stay out of the report.
    """

    guarantee: str
    result: str
    summary: str
    evidence: str = ""


class Metric(NamedTuple):
    """A quantity, as measured and in the timing model."""

    name: str
    value: str
    model: str = ""


def result_of(guarantee: str, evidence: str, summary: str, lacks: str = "") -> Check:
    """Return a failure if there is `evidence`, and a pass unless the test `lacks` something."""
    if evidence:
        return Check(guarantee, FAILED, summary, evidence)
    return not_tested(guarantee, lacks) if lacks else Check(guarantee, PASSED, summary)


def not_tested(guarantee: str, why: str) -> Check:
    return Check(guarantee, NOT_TESTED, why)


def left_out(name: str, why: str) -> Metric:
    return Metric(name, f"left out: {why}")


def ids(nodes: Iterable[int]) -> str:
    """Return text like "nodes 1, 2". A node's name is the owner's data."""
    return node_names(nodes, count=0, names={})
