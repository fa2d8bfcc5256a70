"""`raftnow selftest` on the USB bench."""

import itertools
import re
import subprocess
import sys
import time
from collections import Counter
from functools import partial
from pathlib import Path

import pytest

from raftnow.firmware.store.encoding import VALUE_MAX_BYTES
from raftnow.host_ui.client.connection.link import Link
from raftnow.host_ui.client.protocol.requests import DONE
from raftnow.host_ui.model.history.timeline import load_history
from raftnow.tools import build
from raftnow.tools.cli.usb import GUARANTEE_FAILED
from raftnow.tools.cluster import backup
from raftnow.tools.selftest import guarantees, harness, lock, selftest, takeover
from raftnow.tools.selftest.results import FAILED, LEFT_OUT, MEASURED, PASSED
from raftnow.tools.sim.faults.mutants import read_catalogue
from tests.rigs.virtual.cluster import VirtualCluster
from tests.support.broken import mutated_firmware
from tests.support.cli import DEGRADED
from tests.support.harness.waiting import WAIT_S
from tests.tools.boards import flash_bench
from tests.tools.boards.usb_boards import (
    KINDS,
    JtagC3,
    NativeS2,
    NativeS3,
    UsbBoard,
    WithoutAutoReset,
)
from tests.tools.selftest.owner import FLASH, VALUES, owner_in

pytestmark = [pytest.mark.slow, pytest.mark.needs("virtual boards", "images")]

BUGS = read_catalogue(Path(__file__).with_name("bugs.txt"))
GUARANTEES = (
    lock.GUARANTEE,
    guarantees.RECOVERY,
    guarantees.DURABILITY,
    guarantees.LINEARIZABILITY,
    guarantees.SAFETY,
    guarantees.STABILITY,
)
INTERRUPTED = 130
THREE = [UsbBoard] * 3


@pytest.fixture
def owner(tmp_path):
    with owner_in(tmp_path) as owner:
        yield owner


def results(owner):
    return {check: owner.row(check)[0] for check in GUARANTEES}


def at_step(owner, monkeypatch, step, after_s, call):
    """Arrange for `call()`, `after_s` seconds after the test has announced `step`."""
    announce = selftest._Test._announce
    calls = [call]

    def announce_and_arrange(test, text):
        announce(test, text)
        if text.startswith(step) and calls:
            owner.bench.bus.after(after_s, calls.pop())

    monkeypatch.setattr(selftest._Test, "_announce", announce_and_arrange)


def raise_at_next_use(owner, error):
    """Make the command's next use of a port raise `error`, as a signal would."""

    def raise_once(_):
        owner.bench.bus.on_use = lambda board: None
        raise error

    owner.bench.bus.on_use = raise_once


@pytest.mark.parametrize("kind", KINDS)
def test_healthy_boards_pass_and_are_left_as_they_were(owner, kind):
    """The seed chooses the faults, and whether the owner's app is flashed or pushed."""
    owner.set_up([kind] * 3)
    if owner.bench.random.random() < 0.5:
        owner.push("older", "pushed")
    before = owner.state()

    output = owner.selftest()

    assert set(results(owner).values()) == {PASSED}, output
    assert f"| {LEFT_OUT} |" not in owner.report
    has_reset_line = kind not in (WithoutAutoReset, NativeS2, NativeS3)
    assert ("stopped by Ctrl-C" not in output) == has_reset_line
    owner.assert_as_before(before)


def test_long_test_restarts_no_board_at_the_end_and_counts_frames(owner, monkeypatch):
    monkeypatch.setattr(selftest, "MINUTES", 1.5)
    owner.set_up(THREE)
    owner.push("older", "pushed")
    before = owner.state()
    boards = [board.virtual for board in owner.bench.usb.values()]
    boots = []
    at_step(owner, monkeypatch, "watching", 0, lambda: boots.extend(b.boots for b in boards))
    sent = count_frames_since_boot(owner, monkeypatch)
    totals = []
    at_step(owner, monkeypatch, "checking", 0, lambda: totals.extend(sent[b.mac] for b in boards))

    air = owner.bench.boards.air
    at_step(owner, monkeypatch, "watching", 1, partial(air.call, "jam", 8))

    output = owner.selftest(minutes=2.2)

    assert re.search(r"node \d was not heard for [7-9] s", output)
    assert [board.boots for board in boards] == boots
    figures = [owner.row(f"node {node}: frames since its boot")[1] for node in (1, 2, 3)]
    counts = [int(figure.split()[-1].replace(",", "")) for figure in figures]
    # The node that lends its radio also sends the host's frames, which are not counted.
    lending, *others = sorted(count / total for count, total in zip(counts, totals, strict=True))
    assert lending > 0.4
    assert all(0.9 < share <= 1 for share in others)
    owner.assert_as_before(before)
    assert "older.py" in owner.run("app", "rollback")


