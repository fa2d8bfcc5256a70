"""Commands that manage a cluster: status, radio, backup, restore, recover."""

import json
import time
from functools import partial
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from raftnow.collector import protocol
from raftnow.firmware.flash import nvs
from raftnow.firmware.node.admin import MEMBERS
from raftnow.firmware.store.kvstore import KeyValueStore, set_command
from raftnow.host_ui.client.cluster_config import BoardEntry, ClusterConfig
from raftnow.host_ui.client.errors import UserError
from raftnow.host_ui.client.link import Link, LinkError
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.node_state import NodeState
from raftnow.raft.membership import NODES_MAX, Configuration
from raftnow.raft.message import (
    APPEND,
    COMMITTED,
    FOLLOWER,
    LEADER,
    LEARNER,
    NOBODY,
    REMOVED,
    VOTER,
)
from raftnow.tools.boards import BoardError, recovery, update
from raftnow.tools.cluster import backup, radio, status
from rigs.virtual.cluster import VirtualCluster
from tests.harness.waiting import WAIT_S
from tests.portable.network import holding
from tests.support.cli import output_of, run_cli
from tests.support.demo_cluster import DemoCluster

VALUES = {"2": 34.0, "lamp": True, "visitors": -3, "ä": "ö", "raw": b"\xff", "t": 21.1}


def test_restore_rewrites_an_equal_value_of_another_type():
    assert [text for text, _ in backup.changes({"k": 1}, {"k": True})] == ['"k": 1 → true']


def test_restore_into_a_full_store_deletes_old_keys_first():
    """There is no space for both the old and the new values."""
    store = holding({2: "x" * 20, "lamp": 1, "old": "x" * 10}, KeyValueStore(60))

    for text, command in backup.changes(dict(store.items()), VALUES):
        assert store.apply(command) == COMMITTED, text
    assert dict(store.items()) == VALUES
    assert backup.changes(VALUES, VALUES) == []


@pytest.fixture
def demo():
    with DemoCluster(3) as running:
        yield running


def saved(demo, path, values):
    """Put `values` into the store, save a backup at `path`, and return `path`."""
    with demo.link() as link:
        backup.restore(link, values, lambda: None)
        backup.save(backup.take(link, demo.cluster), path)
    return path


def test_a_backup_is_read_back(demo, tmp_path):
    path = saved(demo, tmp_path / "x", VALUES)

    assert repr(sorted(backup.load(path).items())) == repr(sorted(VALUES.items()))
    assert path.stat().st_mode & 0o777 == 0o600
    with pytest.raises(UserError, match="already exists: choose another name"):
        saved(demo, path, VALUES)


