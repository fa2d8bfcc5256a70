"""Commands that manage a cluster: status, radio, backup, restore."""

import json
import re
import time
from functools import partial
from random import Random
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from raftnow.client.config.cluster_config import BoardEntry, ClusterConfig
from raftnow.client.connection.link import Link, LinkError
from raftnow.client.connection.tasks import complete
from raftnow.client.errors import UserError
from raftnow.client.observer.state.model import Model
from raftnow.client.paths import ROOT
from raftnow.client.protocol import queries
from raftnow.client.status.counters import Wear
from raftnow.collector import protocol
from raftnow.firmware.flash import nvs
from raftnow.firmware.store.kvstore import (
    KeyValueStore,
    delete_command,
    set_command,
    update_command,
)
from raftnow.raft.wire.configuration import NODES_MAX
from raftnow.raft.wire.message import (
    COMMITTED,
    NOBODY,
    REMOVED,
)
from raftnow.tools.admin import backup, radio, status
from raftnow.tools.admin.backup_record import Expiring
from raftnow.tools.admin.radio import Quality
from raftnow.tools.admin.status import checks, facts
from raftnow.tools.flasher.commands import update
from raftnow.tools.flasher.reporter import ConsoleReporter
from raftnow.tools.sim.timing.chips import ESP32
from raftnow.tools.sim.timing.model import Timing
from raftnow.tools.sim.world import World
from tests.rigs.virtual.cluster import VirtualCluster
from tests.support.cli import output_of, run_cli
from tests.support.demo_cluster import DemoCluster, is_forward
from tests.support.harness.waiting import WAIT_S
from tests.support.portable.network import store_with
from tests.support.status_reports import COUNTS, ROLES, status_of

VALUES = {"2": 34.0, "lamp": True, "visitors": -3, "ä": "ö", "raw": b"\xff", "t": 21.1}
ONE_FOR_EACH_COMMAND = "x" * 120


def test_restore_rewrites_an_equal_value_of_another_type():
    assert [text for text, *_ in backup.changes({"k": 1}, {"k": True})] == ['"k": 1 → true']


def test_restore_into_a_full_store_deletes_old_keys_first():
    """There is no space for both the old and the new values."""
    store = store_with({2: "x" * 20, "lamp": 1, "old": "x" * 10}, KeyValueStore(60))

    for change in backup.changes(dict(store.items()), VALUES):
        assert store.apply(change.command()) == COMMITTED, change
    assert dict(store.items()) == VALUES
    assert backup.changes(VALUES, VALUES) == []


@pytest.fixture
def demo():
    with DemoCluster(3) as running:
        yield running


def save_backup(demo, path, values):
    """Put `values` into the store, save a backup at `path`, and return `path`."""
    with demo.link() as link:
        complete(backup.restore(link, values, lambda: None))
        backup.save(complete(backup.take(link, demo.cluster)), path)
    return path


def test_backup_is_read_back_is_private_and_is_never_overwritten(demo, tmp_path):
    path = save_backup(demo, tmp_path / "x", VALUES)

    # Unlike ==, `repr` tells 1, 1.0 and True apart.
    assert repr(sorted(backup.load(path).values.items())) == repr(sorted(VALUES.items()))
    assert path.stat().st_mode & 0o777 == 0o600
    with pytest.raises(UserError, match="already exists: choose another name"):
        save_backup(demo, path, VALUES)


def test_damaged_backup_is_rejected(demo, tmp_path):
    path = save_backup(demo, tmp_path / "x", {"0": 1, "1": 2, "2": 3})
    whole = path.read_text()
    # The file is cut short, has the wrong structure, or holds an invalid key or value. In the
    # text, " 3" is the value of the last key.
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

    # A file with a valid edit still loads, even if Notepad has added a byte order mark.
    path.write_text(whole.replace(" 3", " 4"), "utf-8-sig")
    assert backup.load(path).values == {"0": 1, "1": 2, "2": 4}


@pytest.mark.parametrize(
    "values, why",
    [
        ('"a": 1, "b": 2, "a": 3', '"a" occurs twice'),
        ('"a": 1, "b": 99999999999', '"b": '),
        ('"a": {"bytes": "x"}', '"a": '),
        ('"a": {"value": 1, "expires": "2030-01-01 12:00"}', '"a": "expires" has no time zone'),
        ('"a": {"value": 1, "expires": "soon"}', '"a": '),
    ],
)
def test_mistake_in_an_edited_backup_names_its_key(tmp_path, values, why):
    (tmp_path / "x").write_text(f'{{"values": {{{values}}}}}')

    with pytest.raises(UserError, match=why):
        backup.load(tmp_path / "x")


