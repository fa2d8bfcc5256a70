"""Each check in docs/reference/health.md can, on its own, keep a cluster from being healthy."""

import inspect
import re
from unittest.mock import Mock, patch

import pytest

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.errors import UserError
from raftnow.client.observer.state.alarms import Invariant
from raftnow.client.observer.state.stores import Store
from raftnow.client.paths import ROOT
from raftnow.client.protocol import queries
from raftnow.client.protocol.reads import ClientReads
from raftnow.client.status.counters import Wear
from raftnow.firmware.config import Config
from raftnow.firmware.store.kvstore import set_command
from raftnow.raft.wire.message import COMMITTED, LEARNER, LINEARIZABLE, NOBODY, VOTER
from raftnow.tools.admin import node_time, status
from raftnow.tools.admin.removal import remove_node
from tests.support.demo_cluster import DemoCluster
from tests.support.status_reports import COUNTS, status_of

SETTINGS = {"bytes_max": 4500}
PROBLEM = {"message": "something is wrong", "hint": "mend it"}


def facts(**more):
    return {"counts": COUNTS | more}


def store_of(size_bytes, key_count):
    """Return the arguments for a leader whose store holds that much."""
    store = Store(100, b"", {}, {}, {}, {}, size_bytes, key_count)
    return {"node1": {"store": store, "settings": SETTINGS}}


def raise_alarm(model):
    model.checker.alarms.append(Mock(property=Invariant.ELECTION_SAFETY, text="two leaders"))


# For each check: the arguments of `status_of` that fail it, and a part of the problem's text.
# Node 4 is a learner, so its failures do not endanger the quorum too.
CHECKS = {
    "link": (
        facts(slow_link=2) | {"node4": {"unreachable": True}},
        "link through node 2 is too slow",
    ),
    "crash": (facts(crashes=[PROBLEM]), PROBLEM["message"]),
    "leader": ({"leader": None}, "no leader"),
    "commits": ({"node1": {"last_index": 893}}, "node 1 has 793 uncommitted entries"),
    "second voter": ({"members": {1: VOTER, 2: LEARNER}}, "only node 1 can vote"),
    "spare voter": ({"node2": {"leader": 3}}, "one more failure loses the quorum"),
    "free space": (store_of(4276, 100), "the store is full or nearly full"),
    "store report": (facts(is_store_unknown=True), "how full the store is"),
    "equal stores": (facts(diverged=[4]), "the store of node 4 differs"),
    "invariants": ({"change": raise_alarm}, "two leaders"),
    "gateway": (facts(gateway=PROBLEM), PROBLEM["message"]),
    "gateway report": (facts(is_gateway_unknown=True), "whether the gateway works"),
    "power": (facts(switched_off=[4]), "node 4 is switched off"),
    "reachable": ({"node4": {"unreachable": True}}, "node 4, a learner, is unreachable"),
    "in range": (facts(out_of_host_range=[4]), "out of this host's range"),
    "probe": ({"node4": {"leader": NOBODY}}, "node 4 follows no leader"),
    "signal": ({"node4": {"leader_rssi": -86}}, "weak signal from the leader (-86 dBm)"),
    "frame loss": ({"node4": {"missed": 14}}, "21 % of the frames from node 4"),
    "restarts": ({"restarts": {4: 5}}, "node 4 restarts often"),
    "memory": ({"node4": {"lowest_free_kb": 2}}, "node 4 is low on memory"),
    "flash wear": ({"node4": {"wear": Wear(sectors=64, years=2)}}, "wears out"),
    "flash sectors": ({"node4": {"wear": Wear(sectors=64, bad=1)}}, "1 of 64 flash sectors"),
    "app error": ({"node4": {"app_error": "app.py has ended"}}, "node 4: app.py has ended"),
    "app everywhere": ({"node1": {"app": "a.py"}, "node4": {"app": ""}}, "node 4: no app"),
    "same app": ({"node1": {"app": "a.py"}, "node4": {"app": "b.py"}}, "with different apps"),
    "time of day": (facts(time={"unix_s": None, "is_needed": True}), "needs the time of day"),
    "boards": (facts(flashed=[6]), "node 6 is in the cluster file, but is unreachable"),
    "unflashed": (facts(unflashed=["attic"]), "not flashed for this cluster: attic"),
    "joining": (facts(waiting=[{"id": 6} | PROBLEM]), "node 6 " + PROBLEM["message"]),
    "names": ({"node1": {"name": "hall"}, "node4": {"name": "hall"}}, "the same name"),
    "shared settings": (
        {"node1": {"settings": SETTINGS}, "node4": {"settings": {"bytes_max": 1}}},
        "the cluster rejects node 4",
    ),
    "capacity": (facts(bytes_max=1) | {"node1": {"settings": SETTINGS}}, "created with 4500"),
    "settings": (facts(differences=[PROBLEM]), PROBLEM["message"]),
    "secret": (facts(wrong_secret_frames=1), "fail authentication"),
    "rebuild": (facts(restore_from="store.json"), "a rebuild is unfinished"),
}
STUCK_STANDBY = b"""
import asyncio, time
async def stand_by(cluster):
    async with cluster.lock("pump"):
        await asyncio.sleep(1000)
async def main(cluster):
    await asyncio.sleep(cluster.node.id)
    asyncio.create_task(stand_by(cluster))
    await asyncio.sleep(0.1)
    if cluster.node.id == 2:
        time.sleep(1000)
"""


