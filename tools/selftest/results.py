"""The rows of the final table."""

from collections.abc import Iterable
from typing import NamedTuple

from raftnow.host_ui.client.text.node_names import node_names

PASSED = "passed"
FAILED = "FAILED"
MEASURED = "measured"
LEFT_OUT = "left out"


class Row(NamedTuple):
    """A guarantee or a figure.

    Attributes:
        result: PASSED or FAILED for a guarantee, MEASURED for a figure, or LEFT_OUT.
        figure: What was measured, or why the check was left out.
        model: The same figure in the timing model.
        evidence: The details of a failure. They may show the owner's data, so unlike the other
            fields they stay out of the report.
    """

    check: str
    result: str
    figure: str = ""
    model: str = ""
    evidence: str = ""


def verdict(guarantee: str, evidence: str, figure: str) -> Row:
    """Return the row of a `guarantee`, which has failed if there is `evidence` against it."""
    return Row(guarantee, FAILED if evidence else PASSED, figure, evidence=evidence)


def ids(nodes: Iterable[int]) -> str:
    """Return text like "nodes 1, 2". A node's name is the owner's data."""
    return node_names(nodes, count=0, names={})