def test_expiring_key_is_restored_unless_it_is_over_or_the_store_has_that_key(demo, tmp_path):
    soon, over = Expiring(1, time.time() + 1000), Expiring(1, time.time() - 1)
    longest = {"k" * 32: Expiring("v" * 128, soon.end_s)}
    saved = {"new": soon, "over": over, "live": soon, "live, over": over, "raced": soon} | longest
    backup.save(backup.new("garden", 1, saved), tmp_path / "x")
    with demo.link() as link:
        complete(backup.restore(link, {"live": 2, "live, over": 2, "other": soon}, lambda: None))
        todo = complete(backup.plan(link, demo.cluster, backup.load(tmp_path / "x").values))
        complete(link.propose(None, set_command("raced", 2), WAIT_S))

        complete(backup.apply(link, todo, lambda: None))

        values = complete(backup.read(link))
    assert values == {"new": soon, "other": soon, "live": 2, "live, over": 2, "raced": 2} | longest
    assert values["new"].end_s == pytest.approx(soon.end_s, abs=30)


def test_ctrl_c_in_a_restore_says_that_it_is_half_done(demo, tmp_path, monkeypatch):
    backup.save(backup.new(demo.name, 0, {"lamp": 1}), tmp_path / "x")
    monkeypatch.setattr(Link, "propose", Mock(side_effect=KeyboardInterrupt))

    output = output_of("restore", "--yes", tmp_path / "x", on=demo, code=1)

    assert "interrupted. The store may be half restored: to finish, run 'raftnow restore" in output


def test_interrupted_restore_resumes(demo):
    # The store starts with the keys "0" to "4", and must end with the keys "2" to "11".
    wanted = dict.fromkeys(map(str, range(2, 12)), ONE_FOR_EACH_COMMAND)
    progress = Mock()

    def go_down_after_five():
        progress()
        demo.network.is_down = progress.call_count == 5

    # The network fails after five of the changes.
    with demo.link() as link, pytest.raises(LinkError):
        complete(backup.restore(link, wanted, go_down_after_five))
    assert progress.call_count == 5
    assert demo.world.stores()[1] != wanted

    # The second restore makes only the changes that are still missing.
    demo.network.is_down = False
    with demo.link() as link:
        complete(backup.restore(link, wanted, progress))
    assert demo.world.stores()[1] == wanted
    assert progress.call_count == 2 + 10, "two keys are deleted, and ten are set"


def test_restore_packs_any_changes_into_commands_that_fit(demo):
    random = Random()
    soon = time.time() + 600

    with demo.link() as link:
        for _ in range(5):
            values = [True, 7, 1 << 30, 2.5, b"", *("x" * random.randrange(129) for _ in range(2))]
            keys = {str(random.randrange(60)) * random.choice([1, 9]) for _ in range(30)}
            wanted = {key: random.choice(values) for key in sorted(keys)}
            complete(
                backup.restore(link, wanted | {"timed": backup.Expiring(1, soon)}, lambda: None)
            )
            restored = complete(backup.read(link))

            assert restored.pop("timed").value == 1
            assert restored == wanted


@pytest.mark.costly
@pytest.mark.parametrize("digits", [1, 8])
def test_restore_of_a_full_store_takes_few_entries_and_causes_no_election(digits):
    wanted = {f"{number:0{digits}}": 1 for number in range(490 if digits == 1 else 400)}
    world = World(1, nodes=3, timing=Timing(ESP32._replace(mhz=160)))
    leader = world.nodes[world.run_until_true(world.leader, 10_000)].raft
    term, first_index = leader.term, leader.log.last_index

    for before, after in ({}, wanted), (wanted, {}):
        for batch in backup._batches(backup.changes(before, after)):
            write = world.propose(leader.id, update_command(backup._values_in(batch)))
            world.run_until_true(lambda write=write: write.code, 3000)
            assert write.code == COMMITTED
    world.run(2000)

    assert {node.raft.term for node in world.nodes.values()} == {term}
    assert leader.log.last_index - first_index < len(wanted) / 5


