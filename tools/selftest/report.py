"""The results of a test: as text for the terminal, and as a report in Markdown.

The report is meant for a public issue. So it is made only of numbers, node ids and our own words.
"""

import platform
from collections import Counter
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from statistics import quantiles

import raftnow
from raftnow.client.text.printing import table
from raftnow.tools.selftest.results import FAILED, NOT_TESTED, PASSED, Check, Metric, ids
from raftnow.tools.selftest.speed import Latencies

_HEADINGS = Metric("metric", "measured", "model")
_MARKS = {PASSED: "✓", FAILED: "✗", NOT_TESTED: "-"}
_VIRTUAL = " of virtual boards\n\nIt says nothing about real boards, so please do not send it."
_MODEL = (
    "The model is a simulation of the same cluster, without frame loss. It is fitted to an"
    " emulated ESP32. A measurement that differs from the model does not fail the test."
)
_BINS = 16
_BIN_WIDTHS_MS = (1, 2, 5, 10, 20, 50, 100, 200, 500)
_BAR = 24  # characters


@dataclass
class Results:
    """All that a test has found.

    Attributes:
        setup: Sentences on the cluster and the run.
        checks: The result for each guarantee.
        absent: The members that have taken no part.
        rows: The main measurements.
        remarks: Sentences on what was left out, and advice.
        details: {heading: rows} of further tables for the report.
        interruption: What has ended the test early or kept it from cleaning up, if anything.
        cause: Why the test has ended early, in our own words. Otherwise "".
        crashes: Sentences on the crashes that the boards have printed.
        is_virtual: Whether the boards were those of `make boards`.
        unexamined: The Raft safety invariants that the frames have not exercised.
        latencies: The measured latencies and those of the model, once there are any.
    """

    setup: list[str] = field(default_factory=list)
    checks: list[Check] = field(default_factory=list)
    absent: set[int] = field(default_factory=set)
    rows: list[Metric] = field(default_factory=list)
    remarks: list[str] = field(default_factory=list)
    details: dict[str, list[Metric]] = field(default_factory=dict)
    interruption: BaseException | None = None
    cause: str = ""
    crashes: list[str] = field(default_factory=list)
    is_virtual: bool = False
    unexamined: list[str] = field(default_factory=list)
    latencies: tuple[Latencies, Latencies] | None = None

    @property
    def failures(self) -> list[Check]:
        return [check for check in self.checks if check.result == FAILED]

    @property
    def conclusion(self) -> str:
        sentences = [*self.crashes, self._summary()]
        if self.unexamined and not (self.failures or self.cause):
            sentences.append(f"Raft safety invariants not examined: {', '.join(self.unexamined)}.")
        if self.absent:
            sentences.append(f"The test has left out {ids(self.absent)}.")
        return " ".join(sentences)

    def _summary(self) -> str:
        count = len(self.checks)
        passed = sum(1 for check in self.checks if check.result == PASSED)
        ending = f"The test was not completed, because {self.cause}. " if self.cause else ""
        if self.failures:
            failed = "; ".join(check.guarantee for check in self.failures)
            return f"{ending}{len(self.failures)} of {count} checks FAILED: {failed}."
        if not self.checks:
            return f"{ending}Nothing was checked."
        if ending:
            return f"{ending}Until then, no check had failed."
        if passed < count:
            return f"{passed} of {count} checks passed. None failed, but the rest were not tested."
        return f"All {count} checks passed."


def lines(results: Results) -> Iterator[str]:
    """Yield the text for the terminal, which includes the evidence of each failure."""
    for check in results.failures:
        yield from ("", f"Evidence against '{check.guarantee}':")
        yield from (f"  {line}" for line in check.evidence.splitlines())
    yield from ("", *table([_cells(check) for check in results.checks]))
    if results.rows:
        yield from ("", *table([_HEADINGS, *results.rows]))
    if results.remarks:
        yield from ("", *(f"! {remark}" for remark in results.remarks))
    yield from ("", results.conclusion)


def markdown(results: Results) -> str:
    """Return the report."""
    system = f"{platform.system()} {platform.machine()}, Python {platform.python_version()}"
    parts = [
        "# raftnow self-test" + (_VIRTUAL if results.is_virtual else ""),
        f"**{results.conclusion}**",
        _markdown_table(("check", "seen"), [_cells(check) for check in results.checks]),
        _markdown_table(_HEADINGS, results.rows),
        *([_MODEL] if any(row.model for row in results.rows) else []),
        _bullets([*results.remarks, f"raftnow {raftnow.__version__} on {system}", *results.setup]),
    ]
    if results.latencies and any(results.latencies[0]):
        measured, model = ([*each.leader, *each.follower] for each in results.latencies)
        plot = "\n".join(histogram(measured, model))
        parts.append(_folded("Latency of writes", f"```text\n{plot}\n```"))
    parts += [
        _folded(title, _markdown_table(_HEADINGS, rows)) for title, rows in results.details.items()
    ]
    return "\n\n".join(parts) + "\n"


def histogram(measured_ms: Sequence[float], model_ms: Sequence[float]) -> Iterator[str]:
    """Plot two distributions side by side. Text, unlike a picture, shows wherever the file does."""
    both = [*measured_ms, *model_ms]
    high_ms = quantiles(both, n=20, method="inclusive")[-1]
    fitting = (width for width in _BIN_WIDTHS_MS if width * (_BINS - 1) > high_ms)
    width_ms = next(fitting, _BIN_WIDTHS_MS[-1])

    def shares(times_ms: Sequence[float]) -> dict[int, float]:
        counts = Counter(min(int(time_ms // width_ms), _BINS - 1) for time_ms in times_ms)
        return {position: count / len(times_ms) for position, count in counts.items()}

    columns = shares(measured_ms), shares(model_ms)
    tallest = max(share for column in columns for share in column.values())
    used = [position for column in columns for position in column]
    yield f"{'ms':>11}  {f'measured, {len(measured_ms)} writes':<{_BAR + 7}}model"
    for position in range(min(used), max(used) + 1):
        low_ms = position * width_ms
        label = f"{low_ms} and up" if position == _BINS - 1 else f"{low_ms} - {low_ms + width_ms}"
        bars = [_bar(column.get(position, 0), tallest) for column in columns]
        yield f"{label:>11}  {bars[0]:<{_BAR + 7}}{bars[1]}".rstrip()


def _bar(share: float, tallest: float) -> str:
    return f"{'█' * max(1, round(_BAR * share / tallest))} {share:.0%}" if share else ""


def _cells(check: Check) -> tuple[str, str]:
    summary = check.summary if check.result == PASSED else f"{check.result}: {check.summary}"
    return f"{_MARKS[check.result]} {check.guarantee}", summary


def _markdown_table(headings: Sequence[str], rows: Sequence[Sequence[str]]) -> str:
    cells = [headings, ("---",) * len(headings), *rows]
    return "\n".join(f"| {' | '.join(row)} |" for row in cells)


def _folded(title: str, body: str) -> str:
    return f"<details><summary>{title}</summary>\n\n{body}\n\n</details>"


def _bullets(sentences: Sequence[str]) -> str:
    return "\n".join(f"- {sentence}" for sentence in sentences)
