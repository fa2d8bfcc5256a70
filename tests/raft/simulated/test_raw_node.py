"""The core as a library: its examples, and random runs under the simulator's safety checker."""

import ast
import contextlib
import doctest
import pickle
import random
import socket
import subprocess
import sys

import pytest

from raftnow import raft
from raftnow.client.paths import ROOT
from raftnow.raft.proposals import CAPACITY
from raftnow.tools.sim.checks.safety import SafetyChecks, Seen
from tests.support.harness.waiting import REAL_WAIT_S, wait_until
from tests.support.portable.raw_cluster import History, RandomRun

EXAMPLE = ROOT / "examples" / "host" / "five_integers.py"


class CheckedRun(RandomRun, SafetyChecks):
    """A run that also checks the invariants of Figure 3, against the nodes' stored records."""

    def __init__(self, seed):
        SafetyChecks.__init__(self)
        RandomRun.__init__(self, seed)

    def start(self, node_id):
        """Start the node, and check the invariants each time before it applies entries."""
        super().start(node_id)
        core = self.nodes[node_id]._raft
        seen = Seen()
        apply = core.apply

        def check_and_apply(applied):
            # Check first, because applying may replace the entries with a snapshot.
            self.check_core(core, seen)
            apply(applied)

        core.apply = check_and_apply

    def check_core(self, core, seen):
        """Check the invariants on one node. `seen` is its state at the previous check."""
        base_index = core.log.base_index
        if base_index > seen.commit_index:
            # The node has restored or received a snapshot. The snapshot must end at a committed
            # entry.
            committed_term = self.committed[base_index - 1][0]
            assert committed_term == core.log.base_term
            self.events.add("snapshot")
            # Continue as if earlier checks had seen the entries that the snapshot replaces.
            seen.entries = self.committed[:base_index]
            seen.commit_index = base_index
        self.check_step(core.id, core, seen, durable_term=core.term)

    def fail(self, name, template, *facts):
        raise AssertionError(name + ": " + template % facts)

    def running_cores(self):
        return [(node_id, node._raft) for node_id, node in self.nodes.items()]

    def holders(self, index, term):
        """Return the identities of the nodes whose stored records contain this entry."""
        identities = []
        for node_id in self.ids:
            # Restore a throwaway node from the records, to see the log that survives a crash.
            core = raft.RawNode(node_id, [1], History(), restored=self.records[node_id])._raft
            is_in_snapshot = index < core.log.base_index
            if is_in_snapshot or core.log.term_at(index) == term:
                identities.append(core.identity)
        return identities


def test_invariants_hold_under_random_faults():
    CheckedRun(random.getrandbits(30)).play(seconds=10)


@pytest.mark.slow
def test_invariants_hold_in_runs_with_every_kind_of_event():
    runs = [CheckedRun(seed).play(seconds=10) for seed in range(10)]
    events = set().union(*(run.events for run in runs))

    assert events == {"crash", "snapshot", "read", "transfer", "learner", "voter", "removal"}
    assert any(run.counts["truncations"] for run in runs)


def test_example_in_the_docstring_of_the_package_runs():
    failed, attempted = doctest.testmod(raft)
    assert attempted
    assert not failed


def test_portable_tests_use_every_exported_name():
    imported = set()

    for name in ("support/portable/raw_cluster.py", "raft/test_raw_node.py"):
        for statement in ast.parse((ROOT / "tests" / name).read_text()).body:
            if isinstance(statement, ast.ImportFrom) and statement.module == "raftnow.raft":
                imported.update(alias.name for alias in statement.names)

    # The linter rejects unused imports, so each of these names is also used.
    assert set(raft.__all__) <= imported


def test_status_survives_pickling():
    status = raft.RawNode(1, [1], History()).status()

    assert pickle.loads(pickle.dumps(status)).role is raft.FOLLOWER


def free_ports(count):
    """Return `count` free UDP ports as strings. They differ, because all are bound at once."""
    with contextlib.ExitStack() as stack:
        sockets = [stack.enter_context(socket.socket(type=socket.SOCK_DGRAM)) for _ in range(count)]
        for each in sockets:
            each.bind(("127.0.0.1", 0))
        return [str(each.getsockname()[1]) for each in sockets]


@contextlib.contextmanager
def running_example(node_id, ports, folder):
    command = [sys.executable, EXAMPLE, str(node_id), *ports]
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE}
    with subprocess.Popen(command, cwd=folder, text=True, **pipes) as process:
        try:
            yield process
        finally:
            process.kill()


def ask(process, line):
    """Type `line` into the process, and return the line that it prints in reply."""
    print(line, file=process.stdin, flush=True)
    return process.stdout.readline().strip()


@pytest.mark.slow
def test_example_of_the_guide_keeps_a_write_when_all_its_processes_are_killed(tmp_path):
    ports = free_ports(3)

    def running(node_id):
        return running_example(node_id, ports, tmp_path)

    # On a busy host, a request may time out before the other processes have started, so the request
    # is repeated.
    with running(1) as first, running(2), running(3):
        # The input "2 42" sets the value at index 2 to 42. The reply "was ..." means that the write
        # has committed.
        wait_until(lambda: ask(first, "2 42").startswith("was"), REAL_WAIT_S)
    with running(2), running(3) as third:
        # An empty line reads all values.
        wait_until(lambda: ask(third, "") == "[0, 0, 42, 0, 0]", REAL_WAIT_S)


@pytest.mark.slow
def test_example_of_the_guide_tells_a_full_queue_from_a_missing_majority(tmp_path):
    with running_example(1, free_ports(3), tmp_path) as alone:
        burst = "\n".join((CAPACITY + 1) * ["2 42"])
        replies = [ask(alone, burst)]
        replies += [alone.stdout.readline().strip() for _ in range(CAPACITY)]

    assert replies.count("not done: too many requests are pending, try again") == 1
    assert replies.count("not done: is a majority running?") == CAPACITY