def test_restore_does_not_undo_a_later_write(demo):
    with demo.link() as link:
        wanted = complete(backup.read(link)) | {"count": 1}

        complete(
            backup.restore(
                link, wanted, lambda: complete(link.propose(None, set_command("count", 2), WAIT_S))
            )
        )

    assert demo.world.stores()[1] == wanted | {"count": 2}


def test_restore_makes_only_the_confirmed_changes(demo, tmp_path, monkeypatch):
    def write_meanwhile(*_):
        demo.world.propose(1, set_command("alarm", True))
        demo.world.propose(1, delete_command("0"))  # The restore deletes this key too.
        demo.sleep(0.2)

    monkeypatch.setattr(ConsoleReporter, "confirm", write_meanwhile)
    backup.save(backup.new(demo.name, 0, {"lamp": 1}), tmp_path / "x")

    output_of("restore", str(tmp_path / "x"), on=demo)

    assert demo.world.stores()[1] == {"alarm": True, "lamp": 1}


def test_restore_does_not_repeat_a_write_whose_result_was_lost(demo, monkeypatch):
    def lose_next_result():
        if "b" not in demo.world.stores()[1]:
            demo.live.radio.unheard.update(demo.nodes)
            demo.world.at(demo.world.now_us + 300_000, demo.world.propose, 1, set_command("b", 2))
            demo.world.at(demo.world.now_us + 700_000, demo.live.radio.unheard.clear)

    monkeypatch.setattr(backup, "WRITE_S", 0.5)
    with demo.link() as link:
        complete(
            backup.restore(
                link,
                complete(backup.read(link)) | dict.fromkeys("ab", ONE_FOR_EACH_COMMAND),
                lose_next_result,
            )
        )

    assert demo.world.stores()[1]["b"] == 2


def test_restore_retries_a_failed_write(demo, monkeypatch):
    monkeypatch.setattr(backup, "WRITE_S", 0.5)
    end_ms = demo.world.now_ms + 1200
    demo.network.loses = lambda datagram: is_forward(datagram) and demo.world.now_ms < end_ms

    with demo.link() as link:
        complete(backup.restore(link, VALUES, lambda: None))

        assert complete(backup.read(link)) == VALUES


def test_restore_names_the_change_that_keeps_failing(demo, monkeypatch):
    monkeypatch.setattr(backup, "WRITE_S", 0.1)
    demo.network.loses = is_forward

    with demo.link() as link, pytest.raises(UserError, match='stopped at "lamp"'):
        complete(backup.restore(link, complete(backup.read(link)) | {"lamp": 1}, lambda: None))


# --- status ---


def test_status_shows_the_memory_of_apps_and_warns_before_it_runs_out():
    text = "\n".join(status.lines(status_of(node2={"lowest_free_kb": 2})))

    assert re.search(r"20 KB +12 KB", text)
    assert "! node 2 is low on memory: at times, only 2 KB were free for its app: use" in text


@pytest.mark.parametrize(
    "changes, is_announced",
    [
        ({}, True),
        ({"node4": {"unreachable": True}}, False),
        ({"counts": COUNTS | {"never_vote": [4]}}, False),
        ({"members": ROLES}, False),
    ],
    ids=["flashed back", "silent", "may not vote", "spare"],
)
def test_status_announces_a_learner_that_is_about_to_vote(changes, is_announced):
    two_voters = {"members": ROLES | {3: REMOVED}}

    text = "\n".join(status.lines(status_of(**two_voters | changes)))

    assert ("about to be promoted to voter: node 4" in text) == is_announced


def test_a_healthy_cluster_has_no_problems():
    summary = status_of()

    assert summary["state"] == status.HEALTHY
    assert summary["problems"] == []
    assert (summary["voters"], summary["voters_reachable"], summary["fault_tolerance"]) == (3, 3, 1)
    assert [node.id for node in summary["nodes"]] == [1, 2, 3, 4], "5 was removed, and is gone"
    text = "\n".join(status.lines(summary))
    assert "node 1 leads, term 7, 3 of 3 voters reachable, tolerates 1 more failure" in text


@pytest.mark.parametrize(
    "overrides,what",
    [
        ({"leader_rssi": -91}, "node 2 has a weak signal from the leader (-91 dBm)"),
        ({"missed": 50}, "50 % of the frames from node 2"),
        ({"app_error": "app.py line 6: NameError: x"}, "node 2: app.py line 6: NameError: x"),
    ],
)
def test_problems_of_a_node_are_reported(overrides, what):
    summary = status_of(node2=overrides)

    assert summary["state"] == status.DEGRADED
    (problem,) = summary["problems"]
    assert problem["message"].startswith(what)
    assert what in "\n".join(status.lines(summary))


