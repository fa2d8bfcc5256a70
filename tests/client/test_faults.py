"""Fault injection: the syntax, and that nodes clear faults on their own."""

import os
import random

import pytest

from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.operations.faults import KINDS, Fault, FaultError, FaultInjector, parse
from tests.rigs.simulated_time.clock import run_python
from tests.rigs.virtual.cluster import VirtualCluster
from tests.support.cli import output_of
from tests.support.demo_cluster import DemoCluster
from tests.support.harness.waiting import WAIT_S

EXAMPLES = {
    "mute 3 for 10 s": Fault("mute", ((3,),), 100, 10),
    "deafen 3 30%": Fault("deafen", ((3,),), 30),
    "cut 1 to 3": Fault("cut", ((1,), (3,)), 100),
    "partition 1 2 / 3 4 5 for 5 s": Fault("partition", ((1, 2), (3, 4, 5)), 100, 5),
    "pause 3 500 ms": Fault("pause", ((3,),), 500),
    "time-out 3 4": Fault("time-out", ((3, 4),)),
    "heal": Fault("heal"),
    "kill 3": Fault("kill", ((3,),)),
    "kill 3 for 12 s": Fault("kill", ((3,),), 0, 12),
}


@pytest.mark.parametrize("text", EXAMPLES)
def test_fault_text_round_trips(text):
    assert parse(text) == EXAMPLES[text]
    assert str(EXAMPLES[text]) == text


def test_pause_accepts_seconds_or_milliseconds():
    assert parse("pause 3 for 2 s") == parse("pause 3 2000 ms")


def test_scenario_separators_are_accepted():
    assert parse("cut 1 to 3") == parse("cut 1->3")
    assert parse("partition 1 2 / 3 4") == parse("partition 1 2|3 4")


@pytest.mark.parametrize(
    "text, why",
    [
        ("", "no such fault"),
        ("mutee 3", "one of mute, deafen"),
        ("mute", "name a node"),
        ("mute 300", "1 to 223"),
        ("pause 3 500", "500 ms"),
        ("mute 3 3", "only once"),
        ("mute 3 200%", "0 to 100 %"),
        ("mute 3 for 1000 s", "1 to 600 seconds"),
        ("kill 3 for 0 s", "1 to 600 seconds"),
        ("pause 3 for 11 s", "1 to 10000 ms"),
        ("pause 3 50%", "leave out '50 %'"),
        ("mute 3 500 ms", "leave out '500 ms'"),
        ("reboot 3 500 ms", "leave out '500 ms'"),
        ("reboot 3 for 5 s", "no duration"),
        ("step-down 3 for 5 s", "no duration"),
        ("time-out 3 for 5 s", "no duration"),
        ("transfer 3 for 5 s", "no duration"),
        ("add 3 for 5 s", "no duration"),
        ("remove 3 for 5 s", "no duration"),
        ("start 3 for 5 s", "no duration"),
        ("heal for 5 s", "no duration"),
        ("time-out 3 70000 ms", "0 to 65535 ms"),
        ("mute leader", "cannot read 'leader'"),
        ("mute " + "9" * 5000, "cannot read '9"),
        (f"mute 3 for {'9' * 5000} s", "cannot read 'for 9"),
        (f"pause 3 {'9' * 5000} ms", "cannot read '9"),
        ("cut 1 3", "cut 1 to 3"),
        ("partition 1 2", "partition 1 2 / 3 4 5"),
        ("partition 1 2 |", "partition 1 2"),
    ],
)
def test_invalid_fault_is_explained(text, why):
    with pytest.raises(FaultError, match=why):
        parse(text)


class RecordingClient:
    """A fake Client that records the faults sent to nodes."""

    def __init__(self):
        self.nodes = dict.fromkeys((1, 2, 3, 4))
        self.leader = None
        self.faults = []

    def fault(self, node, what, now_ms, amount, lasts_s, others, words=""):
        self.faults.append((node, what, amount, others))
        return words


def test_in_a_partition_each_node_ignores_the_other_groups():
    """The fault also goes to node 5, from which the client has never received a frame."""
    client = RecordingClient()
    FaultInjector(client).do(parse("partition 1 2 | 3 4 5"), 0)

    ignored = {1: (3, 4, 5), 2: (3, 4, 5), 3: (1, 2), 4: (1, 2), 5: (1, 2)}
    deafen_code = KINDS["deafen"][1]
    # Each node drops 100% of the frames from the nodes that it ignores.
    assert client.faults == [(node, deafen_code, 100, ignored[node]) for node in ignored]