def test_every_documented_check_has_a_function_and_a_test():
    page = (ROOT / "docs/reference/health.md").read_text().partition("\n## JSON output\n")[0]

    documented = re.findall(r"(?m)^\| (?!check |standby )([a-z ]+) \|", page)
    functions = re.findall(r"(?m)^def (?!_|problems)(\w+)", inspect.getsource(status.checks))

    # The check "standby" is part of "app error", and has its own test below.
    assert documented == [name.replace("_", " ") for name in functions] == list(CHECKS)


@pytest.mark.parametrize("check", CHECKS)
def test_one_failed_check_is_the_only_problem(check):
    arguments, text = CHECKS[check]

    report = status_of(**arguments)

    states = {"link": status.UNKNOWN, "leader": status.DOWN}
    assert report["state"] == states.get(check, status.DEGRADED)
    if check == "spare voter":
        assert report["problems"].pop(0)["message"].startswith("node 2 follows no leader")
    [problem] = report["problems"]
    assert text in problem["message"]
    assert problem["check"] == check.replace(" ", "_")


@pytest.mark.parametrize(
    "arguments",
    [
        store_of(4275, 475),
        facts(slow_link=2),  # All answers have come in the end.
        {"node1": {"last_index": 892}},
        {"node4": {"applied_index": 84, "leader_rssi": -85, "missed": 12, "lowest_free_kb": 3}},
        {"node4": {"wear": Wear(sectors=64, years=3)}, "restarts": {4: 4}},
        {"node1": {"app": ""}, "node4": {"app": ""}},
        {"node1": {"app": "a.py"}, "node4": {"app": "", "unreachable": True}}
        | facts(may_be_offline=[4]),
    ],
)
def test_cluster_just_within_the_limits_is_healthy(arguments):
    assert status_of(**arguments)["state"] == status.HEALTHY


@pytest.mark.parametrize("check", list(CHECKS)[1:])
def test_slow_link_leaves_only_the_errors_that_nodes_have_reported(check):
    arguments, text = CHECKS[check]
    counts = arguments.get("counts", COUNTS) | {"slow_link": 2}
    reported = (
        *("crash", "free space", "equal stores", "invariants", "gateway", "app error"),
        *("restarts", "memory", "flash wear", "flash sectors", "shared settings"),
    )

    report = status_of(**arguments | {"counts": counts})

    output = "\n".join(status.lines(report))
    assert output.startswith("unknown: ")
    assert status.EXIT_CODES[report["state"]] == 1
    assert (text in output) == (check in reported)
    assert not re.search("rebuild|closer|unreachable", output)


def test_no_node_is_removed_while_the_state_is_unknown(tmp_path):
    ClusterConfig.create("house", [1, 2, 3]).save(tmp_path / "cluster.toml")
    report = status_of(**CHECKS["link"][0])

    with patch.object(status, "collect", return_value=report), pytest.raises(UserError) as raised:
        remove_node(tmp_path / "cluster.toml", "4", confirm=pytest.fail)

    assert "too slow" in str(raised.value)