@pytest.mark.parametrize(
    "fault, c6_nodes, suspects",
    [
        ({"leader_rssi": -91}, [2], None),
        ({"leader_rssi": -91}, [2, 4], "node 4"),
        ({"leader_rssi": -91}, [1, 2, 4], "node 1 or node 4"),
        ({"unreachable": True}, [1, 2], None),
        ({"unreachable": True}, [1, 4], "node 4"),
    ],
)
def test_only_a_c6_at_the_weak_link_is_told_to_drive_its_antennas_pin(fault, c6_nodes, suspects):
    (problem,) = status_of(counts=COUNTS | {"c6_nodes": c6_nodes}, node4=fault)["problems"]

    plain, _, guess = problem["hint"].partition(". If ")
    assert "move it closer" in plain
    assert ("a wire on its pins" in plain) == ("unreachable" in fault)
    assert guess.partition(" is a XIAO")[0] == (suspects or "")
    assert ("on that node only" in guess) == ("Pin(3" in problem["hint"]) == bool(suspects)


def test_an_error_of_an_app_is_reported_once_for_all_nodes():
    def problems_with(**nodes):
        return [problem["message"] for problem in status_of(**nodes)["problems"]]

    name_error = {"app_error": "app.py line 6: NameError"}
    key_error = {"app_error": "app.py line 6: KeyError"}

    same = problems_with(node1=name_error, node2=name_error, node3=name_error, node4=name_error)
    mixed = problems_with(node1=name_error, node3=name_error, node4=key_error)

    assert same == ["all nodes: app.py line 6: NameError"]
    assert mixed == ["nodes 1, 3: app.py line 6: NameError", "node 4: app.py line 6: KeyError"]


def test_frames_dropped_by_the_usb_link_are_no_problem():
    counts = COUNTS | {"dropped_frames": 60}
    healthy = status_of(counts=counts, node2={"missed": 60})

    assert healthy["state"] == status.HEALTHY


def test_node_that_restarts_often_is_named(demo):
    # Node 2 reaches the threshold, and node 3 stays just below it.
    demo.world.nodes[2].identity.numbers.set(nvs.RESTARTS, checks.RESTARTS_HIGH)
    demo.world.nodes[3].identity.numbers.set(nvs.RESTARTS, checks.RESTARTS_HIGH - 1)

    (problem,) = status.collect(demo.cluster)["problems"]

    assert problem["message"].startswith("node 2 restarts often: 5 times in a row")
    assert "unless you switched it off yourself" in problem["hint"]
    assert "cable or power supply, or a lower txpower" in problem["hint"]


def test_a_flash_that_wears_out_is_reported():
    # "years" is the flash's estimated lifetime, or 0 if the node has no estimate.
    good = Wear(years=0, bad=0, sectors=64)
    wear = {"node2": {"wear": good._replace(years=1)}, "node3": {"wear": good._replace(bad=2)}}
    problems = status_of(**wear)["problems"]

    assert [problem["message"] for problem in problems] == [
        "at this rate, the flash of node 2 wears out in two years or less",
        "2 of 64 flash sectors of node 3 are bad",
    ]


@pytest.mark.parametrize(
    "overrides,what",
    [
        ({"unreachable": True}, "node 2, a voter, is unreachable"),
        (
            {"leader": NOBODY},
            "node 2 follows no leader, or does not receive all of the leader's entries",
        ),
    ],
)
def test_unavailable_voter_leaves_no_fault_tolerance(overrides, what):
    summary = status_of(node2=overrides)

    descriptions = [problem["message"] for problem in summary["problems"]]
    assert descriptions[0] == what
    assert "one more failure loses the quorum" in descriptions[1]
    assert summary["state"] == status.DEGRADED
    assert summary["fault_tolerance"] == 0


def test_status_lists_switched_off_simulated_nodes_when_no_node_answers():
    summary = status.summarize(
        facts.combine(Model(), None, {}, COUNTS | {"switched_off": [1, 2]}, 0, {})
    )

    lines = list(status.lines(summary))
    assert "! node 2 is switched off: run 'raftnow fault start 2' to switch it on" in lines