@pytest.mark.parametrize("text", ["partition 1 2 / 3 4", "cut 1 to 2", "deafen 2 30%"])
def test_requests_are_named_after_the_fault_that_the_user_asked_for(text):
    # A RecordingClient returns the description of each request instead of the request.
    descriptions = FaultInjector(RecordingClient()).do(parse(text), 0)

    assert set(descriptions) == {text}


def test_fault_that_the_client_cannot_inject_is_explained():
    for text, why in (("kill 3", "simulated nodes"), ("transfer 3", "needs a leader")):
        with pytest.raises(FaultError, match=why):
            FaultInjector(RecordingClient()).do(parse(text), 0)


@pytest.mark.costly
@pytest.mark.parametrize("kinds", ["mute", "deafen", "mute deafen"])
def test_new_client_heals_a_node_whose_peers_have_restarted(kinds):
    """The victim answers the client by broadcast, because its peers need a handshake too."""
    victim, *others = random.sample(range(1, 6), 5)
    restarted = others[: random.randint(1, len(others))]
    with DemoCluster(5) as demo:
        for kind in kinds.split():
            output_of("fault", "--yes", kind, victim, on=demo)
        output_of("fault", "--yes", "reboot", *restarted, on=demo)
        demo.sleep(random.uniform(0, 10))

        output = output_of("fault", "heal", on=demo)
        demo.sleep(5)

        assert f"node {victim}: done" in output
        assert "5 of 5 voters reachable" in output_of("status", on=demo)


@pytest.mark.costly
def test_heal_reaches_a_silent_node_and_reports_a_dead_one():
    with DemoCluster(3) as demo:
        output_of("fault", "--yes", "mute", 3, on=demo)
        output_of("fault", "--yes", "deafen", 3, on=demo)
        demo.kill(2)

        output = output_of("fault", "heal", on=demo)

    assert output.splitlines() == ["node 1: done", "node 3: done", "node 2: no answer"]


@pytest.mark.costly(fast_cases=1)
@pytest.mark.parametrize("words", ["heal", "heal 1"])
def test_heal_works_when_all_nodes_are_silent(words):
    with DemoCluster(1) as demo:
        output_of("fault", "--yes", "deafen", 1, on=demo)
        output_of("fault", "--yes", "mute", 1, on=demo)

        output = output_of("fault", *words.split(), on=demo)

    assert output.splitlines() == ["node 1: done"]


# A client that injects a fault and is killed immediately afterwards.
DYING_CLIENT = """
import os, signal, sys
from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.operations.faults import FaultInjector, parse
from raftnow.client.connection.link import Link, clock_ms
from raftnow.client.connection.tasks import complete
with Link.to(ClusterConfig.load(sys.argv[1])) as link:
    complete(link.wait_leader(10))
    commands = FaultInjector(link.client).do(parse(sys.argv[2]), clock_ms())
    complete(link.until(lambda: commands[0].finished, 10))
    print(commands[0].text, flush=True)
    os.kill(os.getpid(), signal.SIGKILL)
"""


@pytest.mark.slow
@pytest.mark.needs("virtual boards")
def test_a_mute_leader_is_replaced_and_recovers_without_the_client(tmp_path):
    with VirtualCluster("faults", 3) as demo, Link.to(demo.cluster) as link:
        old = complete(link.wait_leader(WAIT_S))
        # Another process mutes the leader for 2 s, and exits without ending the fault.
        path = str(demo.boards.directory / "cluster.toml")
        (tmp_path / "gone.py").write_text(DYING_CLIENT)
        environment = os.environ | {"PYTHONPATH": str(tmp_path)}
        done = run_python("gone", path, f"mute {old} for 2 s", env=environment)
        assert done.stdout == f"node {old}: done\n", done.stderr
        assert complete(link.wait_leader(WAIT_S, other_than=old)) != old

        # The old leader is heard again, and has not restarted.
        old_state = link.client.nodes[old]
        silent_since_ms = old_state.last_seen_ms
        assert complete(link.until(lambda: old_state.last_seen_ms > silent_since_ms + 1000, WAIT_S))
        assert demo.boards.boots(demo.board(old)) == 1

        # In contrast, the fault "reboot" does restart it.
        assert "real boards" in output_of("fault", "reboot", old, on=demo, code=1)
        output_of("fault", "--yes", "reboot", old, on=demo)
        assert complete(link.until(lambda: demo.boards.boots(demo.board(old)) == 2, WAIT_S))