def count_frames_since_boot(owner, monkeypatch):
    """Return {MAC address: the frames that the radio has sent since it was switched on}."""
    air = owner.bench.boards.air
    sent = Counter()
    submit = air._air.submit
    switch_off = air.switch_off

    def count(now_us, mac, *arguments):
        sent[mac] += 1
        return submit(now_us, mac, *arguments)

    def start_over(mac):
        sent[mac] = 0
        switch_off(mac)

    monkeypatch.setattr(air._air, "submit", count)
    monkeypatch.setattr(air, "switch_off", start_over)
    return sent


@pytest.mark.parametrize("bug", BUGS, ids=lambda bug: bug.name)
def test_broken_firmware_fails_with_the_name_of_the_guarantee(owner, bug, tmp_path, monkeypatch):
    modules = build.modules(mutated_firmware(bug, tmp_path / "broken"))
    monkeypatch.setattr(flash_bench, "firmware", lambda version: modules)
    owner.set_up(THREE)

    output = owner.selftest(code=GUARANTEE_FAILED)

    (guarantee,) = bug.killers
    assert results(owner)[guarantee] == FAILED, output
    assert guarantee in output.partition("\nFAILED: ")[2]
    assert "keep it private" in output
    assert load_history(owner.saved / selftest.PRIVATE / "recording.raftlog").count > 100


def test_lossy_radio_passes_and_is_pointed_at(owner):
    owner.set_up(THREE)
    before = owner.state()
    owner.bench.boards.air.call("set_loss", 0.3)

    output = owner.selftest()

    assert set(results(owner).values()) == {PASSED}, output
    assert "radio: strong frames are lost" in output
    assert 20 < int(re.search(r"(\d+) % lost", owner.row("radio links")[1])[1]) < 50
    owner.bench.boards.air.call("set_loss", 0)
    owner.assert_as_before(before)


def test_board_that_loses_power_fails_the_test_with_its_frames(owner, monkeypatch):
    owner.set_up(THREE)
    at_step(owner, monkeypatch, "listening", 1, owner.bench.usb["board2"].press_reset)

    output = owner.selftest(code=GUARANTEE_FAILED)

    assert output.count(FAILED) == 3, "in the table, above the evidence, and in the verdict"
    assert re.match(r"node 2 after \d+ frames", owner.row(guarantees.STABILITY)[1])


def test_board_that_never_returns_fails_the_test_and_the_others_get_their_app(owner, monkeypatch):
    owner.set_up(THREE)
    dead = owner.bench.usb["board2"].virtual
    at_step(owner, monkeypatch, "resets", 0, lambda: setattr(dead, "start", lambda *_: None))
    # The checks wait for less time, because waiting is all that they would do.
    for module in takeover, harness:
        monkeypatch.setattr(module, "PATIENCE_S", 15)

    output = owner.selftest(code=GUARANTEE_FAILED)

    assert "node 2 not back" in owner.row(guarantees.RECOVERY)[1]
    assert "raftnow selftest --end" in output
    assert owner.run("app").count("flashed.py") == 2


def test_node_without_a_vote_keeps_its_app_and_may_vanish(owner, monkeypatch):
    owner.set_up([UsbBoard])
    sleeper = owner.bench.add(JtagC3)
    owner.run("flash", "--no-vote", "--app", owner.folder / "flashed", names=["board2"])
    at_step(owner, monkeypatch, "measuring", 0, sleeper.unplug)

    assert "may sleep: node 2" in owner.selftest()


def test_ending_no_test_hides_no_error_of_the_app(owner, app_file):
    owner.set_up([UsbBoard])
    owner.run("app", "push", app_file("async def main(cluster): raise SystemExit"), code=1)

    owner.run("selftest", "--end")

    assert "has ended" in owner.run("status", code=DEGRADED)