def test_status_explains_how_to_start_a_switched_off_simulated_node():
    summary = status_of(counts=COUNTS | {"switched_off": [2]}, node2={"unreachable": True})
    assert summary["problems"][0] == {
        "check": "power",
        "message": "node 2 is switched off",
        "hint": "run 'raftnow fault start 2' to switch it on",
        "node": 2,
    }


def test_a_voter_that_follows_an_old_leader_does_not_count():
    text = "\n".join(status.lines(status_of(node2={"leader": 3})))

    assert (
        "3 of 3 voters reachable but only 2 are known to follow it, tolerates 0 more failures"
        in text
    )
    # The advice is to move the node, not to switch it on.
    assert "into the leader's range" in text
    assert "switch" not in text


def test_cluster_without_a_quorum_is_down():
    summary = status_of(leader=None, node2={"unreachable": True}, node3={"unreachable": True})

    assert summary["state"] == status.DOWN
    problem = summary["problems"][0]
    assert "1 of 3 voters are reachable, 2 are needed" in problem["message"]
    assert "raftnow cluster rebuild" in problem["hint"]


@pytest.mark.costly
def test_leader_that_has_lost_its_followers_is_not_reported_as_leader(demo):
    # The last follower dies 0.3 s later, while the status is being collected.
    demo.world.at(demo.world.now_us + 300_000, demo.kill, 2)
    demo.kill(3)

    summary = status.collect(demo.cluster)

    assert (summary["state"], summary["leader"]) == (status.DOWN, None)
    assert "1 of 3 voters are reachable, 2 are needed" in summary["problems"][0]["message"]


@pytest.mark.costly
def test_a_recording_is_not_mistaken_for_nodes(demo):
    """Replayed frames authenticate, but only a live node can answer a request."""
    # Record the frames of a live cluster, and then kill all its nodes.
    sent = []
    demo.network.on_sent = sent.append
    assert status.collect(demo.cluster)["voters_reachable"] == 3

    with demo.link() as link:
        complete(link.sleep(2))  # Listen for 2 s, so that more frames are recorded.
    recording = [datagram for datagram in sent if protocol.kind_of(datagram) == protocol.FRAMES]
    demo.kill(*demo.nodes)
    demo.sleep(1)

    def play(datagrams):
        """Replay one of `datagrams` every 10 ms while a client is subscribed."""
        if demo.subscribed and datagrams:
            demo.inject(datagrams.pop(0))
        demo.world.at(demo.world.now_us + 10_000, play, datagrams)

    # The replay must not make the dead cluster look alive.
    unplayed = list(recording)
    play(unplayed)
    summary = status.collect(demo.cluster, 0.5)
    assert len(unplayed) < len(recording) - 10, "frames were replayed meanwhile"
    assert summary["state"] == status.DOWN
    assert summary["leader"] is None
    assert summary["nodes"] == []
    assert summary["problems"][0]["message"] == "no node answers"


# --- radio ---


def test_radio_report_gives_advice():
    links = [Quality(1, 2, -50, 0.0), Quality(2, 1, -88, 0.4), Quality(3, 1, -60, None)]
    silent_nodes = [4]
    airtime = 0.3
    channel = 6
    about_silence, about_loss, about_airtime = radio.advice(links, silent_nodes, airtime, channel)
    assert about_silence.startswith("node 4 is unreachable")
    assert about_loss.startswith("node 1 miss")
    assert about_airtime.startswith("the cluster")

    # If frames are lost although the signal is strong, the likely cause is interference.
    interference_advice = list(radio.advice([Quality(1, 2, -50, 0.3)], [], 0.1, channel))
    assert len(interference_advice) == 1
    assert "move to channel 1 or 11" in interference_advice[0]

    # The printed report shows the links, the advice and the radio rate that would work.
    report = {
        "channel": 6,
        "airtime": 0.1,
        "nodes": [1, 2],
        "links": links,
        "advice": interference_advice,
        "names": [],
        "relays": [],
        "rate": "fast",
        "fastest_rate": radio.allowed_rate(links),
    }
    shown = "\n".join(radio.lines(report))
    assert "-88 dBm 40%" in shown
    assert interference_advice[0] in shown
    assert "works here is 'far'; the file sets 'fast'" in shown