@pytest.mark.parametrize("is_confirmed", [True, False])
def test_running_node_that_is_no_member_is_erased_only_on_the_leaders_word(is_confirmed):
    returned = {"unreachable": False, "leader": NOBODY}

    report = status_of(node5=returned, **facts(surely_removed=[5] * is_confirmed))

    [problem] = report["problems"]
    assert problem["message"].startswith("node 5 was removed from the cluster")
    assert ("erase" in problem["hint"]) == is_confirmed


@pytest.mark.parametrize("was_reset", [True, False])
def test_restarts_are_first_blamed_on_the_link_if_it_has_caused_one(was_reset):
    [problem] = status_of(restarts={4: 5}, **facts(usb_resets=[4 if was_reset else 2]))["problems"]

    assert problem["hint"].startswith("each command restarts this board") == was_reset
    assert "another cable or power supply" in problem["hint"]


@pytest.mark.parametrize("slow_link", [0, 2])
def test_dropped_frames_are_mentioned_only_beside_a_problem_of_the_link(slow_link):
    report = status_of(node4={"unreachable": True}, **facts(slow_link=slow_link, dropped_frames=3))

    assert ("dropped 3" in "\n".join(status.lines(report))) == bool(slow_link)


@pytest.mark.parametrize("value", ["x" * 100, True], ids=["bytes", "keys"])
@pytest.mark.costly(fast_cases=1)
def test_store_that_rejects_new_keys_is_reported(value):
    with DemoCluster(1, bytes_max=1000) as demo:
        key = 10
        while demo.world.run_until_true(written(demo, key, value), 1000) == COMMITTED:
            key += 1

        [problem] = status.collect(demo.cluster)["problems"]

    assert problem["message"].startswith("the store is full or nearly full")


def test_store_that_cannot_be_read_does_not_count_as_having_space(monkeypatch):
    read = Link.read

    def time_out_on_the_store(link, node, timeout_s, level=LINEARIZABLE, query=queries.STORE):
        if query is queries.STORE:
            node = 9  # No such node answers.
        return read(link, node, timeout_s, level, query)

    monkeypatch.setattr(Link, "read", time_out_on_the_store)
    with DemoCluster(1) as demo:
        [problem] = status.collect(demo.cluster)["problems"]

    assert "how full the store is" in problem["message"]


def written(demo, key, value):
    """Begin a write, and return a function that gives its result code, once there is one."""
    write = demo.world.propose(1, set_command(key, value))
    return lambda: write.code


@pytest.mark.costly
def test_node_without_the_app_of_the_others_is_reported():
    with DemoCluster(3) as demo:
        for node_id in 1, 2:
            demo.nodes[node_id].give_app_a_turn = lambda: None
            demo.nodes[node_id].apps.started("pump")
            demo.nodes[node_id].apps.run_began_ms = 0

        [problem] = status.collect(demo.cluster)["problems"]

    assert (
        problem["message"]
        == "node 3: no app, although other nodes run pump.py (the flashed version)"
    )
    assert "raftnow app push" in problem["hint"]


@pytest.mark.costly
def test_standby_that_has_stood_still_for_a_minute_is_reported():
    with DemoCluster(2) as demo:
        demo.world.own_app = {"app": STUCK_STANDBY}
        demo.sleep(65)

        [problem] = status.collect(demo.cluster)["problems"]

    assert problem["message"].startswith("node 2: app.py waits for the lock 'pump', but has stood")


def test_limit_on_uncommitted_entries_is_that_of_a_node_with_wifi():
    values = ClusterConfig.create("house", [1]).node_config(1) | {"app_wifi": True}

    assert Config(values).settings.uncommitted_max == status.checks.UNCOMMITTED_MAX


def test_store_of_a_cluster_that_cannot_commit_is_saved_from_the_node_that_has_applied_most():
    [problem] = status_of(node1={"last_index": 893}, node3={"applied_index": 101})["problems"]

    assert "every node except node 3" in problem["hint"]


def ignore_polls(node, query):
    """Return a context in which `query` never reaches `node`."""
    send = ClientReads._send_poll

    def send_others(reads, reading, now_ms):
        if (reading.node, reading.query) != (node, query):
            send(reads, reading, now_ms)

    return patch.object(ClientReads, "_send_poll", send_others)


