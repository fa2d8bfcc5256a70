"""Trace validation: record runs of the real code, and check them against spec/Traced.tla."""

import json
import re
import subprocess
import sys

from raftnow.client.paths import ROOT
from tests.rigs.spec import tlc

# One run of TLC checks about this many events. The limit keeps the generated module small.
_EVENTS_PER_START = 20_000


def record(runs: list[str], sources: dict[str, str] | None = None) -> list[dict]:
    """Simulate the `runs` (scenario names or fuzz seeds) in a subprocess, and return their traces.

    `sources` maps source files to the mutated text that replaces them.
    """
    command = [sys.executable, "-m", "tests.rigs.spec.trace", *runs]
    output = subprocess.check_output(command, input=json.dumps(sources or {}), cwd=ROOT, text=True)
    return [json.loads(line) for line in output.splitlines()]


def of_core(traces: list[dict]) -> list[dict]:
    """Leave out the traces in which a node has run TextbookRaft, which is not what is specified."""
    return [trace for trace in traces if not trace["is_textbook"]]


def validate(traces: list[dict]) -> list[str | None]:
    """Return, for each trace, a description of the first event that is not allowed, or None."""
    # One run of TLC checks a batch of traces, given here by their indexes. All traces of a batch
    # must have the same initial voters, because TLC takes the voters as a constant.
    batches_by_voters: dict[frozenset, list[list[int]]] = {}
    for number, trace in enumerate(traces):
        batches = batches_by_voters.setdefault(frozenset(trace["voters"]), [[]])
        events_in_batch = sum(len(traces[n]["events"]) for n in batches[-1])
        if events_in_batch > _EVENTS_PER_START:
            batches.append([])
        batches[-1].append(number)

    verdicts: list[str | None] = [None] * len(traces)
    for voters, batches in batches_by_voters.items():
        for batch in batches:
            accepted_counts = _count_accepted(voters, [traces[n]["events"] for n in batch])
            for number, accepted in zip(batch, accepted_counts, strict=True):
                run = traces[number]["run"]
                events = traces[number]["events"]
                if accepted < len(events):
                    verdicts[number] = f"run {run}, event {accepted + 1}: {events[accepted]}"
    return verdicts


def _with_voter_set(event: dict) -> dict:
    """Return `event` with any list of voters converted to a set. JSON has no sets."""
    if "voters" in event:
        return event | {"voters": set(event["voters"])}
    return event


def _count_accepted(voters: frozenset, runs: list[list[dict]]) -> list[int]:
    """Return how many events of each run the specification allows."""
    constants = {
        # The last event of each run is "End", which has no node.
        "Node": voters | {event["node"] for events in runs for event in events[:-1]},
        "Nobody": 0,
        "InitialVoters": voters,
        "SlowWrites": True,
        "Disabled": set(),
        "Traces": [list(map(_with_voter_set, events)) for events in runs],
    }
    output = tlc.run("Traced", constants, "INIT TraceInit NEXT TraceNext VIEW Position")
    if "No error has been found" not in output:
        error_at = max(0, output.find("Error"))
        raise RuntimeError("TLC failed:\n" + output[error_at : error_at + 3000])
    # TLC prints <<"accepted", run, count>>, and numbers the runs from 1.
    counts = dict(re.findall(r'<<"accepted", (\d+), (\d+)>>', output))
    return [int(counts.get(str(number + 1), 0)) for number in range(len(runs))]