@pytest.mark.parametrize(
    ("losses", "verdict"),
    [
        ([0.0, 0.0], "all links are good"),
        ([0.0, None], "the other links are good"),
        ([0.0], "the other links are good"),
        ([None, None], "not measured: 2 of 2 links"),
        ([], "not measured: 2 of 2 links"),
    ],
)
def test_radio_report_calls_only_measured_links_good(losses, verdict):
    links = [Quality(sender, 3 - sender, -50, loss) for sender, loss in enumerate(losses, 1)]
    report = {
        "channel": 6,
        "airtime": 0.1,
        "nodes": [1, 2],
        "links": links,
        "advice": [],
        "names": [],
        "relays": [],
        "rate": "fast",
        "fastest_rate": radio.allowed_rate(links),
    }

    _, rate_line, *_, last_line = radio.lines(report)

    assert last_line.startswith(verdict)
    assert ("unknown" in rate_line) == (not links)


@pytest.mark.costly
def test_radio_report_does_not_ask_to_switch_a_sleeper_on():
    with DemoCluster(3, learners=["battery"]) as demo:
        demo.live.reporter.look_at_all = lambda: None  # Boards send no reports.
        demo.world.own_app = {"app": (ROOT / "examples/sleeper.py").read_bytes()}
        demo.sleep(3)

        assert output_of("radio", on=demo).strip().endswith("are good")


def test_radio_report_names_the_fastest_usable_rate():
    for weakest_rssi, rate in ((-60, "fast"), (-83, "fast"), (-84, "far"), (-89, "farthest")):
        links = [Quality(1, 2, -50, 0.0), Quality(2, 1, weakest_rssi, 0.0)]
        assert radio.allowed_rate(links) == rate


# --- on virtual boards ---


def write_and_read(demo):
    """Check that `set`, `add`, `delete`, `get` and `watch` work on `demo`."""
    for words, output in (
        (("set", "lamp", "on"), "committed as entry"),
        (("set", "lamp", "off", "--if", "on"), "committed as entry"),
        (("set", "2", "20"), "committed as entry"),
        (("set", "2", "22.0"), "committed as entry"),
        (("add", "2", "-26"), "committed as entry"),
        (("set", "2", "warm"), "value “warm” must be a number, like the current value (-4)"),
        (("set", "k" * 33, "1"), "must have 1 to 32 bytes"),
        (("delete", "x"), 'there is no key "x"'),
        (("set", "x", "1"), "committed as entry"),
        (("delete", "x"), "committed as entry"),
    ):
        exit_code = 0 if "committed" in output else 1
        assert output in output_of(*words, on=demo, code=exit_code)

    read = json.loads(run_cli("get", "2", "--node", "2", "--json", on=demo).stdout)
    assert read == -4
    watched = run_cli("watch", "--seconds", "2", on=demo)
    assert "node" in watched.stdout, watched
    assert not watched.stderr, watched


@pytest.mark.slow
@pytest.mark.needs("virtual boards")
def test_backup_of_one_cluster_is_restored_on_another(tmp_path):
    """The same virtual boards also test `status`, `update`, `logs` and `radio`."""
    saved = tmp_path / "saved.json"
    # Fill the first cluster with values, and back them up.
    with VirtualCluster("operations", 3) as demo:
        with Link.to(demo.cluster) as link:
            complete(link.wait_leader(WAIT_S))
            write_and_read(demo)
            complete(backup.restore(link, VALUES, lambda: None))
            output_of("backup", saved, on=demo)

            assert complete(backup.read(link)) == VALUES
        assert json.loads(output_of("status", "--json", on=demo))["voters_reachable"] == 3

        # Try `update` and `logs` over the serial port of node 2.
        port = demo.boards.directory / "node2" / "port"
        done = run_cli("update", "--port", port, on=demo)
        assert done.exit_code == 0, done.stderr
        assert "node 2 is back" in done.stderr, done.stderr

        done = run_cli("logs", "--port", port, on=demo)
        assert done.exit_code == 0, done.stderr
        assert "logged no crash" in done.stdout, done.stderr

    with VirtualCluster("operations", 3) as demo:
        with Link.to(demo.cluster) as link:
            complete(link.wait_leader(WAIT_S))
            # This second cluster is new. Restoring the backup on it needs confirmation.
            assert "pass --yes" in output_of("restore", saved, on=demo, code=1)

            # Restore twice. The second run finds nothing to change.
            for output in ("these changes are committed", "has these permanent values already"):
                done = run_cli("restore", saved, "--yes", on=demo)
                assert done.exit_code == 0, done.stderr
                assert output in done.stderr, done.stderr
            assert complete(backup.read(link)) == VALUES
        assert json.loads(output_of("status", "--json", on=demo))["voters_reachable"] == 3

        # `radio` must find that half of the frames from node 2 to node 3 are lost.
        demo.boards.air.call("set_loss", 0.5, *map(demo.boards.mac, ("node2", "node3")))
        report = json.loads(run_cli("radio", "--seconds", "5", "--json", on=demo).stdout)
    losses = {(link["sender"], link["receiver"]): link["loss"] for link in report["links"]}
    assert losses[2, 3] > 0.2, report
    assert losses[3, 2] < 0.1, report
    assert 0 < report["airtime"] < 0.2
    assert "interference on channel 1" in report["advice"][0]
    assert report["rate"] == report["fastest_rate"] == "fast"