@pytest.mark.parametrize(
    "query", ["APP_STATUS", "MEMBERS", "WEAR", "RESTARTS", "SETTINGS_STATUS", "CORRUPTION"]
)
@pytest.mark.costly
def test_unanswered_question_does_not_count_as_a_passed_check(query):
    with DemoCluster(2) as demo, ignore_polls(1, getattr(queries, query)):
        [problem] = status.collect(demo.cluster)["problems"]

    assert problem["message"].startswith("node 1 did not answer every query")


@pytest.mark.costly
def test_battery_node_may_fall_asleep_before_it_has_answered():
    with DemoCluster(3, learners=["mailbox"]) as demo, ignore_polls(4, queries.WEAR):
        assert status.collect(demo.cluster)["problems"] == []


@pytest.mark.costly
def test_unheard_node_is_not_called_lost_unless_the_leader_misses_it_too():
    confirm = Mock(side_effect=InterruptedError)
    with DemoCluster(3) as demo, ignore_polls(1, queries.NEIGHBOURS):
        demo.live.radio.unheard.add(3)

        problem = status.collect(demo.cluster, 1)["problems"][0]
        with pytest.raises(InterruptedError):
            remove_node(demo.cluster.path, "3", confirm)

    assert "the leader did not report whether it can reach the node" in problem["message"]
    assert "remove" not in problem["hint"]
    assert "may only be out of this host's range" in confirm.call_args.args[0]


@pytest.mark.parametrize("voters, learners", [(3, []), (2, []), (1, ["hall"])])
@pytest.mark.costly
def test_cluster_that_commits_is_not_down_whichever_voter_is_unheard(voters, learners):
    with DemoCluster(voters, learners=learners) as demo:
        for unheard in range(1, voters + 1):
            demo.live.radio.unheard = {unheard}
            with demo.link() as link:
                assert complete(link.propose(None, set_command("a", unheard), 5)).code == COMMITTED

            report = status.collect(demo.cluster, 1)

            assert report["state"] == status.DEGRADED
            assert report["leader"] == 1
            assert report["nodes"][0].role == "leader"
            assert report["voters_following"] == voters - 1
            assert report["out_of_host_range"] == [unheard]
            assert "out of this host's range" in report["problems"][0]["message"]


@pytest.mark.parametrize("event", ["kill", "transfer", "transfer out of range"])
@pytest.mark.costly
def test_election_during_the_questions_gives_the_new_leader(event, monkeypatch):
    ask = node_time.ask

    def elect_and_ask(link, nodes):
        monkeypatch.setattr(node_time, "ask", ask)
        if event == "kill":
            demo.kill(1)
        else:
            demo.world.admin.transfer(2)
        return ask(link, nodes)

    monkeypatch.setattr(node_time, "ask", elect_and_ask)
    with DemoCluster(3) as demo:
        if event == "transfer out of range":
            demo.live.radio.unheard.add(2)

        report = status.collect(demo.cluster)

    assert report["leader"] == 2
    assert report["voters_following"] == (3 if event == "transfer" else 2)
    assert report["state"] == (status.HEALTHY if event == "transfer" else status.DEGRADED)


@pytest.mark.costly
@pytest.mark.parametrize("gap_s", [2.9, 3.5])  # A longer one is an error of the link.
def test_gap_in_the_link_at_the_start_is_not_taken_for_a_silent_cluster(gap_s):
    def begin_gap(datagram):
        if demo.subscribed:
            demo.network.on_sent = lambda datagram: None
            demo.network.is_down = True
            demo.world.at(demo.world.now_us + int(1e6 * gap_s), end_gap)

    def end_gap():
        demo.network.is_down = False

    with DemoCluster(3) as demo:
        demo.network.on_sent = begin_gap

        report = status.collect(demo.cluster)

    assert report["leader"] == 1
    assert report["voters_reachable"] == 3


@pytest.mark.costly
def test_leader_that_appears_during_the_roll_call_is_asked_too():
    with DemoCluster(3, long_timeouts=True) as demo:
        demo.kill(1, 2)
        demo.world.after(8_000_000, demo.revive, 1)

        report = status.collect(demo.cluster)

    assert report["state"] == status.DEGRADED
    assert "missing_links" in report