def test_damaged_backup_is_rejected(demo, tmp_path):
    path = saved(demo, tmp_path / "x", {"0": 1, "1": 2, "2": 3})
    whole = path.read_text()
    for broken in (
        whole[: len(whole) // 2],
        "[]",
        whole.replace(" 3", f" {1 << 40}"),
        whole.replace(" 3", " NaN"),
        whole.replace(" 3", " null"),
        whole.replace(" 3", ' {"bytes": "x"}'),
        whole.replace("values", "other"),
        '{"values": [1, 2]}',
        '{"values": {"": 1}}',
    ):
        path.write_text(broken)
        with pytest.raises(UserError, match="is not a backup, or is damaged"):
            backup.load(path)
    with pytest.raises(UserError, match="cannot read"):
        backup.load(tmp_path / "none")

    path.write_text(whole.replace(" 3", " 4"), "utf-8-sig")
    assert backup.load(path) == {"0": 1, "1": 2, "2": 4}, "edited, as Notepad saves it"


def test_interrupted_restore_resumes(demo):
    wanted = dict.fromkeys(map(str, range(2, 12)), 1)
    progress = Mock()

    def go_down_after_five():
        progress()
        demo.network.is_down = progress.call_count == 5

    with demo.link() as link, pytest.raises(LinkError):
        backup.restore(link, wanted, go_down_after_five)
    assert progress.call_count == 5
    assert demo.world.stores()[1] != wanted

    demo.network.is_down = False
    with demo.link() as link:
        backup.restore(link, wanted, progress)
    assert demo.world.stores()[1] == wanted
    assert progress.call_count == 2 + 10, "two keys are deleted, and ten are set"


# --- status ---

COUNTS = {"lost_datagrams": 0, "wrong_secret_frames": 0, "is_rotating_secret": False}
ROLES = {1: VOTER, 2: VOTER, 3: VOTER, 4: LEARNER, 5: REMOVED}


def status_of(leader=1, members=ROLES, counts=COUNTS, **nodes):
    """Return the status of a healthy cluster, with per-node overrides such as node2={...}."""
    model = Model()
    model.term = 7
    model.commit_index = 100
    for node in ROLES:
        role = LEADER if node == leader else FOLLOWER
        healthy = {
            "applied_index": 100,
            "commit_index": 100,
            "frames": 50,
            "free_kb": 20,
            "lowest_free_kb": 12,
            "role": role,
            "uptime_s": 500,
            "leader_rssi": -50,
            "silent": node == 5,
        }
        overrides = nodes.get(f"node{node}", {})
        model.nodes[node] = NodeState(node, 4000, **(healthy | overrides))
    return status.build_summary(model, leader, members, counts, 5000)


def test_status_shows_the_memory_of_apps_and_warns_before_it_runs_out():
    text = "\n".join(status.lines(status_of(node2={"lowest_free_kb": 2})))

    assert "20 KB   12 KB" in text
    assert "! node 2 is low on memory: at times, only 2 KB were free for its app: use" in text


def test_status_does_not_advise_to_give_a_stolen_board_the_new_secret():
    (problem,) = status_of(counts=COUNTS | {"wrong_secret_frames": 9})["problems"]
    assert "If it was stolen, leave it locked out" in problem["do"]


def test_a_healthy_cluster_has_no_problems():
    found = status_of()

    assert found["state"] == status.HEALTHY
    assert found["problems"] == []
    assert (found["voters"], found["voters_reachable"], found["may_fail"]) == (3, 3, 1)
    assert [node["id"] for node in found["nodes"]] == [1, 2, 3, 4], "5 was removed, and is gone"
    text = "\n".join(status.lines(found))
    assert "node 1 leads, term 7, 3 of 3 voters reachable, 1 more may fail" in text


@pytest.mark.parametrize(
    "known,what",
    [
        ({"applied_index": 10}, "node 2 is 90 entries behind"),
        ({"leader_rssi": -91}, "node 2 has a weak signal from the leader (-91 dBm)"),
        ({"missed": 50}, "50 % of the frames of node 2"),
        ({"app_error": "app.py line 6: NameError: x"}, "node 2: app.py line 6: NameError: x"),
    ],
)
def test_problems_of_a_node_are_reported(known, what):
    found = status_of(node2=known)

    assert found["state"] == status.DEGRADED
    assert [problem["what"][: len(what)] for problem in found["problems"]] == [what]
    assert json.loads(json.dumps(found)) == found
    assert what in "\n".join(status.lines(found))


def test_an_error_of_an_app_is_reported_once_for_all_nodes():
    name, key = ({"app_error": f"app.py line 6: {error}"} for error in ("NameError", "KeyError"))
    for nodes, what in (
        ({1: name, 2: name, 3: name, 4: name}, ["all nodes: app.py line 6: NameError"]),
        (
            {1: name, 3: name, 4: key},
            ["nodes 1, 3: app.py line 6: NameError", "node 4: app.py line 6: KeyError"],
        ),
    ):
        overrides = {f"node{node}": known for node, known in nodes.items()}
        problems = status_of(**overrides)["problems"]
        assert [problem["what"] for problem in problems] == what


def test_frames_that_the_usb_link_drops_are_shown_and_are_no_problem_of_a_node():
    found = status_of(counts=COUNTS | {"dropped_frames": 60}, node2={"missed": 60})

    assert found["state"] == status.HEALTHY
    assert "the USB link dropped 60 overheard frames" in "\n".join(status.lines(found))


def test_node_that_restarts_often_is_named(demo):
    for node, count in (2, status.RESTARTS_HIGH), (3, status.RESTARTS_HIGH - 1):
        demo.world.nodes[node].identity.numbers.set(nvs.RESTARTS, count)
    (problem,) = status.collect(demo.cluster)["problems"]

    assert problem["what"].startswith("node 2 restarts often: 5 times in a row")
    assert "cable or supply, or a lower txpower" in problem["do"]


def test_a_flash_that_wears_out_is_reported():
    good = {"years": 0, "bad": 0, "sectors": 64}
    wear = {"node2": {"wear": good | {"years": 1}}, "node3": {"wear": good | {"bad": 2}}}
    problems = status_of(**wear)["problems"]

    assert [problem["what"] for problem in problems] == [
        "at this rate, the flash of node 2 wears out in two years or less",
        "2 of 64 flash sectors of node 3 are bad",
    ]


@pytest.mark.parametrize(
    "known,what",
    [
        ({"silent": True}, "node 2, a voter, is silent"),
        ({"leader": NOBODY}, "node 2 follows no leader: its frames do not reach the others"),
    ],
)
def test_unavailable_voter_leaves_no_fault_tolerance(known, what):
    found = status_of(node2=known)

    whats = [problem["what"] for problem in found["problems"]]
    assert whats[0] == what
    assert "one more failure loses the quorum" in whats[1]
    assert found["state"] == status.DEGRADED
    assert found["may_fail"] == 0


def test_status_lists_switched_off_simulated_nodes_when_no_node_answers():
    found = status.build_summary(Model(), None, {}, COUNTS | {"switched_off": [1, 2]}, 0)
    assert "! node 2 is switched off: 'raftnow fault start 2' switches it on" in status.lines(found)


def test_status_explains_how_to_start_a_switched_off_simulated_node():
    found = status_of(counts=COUNTS | {"switched_off": [2]}, node2={"silent": True})
    assert found["problems"][0] == {
        "what": "node 2 is switched off",
        "do": "'raftnow fault start 2' switches it on",
    }


def test_a_voter_that_follows_an_old_leader_does_not_count():
    text = "\n".join(status.lines(status_of(node2={"leader": 3})))

    assert "3 of 3 voters reachable but only 2 follow it, 0 more may fail" in text
    assert "into its range" in text
    assert "switch" not in text


def test_cluster_without_a_quorum_is_down():
    found = status_of(None, node2={"silent": True}, node3={"silent": True})

    assert found["state"] == status.DOWN
    problem = found["problems"][0]
    assert "1 of 3 voters are reachable, 2 are needed" in problem["what"]
    assert "cluster recover" in problem["do"]


def test_leader_that_has_lost_its_followers_is_not_reported_as_leader(demo):
    demo.world.at(demo.world.now_us + 300_000, demo.kill, 2)
    demo.kill(3)

    found = status.collect(demo.cluster)

    assert (found["state"], found["leader"]) == (status.DOWN, None)
    assert "1 of 3 voters are reachable, 2 are needed" in found["problems"][0]["what"]


def test_a_recording_is_not_mistaken_for_nodes(demo, monkeypatch):
    """Replayed frames authenticate, but only a live node can answer a request."""
    monkeypatch.setattr(status, "READ_S", 0.3)
    monkeypatch.setattr(status, "PART_S", 0.2)
    sent = []
    demo.network.on_sent = sent.append
    assert status.collect(demo.cluster)["voters_reachable"] == 3

    with demo.link() as link:
        link.run(lambda: False, 2)
    recording = [one for one in sent if protocol.kind_of(one) == protocol.FRAMES]
    demo.kill(*demo.nodes)
    demo.sleep(1)

    def play(datagrams):
        if demo.subscribed and datagrams:
            demo.inject(datagrams.pop(0))
        demo.world.at(demo.world.now_us + 10_000, play, datagrams)

    unplayed = list(recording)
    play(unplayed)
    found = status.collect(demo.cluster, 0.5)
    assert len(unplayed) < len(recording) - 10
    assert found["state"] == status.DOWN
    assert found["leader"] is None
    assert found["nodes"] == []
    assert found["problems"][0]["what"] == "no node answers"


def test_a_cluster_that_does_not_report_its_members_is_degraded():
    found = status_of(members={})

    assert found["state"] == status.DEGRADED
    assert "did not report the membership" in found["problems"][0]["what"]


# --- radio ---


def test_radio_report_gives_advice():
    links = [(1, 2, -50, 0.0), (2, 1, -88, 0.4), (3, 1, -60, None)]
    output = list(radio.advice(links, [4], 0.3, 6))
    assert [text[:11] for text in output] == ["node 4 does", "node 1 miss", "the cluster"]

    loud = list(radio.advice([(1, 2, -50, 0.3)], [], 0.1, 6))
    assert len(loud) == 1
    assert "move to channel 1 or 11" in loud[0]

    found = {
        "channel": 6,
        "airtime": 0.1,
        "nodes": [1, 2],
        "links": links,
        "advice": loud,
        "rate": "fast",
        "allows": radio.allowed_rate(links),
    }
    shown = "\n".join(radio.lines(found))
    assert "-88 dBm 40%" in shown
    assert loud[0] in shown
    assert "works here is 'far'; cluster.toml sets 'fast'" in shown


def test_radio_report_names_the_fastest_usable_rate():
    for weakest, rate in ((-60, "fast"), (-83, "fast"), (-84, "far"), (-89, "farthest")):
        assert radio.allowed_rate([(1, 2, -50, 0.0), (2, 1, weakest, 0.0)]) == rate


# --- on virtual boards ---


def write_and_read(demo):
    for words, output in (
        (("set", "lamp", "on"), "committed as entry"),
        (("set", "lamp", "off", "--if", "on"), "committed as entry"),
        (("set", "2", "20"), "committed as entry"),
        (("set", "2", "22.0"), "committed as entry"),
        (("add", "2", "-26"), "committed as entry"),
        (("set", "2", "warm"), "value “warm” must be a number, like the current value (-4)"),
        (("set", "k" * 33, "1"), "must have 1 to 32 bytes"),
        (("delete", "x"), "committed as entry"),
    ):
        assert output in output_of(*words, on=demo, code=0 if "committed" in output else 1)
    read = json.loads(run_cli("get", "2", "--node", "2", "--json", on=demo).stdout)
    assert read == -4
    watched = run_cli("watch", "--seconds", "2", on=demo)
    assert "node" in watched.stdout, watched
    assert not watched.stderr, watched


@pytest.mark.slow
@pytest.mark.needs("virtual boards")
def test_backup_destroy_restore(tmp_path):
    """A backup of one cluster is restored on another."""
    saved = tmp_path / "saved.json"
    with VirtualCluster("operations", 3) as demo:
        with Link.to(demo.cluster) as link:
            link.wait_leader(WAIT_S)
            write_and_read(demo)
            backup.restore(link, VALUES, lambda: None)
            output_of("backup", saved, on=demo)

            assert backup.read(link)[1] == VALUES
        assert json.loads(output_of("status", "--json", on=demo))["voters_reachable"] == 3

        port = demo.boards.directory / "node2" / "port"
        done = run_cli("update", "--port", port, on=demo)
        assert done.exit_code == 0, done.stderr
        assert "node 2 is back" in done.stderr, done.stderr

        done = run_cli("logs", "--port", port, on=demo)
        assert done.exit_code == 0, done.stderr
        assert "never crashed" in done.stdout, done.stderr

    with VirtualCluster("operations", 3) as demo:
        with Link.to(demo.cluster) as link:
            link.wait_leader(WAIT_S)
            assert "pass --yes" in output_of("restore", saved, on=demo, code=1)

            for output in ("has the values of the backup", "has these values already"):
                done = run_cli("restore", saved, "--yes", on=demo)
                assert done.exit_code == 0, done.stderr
                assert output in done.stderr, done.stderr
            assert backup.read(link)[1] == VALUES
        assert json.loads(output_of("status", "--json", on=demo))["voters_reachable"] == 3

        demo.boards.air.call("set_loss", 0.5, *map(demo.boards.mac, ("node2", "node3")))
        found = json.loads(run_cli("radio", "--seconds", "5", "--json", on=demo).stdout)
    losses = {(sender, to): loss for sender, to, _, loss in found["links"]}
    assert losses[2, 3] > 0.2, found
    assert losses[3, 2] < 0.1, found
    assert 0 < found["airtime"] < 0.2
    assert "interference on channel 1" in found["advice"][0]
    assert found["rate"] == found["allows"] == "fast"


def test_recovery_requires_the_node_with_the_most_up_to_date_log(tmp_path):
    cluster = ClusterConfig("garden", b"k" * 32, [1, 2, 3])
    found = recovery.Survivors({2: (7, 12)}, (2, 1, 99), [1, 2, 3])
    assert found.missing == [1, 3]

    for config in ({"id": 1, "cluster": "garden"}, {"id": 2, "cluster": "house"}):
        board = Mock(**{"read.return_value": json.dumps(config).encode()})
        with pytest.raises(BoardError, match="connect node 2"):
            recovery.recover(cluster, tmp_path / "file", found, board)
    assert not (tmp_path / "file").exists(), "no generation was used up"


@pytest.mark.slow
@pytest.mark.needs("virtual boards")
def test_cluster_recovers_from_the_loss_of_its_majority():
    """Three of five nodes fail, the other two recover the cluster, and the three rejoin."""
    with VirtualCluster("recovery", 5) as demo:
        path = demo.boards.directory / "cluster.toml"
        with Link.to(demo.cluster) as link:
            link.wait_leader(WAIT_S)
            with pytest.raises(BoardError, match="nothing to recover"):
                recovery.examine(demo.cluster)
            backup.restore(link, VALUES, lambda: None)

        for node in (1, 2, 3):
            demo.boards.kill(demo.board(node))
        time.sleep(1.5)
        found = recovery.examine(demo.cluster)
        assert found.missing == [1, 2, 3]
        assert len(list(recovery.warnings(found, {}))) == 4

        seed = found.seed[0]
        port = demo.boards.port(demo.board(seed))
        done = run_cli("cluster", "recover", "--yes", "--port", port, on=demo)
        assert done.exit_code == 0, done.stderr
        assert "leads generation 2" in done.stderr, done.stderr

        cluster = ClusterConfig.load(path)
        overheard = []
        old = Link.to(demo.cluster, overheard.append)
        with old, Link.to(cluster) as link:
            assert link.wait_leader(WAIT_S) == seed
            backup.restore(link, VALUES | {"2": 6}, lambda: None)
            for node in (1, 2, 3):
                demo.boards.start(demo.board(node))

            def all_joined():
                old.poll()
                stores = {node: values for node, (_, values) in link.stores().items()}
                return all(stores.get(node) == VALUES | {"2": 6} for node in range(1, 6))

            assert link.run(all_joined, WAIT_S), link.stores()
            assert link.leader() == seed
            members = link.read(seed, WAIT_S, part=MEMBERS).values
        listed = {node: (incarnation, role) for node, incarnation, role, _ in members}
        assert listed == dict.fromkeys(range(1, 6), (2, LEARNER)) | {seed: (1, VOTER)}
        types = {one.message.type for one in overheard if one.message is not None and not one.ours}
        assert APPEND not in types, "the old generation must not have a leader"


@pytest.mark.parametrize(
    ("is_wiped", "word", "difference"),
    [
        (True, "bytes_max=6000", "bytes_max = 6000 instead of 4500"),
        (False, "drift_percent=0", "drift_percent = 0 instead of 2"),
    ],
)
def test_status_says_why_the_others_refuse_a_node(demo, is_wiped, word, difference):
    if is_wiped:
        demo.world.wipe(3)
    demo.world.configure(3, [word])
    demo.world.restart(3)

    found = status.collect(demo.cluster)

    assert found["state"] == status.DEGRADED
    assert found["may_fail"] == 0
    assert found["problems"][0]["what"] == "the others refuse node 3, because it has " + difference


@pytest.mark.slow
def test_status_says_why_a_21st_node_cannot_join():
    with DemoCluster(NODES_MAX) as cluster:
        cluster.world.join(NODES_MAX + 1)
        cluster.sleep(1)
        [problem] = status.collect(cluster.cluster)["problems"]

    assert problem["what"] == "node 21 cannot join, because the cluster has 20 nodes already"
    assert "'raftnow cluster remove'" in problem["do"]


@pytest.mark.costly
def test_status_says_why_a_new_board_cannot_take_the_id_of_a_dead_one(demo):
    demo.world.wipe(3)
    demo.nodes[3].identity.chip += 1
    demo.world.restart(3)
    demo.sleep(2)

    found = status.collect(demo.cluster)

    assert found["problems"][0]["what"] == "node 3 cannot join, because another board has its id"
    assert "'raftnow cluster remove 3'" in found["problems"][0]["do"]
    assert found["may_fail"] == 0


def test_cluster_file_of_twenty_founders_accepts_a_replacement(tmp_path):
    boards = [BoardEntry(f"{each:012x}", "node", each) for each in range(2, NODES_MAX + 2)]
    ClusterConfig.create("big", range(1, NODES_MAX + 1), boards=boards).save(tmp_path / "file")

    assert len(ClusterConfig.load(tmp_path / "file").boards) == NODES_MAX


def test_status_says_that_the_capacity_in_the_cluster_file_is_not_in_effect(demo):
    demo.cluster.settings["bytes_max"] = 6000
    [problem] = status.collect(demo.cluster)["problems"]

    assert "the store was created with 4500" in problem["what"]


def test_status_names_a_diverged_node_and_the_command_that_repairs_it():
    with DemoCluster(3, names=["hall", "shed"]) as cluster:
        store = cluster.nodes[2].running.state_machine
        store.apply(set_command("damage", True))
        cluster.sleep(3)
        [problem] = status.collect(cluster.cluster)["problems"]
        assert "the store of shed differs" in problem["what"]
        assert "'raftnow cluster repair 2'" in problem["do"]
        assert store.get("damage")

        wrong = run_cli("cluster", "repair", "hall", "--yes", on=cluster)
        assert "shed does, so nothing was changed" in str(wrong.exception)

        done = run_cli("cluster", "repair", "shed", "--yes", on=cluster)
        assert done.stdout == "shed is repaired\n"
        assert cluster.world.stores()[2] == cluster.world.stores()[1]
        assert status.collect(cluster.cluster)["problems"] == []


def test_diverged_copy_is_chosen_only_if_there_is_no_other():
    with DemoCluster(5) as cluster:
        cluster.nodes[2].running.state_machine.apply(set_command("damage", True))
        cluster.sleep(3)
        cluster.kill(1, 4, 5)
        cluster.sleep(2)
        assert "damage" not in json.loads(run_cli("get", "--stale", "--json", on=cluster).stdout)
        assert recovery.examine(cluster.cluster).seed[0] == 3

        cluster.kill(3)
        found = recovery.examine(cluster.cluster)

    assert found.seed[0] == 2
    assert "has diverged" in " ".join(recovery.warnings(found, {}))


def test_repair_does_not_discard_a_healthy_copy_while_the_leader_has_diverged():
    with DemoCluster(1, learners=["hall", "shed"]) as cluster:
        cluster.nodes[1].running.state_machine.apply(set_command("damage", True))
        cluster.sleep(3)

        done = run_cli("cluster", "repair", "shed", "--yes", on=cluster)

        assert "the leader's store has diverged" in str(done.exception)
        assert not cluster.nodes[3].running.replica.is_diverged


@pytest.mark.slow
@pytest.mark.parametrize("founders", [[1], [7, 8, 9]])
def test_commands_do_not_take_the_founders_for_the_members(founders):
    with DemoCluster(3, learners=["asleep"]) as cluster:
        cluster.cluster.nodes = founders
        cluster.cluster.save(cluster.cluster.path)
        cluster.kill(4)
        for words in ("transfer 3", "logs", "app", "set x 1", "radio --seconds 1"):
            assert run_cli(*words.split(), on=cluster).exit_code == 0, words
        assert all(node["uptime_s"] for node in status.collect(cluster.cluster)["nodes"][:3])

        cluster.kill(2)
        cluster.sleep(1)
        assert "node 2 does not answer" in run_cli("logs", on=cluster).stderr


def test_learners_are_found_after_the_loss_of_all_voters():
    """Without a leader, learners send nothing unless they are asked."""
    with DemoCluster(1, learners=["shed", "cellar"]) as demo:
        time.sleep(5)
        demo.kill(1)
        time.sleep(5)

        assert recovery.examine(demo.cluster).logs.keys() == {2, 3}


def test_rolling_update_goes_on_if_no_other_node_can_lead(demo):
    """This happens in a row of nodes, where only the middle node has all others in range."""

    def reject(target):
        raise ValueError("it has too few voters in range")

    def install(node):
        demo.world.reset(node)
        return node

    with demo.link() as link:
        demo.nodes[1].raft.transfer = reject
        boards = [SimpleNamespace(node=n, install=partial(install, n)) for n in demo.nodes]
        update.rolling(link, boards, lambda text: None)

        assert [node.boots for node in demo.nodes.values()] == [2, 2, 2]


@pytest.mark.parametrize("listed", [[(3, 1, VOTER, 99)], []], ids=["its predecessor", "nobody"])
@pytest.mark.costly(fast_cases=1)
def test_recovery_uses_the_present_identity_of_a_node_that_is_still_catching_up(demo, listed):
    """The node's log may list another chip under its id.

    Regression: the recovery used that identity, which made the last node discard its data.
    """
    time.sleep(2)
    earlier = Configuration([*demo.nodes[3].raft.configuration.members[:2], *listed])
    demo.world.wipe(3)
    demo.revive(3)
    time.sleep(10)
    demo.kill(1, 2)
    time.sleep(2)
    demo.nodes[3].raft.configuration = earlier

    assert recovery.examine(demo.cluster).seed == (3, 2, demo.nodes[3].identity.chip)