@pytest.mark.parametrize(
    ("is_wiped", "setting", "difference"),
    [
        (True, "bytes_max=6000", "bytes_max = 6000 instead of 4500"),
        (False, "drift_percent=0", "drift_percent = 0 instead of 2"),
    ],
)
@pytest.mark.costly
def test_status_says_why_the_others_refuse_a_node(demo, is_wiped, setting, difference):
    if is_wiped:
        demo.world.wipe(3)
    demo.world.configure(3, [setting])
    demo.world.restart(3)

    summary = status.collect(demo.cluster)

    assert summary["state"] == status.DEGRADED
    assert summary["fault_tolerance"] == 0
    problem = summary["problems"][0]
    assert problem["message"] == f"the cluster rejects node 3, because it has {difference}"


@pytest.mark.slow
def test_status_says_why_a_21st_node_cannot_join():
    with DemoCluster(NODES_MAX) as demo:
        demo.world.join(NODES_MAX + 1)
        demo.sleep(1)
        [problem] = status.collect(demo.cluster)["problems"]

    assert problem["message"] == "node 21 cannot join, because the cluster has 20 nodes already"
    assert "'raftnow cluster remove NODE" in problem["hint"]


@pytest.mark.costly
def test_status_says_why_a_new_board_cannot_take_the_id_of_a_dead_one(demo):
    # With empty flash and another chip id, node 3 looks like a new board.
    demo.world.wipe(3)
    demo.nodes[3].identity.chip_id += 1
    demo.world.restart(3)
    demo.sleep(2)

    summary = status.collect(demo.cluster)

    assert (
        summary["problems"][0]["message"] == "node 3 cannot join, because another board has its id"
    )
    assert "flash the new board again" in summary["problems"][0]["hint"]
    assert summary["fault_tolerance"] == 0


def test_cluster_file_of_twenty_founders_accepts_a_replacement(tmp_path):
    """Node 21 has replaced node 1, which is still listed among the founders."""
    boards = [BoardEntry(f"{node:012x}", "node", node) for node in range(2, NODES_MAX + 2)]
    ClusterConfig.create("big", range(1, NODES_MAX + 1), boards=boards).save(tmp_path / "file")

    assert len(ClusterConfig.load(tmp_path / "file").boards) == NODES_MAX


def test_status_says_that_the_capacity_in_the_cluster_file_is_not_in_effect(demo):
    demo.cluster.settings["bytes_max"] = 6000
    [problem] = status.collect(demo.cluster)["problems"]

    assert "the store was created with 4500" in problem["message"]


@pytest.mark.costly
def test_status_names_a_diverged_node_and_the_command_that_repairs_it():
    with DemoCluster(3, names=["hall", "shed"]) as demo:
        # Change the store of node 2, "shed", without going through the log.
        store = demo.nodes[2].running.state_machine
        store.apply(set_command("damage", True))
        demo.sleep(3)
        [problem] = status.collect(demo.cluster)["problems"]
        assert "the store of shed differs" in problem["message"]
        assert "'raftnow cluster repair 2'" in problem["hint"]
        assert store.get("damage")

        # The command refuses to repair a healthy node.
        wrong = run_cli("cluster", "repair", "hall", "--yes", on=demo)
        assert "shed does, so nothing was changed" in str(wrong.exception)

        done = run_cli("cluster", "repair", "shed", "--yes", on=demo)
        assert done.stdout == "shed is repaired\n"
        assert demo.world.stores()[2] == demo.world.stores()[1]
        assert status.collect(demo.cluster)["problems"] == []