def test_single_board_with_a_full_store_does_what_it_can_and_reveals_nothing(owner):
    owner.set_up([JtagC3], "--name", "cellar")
    with Link.to(owner.cluster) as link:
        for size in VALUE_MAX_BYTES, 10:
            keys = (f"filler {size} {number}" for number in itertools.count())
            while link.set(None, next(keys), "x" * size, WAIT_S).state == DONE:
                pass
    before = owner.state()

    output = owner.selftest()

    assert "all writes are left out" in output
    assert owner.row(guarantees.DURABILITY)[0] == LEFT_OUT
    assert owner.row("node 1: flash erase")[0] == MEASURED
    assert owner.row(guarantees.STABILITY)[0] == PASSED
    owner.assert_as_before(before)
    cluster = owner.cluster
    private = cluster.secret.hex(), cluster.password, cluster.name + " ", "cellar", "flashed"
    for text in *private, *VALUES, str(owner.folder), cluster.boards[0].chip:
        assert text not in owner.report.replace("raftnow ", "")
    assert backup.load(owner.saved / selftest.PRIVATE / "backup.json") == before["values"]


def test_boards_without_a_cable_take_part_by_radio(owner):
    owner.set_up(THREE)
    before = owner.state()

    output = owner.selftest(names=["board1"])

    assert "neither measured nor reset by cable: nodes 2, 3" in output
    assert owner.row(lock.GUARANTEE)[:2] == (LEFT_OUT, "it takes two boards on USB")
    assert "these faults were left out: reset of all" in output
    assert owner.row("new leader")[0] == MEASURED
    assert owner.row(guarantees.LINEARIZABILITY)[0] == PASSED
    owner.assert_as_before(before)


@pytest.mark.parametrize("step", ["measuring", "timing", "hanging", "resets"])
def test_ctrl_c_leaves_the_cluster_as_it_was(owner, step, monkeypatch):
    random = owner.bench.random
    owner.set_up(random.choices(KINDS, k=3))
    before = owner.state()
    interrupt = partial(raise_at_next_use, owner, KeyboardInterrupt)
    at_step(owner, monkeypatch, step, random.uniform(0, 6), interrupt)

    output = owner.selftest(code=INTERRUPTED)

    assert "ending the test" in output
    assert "The test was not completed" in owner.report
    owner.assert_as_before(before)


def test_status_says_how_to_end_the_test_after_a_pulled_cable(owner, monkeypatch):
    owner.set_up(THREE)
    owner.push("older", "pushed")
    before = owner.state()
    pulled = owner.bench.usb["board3"]
    at_step(owner, monkeypatch, "resets", owner.bench.random.uniform(0, 10), pulled.unplug)

    assert "raftnow selftest --end" in owner.selftest(code=1)
    pulled.plug_in()
    time.sleep(5)

    status = owner.run("status", code=DEGRADED)
    assert "node 3: runs the self-test" in status
    assert "raftnow selftest --end" in status
    owner.run("selftest", "--end")
    owner.assert_as_before(before)


def test_nothing_is_changed_without_consent_or_during_a_trial_or_a_rotation(owner):
    owner.set_up([UsbBoard])
    assert "pass --yes" in owner.run("selftest", code=1)

    owner.run("app", "push", owner.app("pushed"))
    before = owner.state()
    boots = owner.bench.boards.boots("board1")
    assert "still on trial" in owner.selftest(code=1)
    assert owner.state() == before

    owner.cluster.with_new_secret().save(owner.file)
    assert "rotation" in owner.selftest(code=1)
    assert owner.bench.boards.boots("board1") == boots
    assert not list(owner.folder.glob("saved/selftest-*"))


def test_command_passes_as_a_process_of_its_own_in_real_time(tmp_path):
    """The boards' ports are pseudo-terminals."""
    with VirtualCluster("real-time", nodes=3, real_time=True, **FLASH) as demo:
        ports = [f"--port={demo.boards.port(demo.board(node))}" for node in demo.cluster.nodes]
        words = "selftest", "--yes", "--minutes=1", "--cluster", demo.cluster.path, *ports
        command = [sys.executable, "-m", "raftnow", *words]
        done = subprocess.run(command, capture_output=True, text=True, cwd=tmp_path)

    assert done.returncode == 0, done.stdout + done.stderr
    assert re.search(f"{guarantees.LINEARIZABILITY} +{PASSED}", done.stdout)