@pytest.mark.costly
def test_reads_prefer_a_healthy_copy_to_a_diverged_one():
    with DemoCluster(5) as demo:
        demo.nodes[2].running.state_machine.apply(set_command("damage", True))
        demo.sleep(3)
        demo.kill(1, 4, 5)
        demo.sleep(2)
        assert "damage" not in json.loads(run_cli("get", "--stale", "--json", on=demo).stdout)


def test_repair_does_not_discard_a_healthy_copy_while_the_leader_has_diverged():
    with DemoCluster(1, learners=["hall", "shed"]) as demo:
        demo.nodes[1].running.state_machine.apply(set_command("damage", True))
        demo.sleep(3)

        done = run_cli("cluster", "repair", "shed", "--yes", on=demo)

        assert "the leader's store has diverged" in str(done.exception)
        shed = demo.nodes[3]
        assert not shed.running.replica.is_diverged


@pytest.fixture
def unanswered_corruption_check(monkeypatch):
    """Lose the answer of node 1 to the question whether its store has diverged."""

    async def query(link, node, question, *arguments):
        is_lost = node == 1 and question is queries.CORRUPTION
        return None if is_lost else await real_query(link, node, question, *arguments)

    real_query = Link.query
    monkeypatch.setattr(Link, "query", query)


def test_repair_does_not_copy_from_a_leader_that_is_unchecked(demo, unanswered_corruption_check):
    done = run_cli("cluster", "repair", "2", "--yes", on=demo)

    assert "the leader did not report whether its store is intact" in str(done.exception)


@pytest.mark.costly
def test_repair_of_an_unchecked_node_still_names_the_diverged_one(
    demo, unanswered_corruption_check
):
    demo.nodes[2].running.state_machine.apply(set_command("damage", True))
    demo.sleep(3)

    done = run_cli("cluster", "repair", "1", "--yes", on=demo)

    assert "repair that one" in str(done.exception)


def test_stale_backup_does_not_trust_a_copy_that_is_unchecked(demo, unanswered_corruption_check):
    demo.nodes[1].running.state_machine.apply(set_command("damage", True))

    with demo.link() as link:
        assert "damage" not in complete(backup.take(link, demo.cluster, stale=True)).values


@pytest.mark.slow
@pytest.mark.parametrize("founders", [[1], [7, 8, 9]])
def test_commands_use_the_current_members_and_not_the_initial_voters(founders):
    with DemoCluster(3, learners=["asleep"]) as demo:
        # The cluster file lists `founders` as the initial voters, but nodes 1 to 3 vote now.
        demo.cluster.initial_nodes = founders
        demo.cluster.save(demo.cluster.path)
        # The commands succeed although a learner is silent.
        demo.kill(4)
        for words in ("transfer-leader 3", "logs", "app", "set x 1", "radio --seconds 1"):
            assert run_cli(*words.split(), on=demo).exit_code == 0, words
        assert all(node.uptime_s for node in status.collect(demo.cluster)["nodes"][:3])

        # In contrast, a silent voter is reported.
        demo.kill(2)
        demo.sleep(1)
        assert "node 2 does not answer" in run_cli("logs", on=demo).stderr


@pytest.mark.costly
def test_rolling_update_claims_no_catching_up_without_the_leaders_index(demo, monkeypatch):
    def lose_read_of_store(node, timeout_s, *arguments, **options):
        is_of_store = not arguments and not options
        return read(absent_node if is_of_store else node, timeout_s, *arguments, **options)

    def install():
        demo.world.reset(2)
        return 2

    absent_node = 9
    said = []
    with demo.link() as link:
        read = link.read
        monkeypatch.setattr(link, "read", lose_read_of_store)

        update.update_one_by_one(link, [SimpleNamespace(node=2, install=install)], said.append)

    assert said[-1] == "node 2 is back, but whether it has caught up was not checked"


def test_rolling_update_goes_on_if_no_other_node_can_lead(demo):
    """This happens in a row of nodes, where only the middle node has all others in range."""

    def reject(target):
        raise ValueError("it has too few voters in range")

    def install(node):
        demo.world.reset(node)
        return node

    with demo.link() as link:
        # Node 1 leads, and refuses every transfer of its leadership.
        demo.nodes[1].raft.transfer = reject
        boards = [SimpleNamespace(node=n, install=partial(install, n)) for n in demo.nodes]
        update.update_one_by_one(link, boards, lambda text: None)

        assert [node.boots for node in demo.nodes.values()] == [2, 2, 2]
