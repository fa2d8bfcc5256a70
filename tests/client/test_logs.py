"""Following the nodes' logs by radio, and restarts by radio, with simulated nodes."""

import re
from random import Random

import pytest

from raftnow.client.operations import logs
from raftnow.firmware.board import crashes
from raftnow.firmware.frame_types import STATUS
from raftnow.firmware.node.admin import LOGS
from raftnow.tools.board_sim.app_node import AppNode
from raftnow.tools.cli.logs import _find_tracebacks
from raftnow.tools.sim.world import World
from tests.rigs.bench.viewer import POLL_US, Viewer
from tests.rigs.common.output import Output
from tests.support.cli import output_of, run_cli
from tests.support.demo_cluster import DemoCluster
from tests.support.harness.marks import slow_except

# Prints lines of 40 characters: a random number for each boot, and a count. The %s stands for the
# pause after each line, in seconds.
COUNTING_APP = """
import asyncio, random
async def main(cluster):
    boot = random.getrandbits(24)
    for number in range(1000_000):
        print("%%08d %%-31d" %% (boot, number))
        await asyncio.sleep(%s)
"""
FLOODING_APP = """
import asyncio
async def main(cluster):
    async with cluster.lock(cluster.node.name):
        print("enters")
        try:
            await asyncio.sleep(4)
            while True:
                print("x" * 200)
                await asyncio.sleep(0)
        finally:
            print("leaves")
"""
# A line from before midnight also has its date.
TIME = r"(?:\d{4}-\d\d-\d\d )?\d\d:\d\d:\d\d  "


class LogReader(Viewer):
    """A host that runs `raftnow logs --follow`. `lines` has what it would print."""

    def __init__(self, world) -> None:
        super().__init__(world)
        self.client.polls_in_background = False
        self.lines: list[logs.Line] = []
        self.logs = logs.LogFollower(self.client)
        self._follow(None)

    def _follow(self, _) -> None:
        """Collect the new lines, and schedule the next call."""
        self.lines += self.logs.tick(int(self._world.now_ms))
        self._world.at(self._world.now_us + POLL_US, self._follow, None)


def world_with_log_reader(
    seed: int, nodes: int = 3
) -> tuple[World, LogReader, list[tuple[int, str]]]:
    """Start a world with a leader and a `LogReader`. Return (world, reader, printed).

    `printed` is a list that gains a (node id, text) pair whenever a node prints a line.
    """
    output = Output()
    world = World(seed, nodes, kind=AppNode, observers=[output])
    assert world.run_until_true(world.leader, 5000)
    reader = LogReader(world)
    world.run(2000)
    return world, reader, output.lines


def texts_of(reader: LogReader, node: int) -> list[str]:
    return [line.text for line in reader.lines if line.node == node and not line.is_crash_log]


def check_shown(shown: list[str], printed: list[str]) -> None:
    """Check that `shown` has the `printed` lines in order, with a marker for each omission."""
    positions = {text: position for position, text in enumerate(printed)}
    last_position = -1
    follows_marker = False
    for text in shown:
        is_marker = text.startswith("[")
        if is_marker:
            follows_marker = True
        elif text.startswith(logs.CUT):
            # The start of this line was omitted, so only its end can be compared.
            assert follows_marker
            ending = text.removeprefix(logs.CUT)
            assert any(line.endswith(ending) for line in printed[last_position + 1 :])
        else:
            # Lines may be missing only after a marker.
            if follows_marker:
                assert positions[text] > last_position, text
            else:
                assert positions[text] == last_position + 1, text
            last_position = positions[text]
            follows_marker = False

    assert last_position == len(printed) - 1, "the newest line always arrives"


def stop_apps(world: World) -> None:
    """End the apps, and let the log reader catch up."""
    world.own_app = {}
    world.links.lose(0)
    world.run(3000)


@pytest.mark.parametrize("seed", slow_except([0], range(4)))
@pytest.mark.costly
@pytest.mark.repeated(daily_cases=1)
def test_no_line_is_lost_at_five_lines_a_second(seed):
    world, reader, printed = world_with_log_reader(seed, nodes=5)
    world.links.lose(Random(seed).choice((0.05, 0.1)))
    world.links.duplicate(0.1)
    world.own_app = {"app": (COUNTING_APP % 0.2).encode()}
    world.run(12_000)
    stop_apps(world)

    for node in world.nodes:
        assert texts_of(reader, node) == [text for source, text in printed if source == node]
        # Each app has printed about 60 lines in 12 s.
        assert len(texts_of(reader, node)) >= 55


@pytest.mark.costly
def test_skip_to_works_for_a_node_that_the_host_has_not_seen_yet():
    world, early, _ = world_with_log_reader(1)
    # Each app prints one line, and then pauses for 60 s, which outlasts the test.
    world.own_app = {"app": (COUNTING_APP % 60).encode()}
    world.run(2000)
    late = LogReader(world)
    late.logs.skip_to({3: world.nodes[3].console.end})
    world.run(3000)

    # Nodes 2 and 3 have both printed, but the late reader has skipped the output of node 3.
    assert texts_of(late, 2)
    assert texts_of(early, 3)
    assert not texts_of(late, 3)


@pytest.mark.parametrize("seed", slow_except([0], range(8)))
@pytest.mark.costly
@pytest.mark.repeated(daily_cases=2)
def test_gaps_are_marked_and_no_line_is_repeated_or_out_of_order(seed):
    world, reader, printed = world_with_log_reader(seed)
    random = Random(seed)
    pause = "random.choice((0, 0.01, 0.01, 0.02, 0.05, 0.05, 0.6))"
    world.own_app = {"app": (COUNTING_APP % pause).encode()}
    world.links.duplicate(0.1)

    # Six times, change the quality of the links, let the apps print, and briefly kill a node.
    for _ in range(6):
        world.links.lose(random.choice((0, 0.1, 0.4)))
        world.links.delay(random.choice((0, 50)))
        world.run(random.uniform(500, 2500))
        random.choice(list(world.nodes.values())).kill(random.uniform(0.01, 0.4))
    world.run(2000)
    stop_apps(world)

    for node in world.nodes:
        check_shown(texts_of(reader, node), [text for source, text in printed if source == node])
        times = [line.at_ms for line in reader.lines if line.node == node]
        assert times == sorted(times)

    # The faults must have caused both kinds of marker, or the checks above would prove little.
    assert {logs.GAP, logs.RESTARTED} <= {line.text for line in reader.lines}


@pytest.mark.parametrize("seed", slow_except([0], range(3)))
@pytest.mark.costly
def test_app_that_prints_without_a_pause_costs_no_election_no_lock_and_no_flash_write(seed):
    world, reader, printed = world_with_log_reader(seed)
    world.own_app = {"app": FLOODING_APP.encode()}
    # Each app prints "enters" when it gets its lock, and "leaves" if it loses the lock.
    assert world.run_until_true(lambda: [text for _, text in printed].count("enters") == 3, 5000)

    # The nodes save their applied index with a delay. Wait for that flash write, so that it is not
    # counted below.
    world.run(3500)

    def flash_state() -> list:
        return [(node.durable.writes, dict(node.files.contents)) for node in world.alive()]

    # Observe five seconds of flooding, with 5% of the frames lost.
    before = flash_state()
    terms = len(world.checks.leaders)
    replies = []
    world.add_listener(lambda frame: replies.append(world.message_of(frame)))
    world.links.lose(0.05)
    world.run(5000)

    assert len(printed) > 700  # The console's UART sets the pace.
    assert flash_state() == before
    assert len(world.checks.leaders) == terms
    assert "leaves" not in {text for _, text in printed}

    log_replies = len([reply for reply in replies if reply.type == STATUS and reply.part == LOGS])
    # An idle node is polled once per round.
    idle_count = len(world.nodes) * 5000 / logs.ROUND_MS
    assert 0 < log_replies <= 1.5 * idle_count, "a flooding node is polled as rarely as an idle one"
    stop_apps(world)


def test_restart_before_the_first_answer_is_marked():
    world = World(1, 3, kind=AppNode)
    world.run(2000)
    reader = LogReader(world)
    assert world.run_until_true(lambda: 1 in reader.client.nodes, 3000)

    world.nodes[1].kill(0.1)
    world.run(3000)
    assert texts_of(reader, 1) == [logs.RESTARTED]


@pytest.mark.costly
def test_admission_of_a_node_is_not_marked_as_a_restart():
    world = World(1, 3, kind=AppNode)
    world.run(2000)
    world.wipe(3)
    world.nodes[3].start()
    # While node 1 is off, there is no leader. So node 3 has no incarnation yet when the host first
    # sees it.
    world.nodes[1].kill(2)  # for 2 s
    reader = LogReader(world)
    world.run(6000)

    incarnation = reader.client.nodes[3].boot[0]
    assert incarnation > 1
    assert texts_of(reader, 3) == []


@pytest.mark.costly
def test_new_epoch_without_a_restart_repeats_no_line():
    world, reader, printed = world_with_log_reader(1)
    # Restart a follower so that its epoch runs out while the app is printing.
    node = next(node for node in world.alive() if node.id != world.leader())
    node.kill()
    node.epoch_left_ms = 6000
    node.start()
    boot_epoch = node.running.transport.codec.epoch
    node.console.end = 0  # An old node has printed much, which the reader would report as missing.
    world.run(2000)
    reader.lines.clear()

    world.own_app = {"app": (COUNTING_APP % 0.5).encode()}
    world.run(6000)
    stop_apps(world)

    assert node.running.transport.codec.epoch > boot_epoch
    assert texts_of(reader, node.id) == [text for source, text in printed if source == node.id]


@pytest.mark.costly
def test_node_that_is_followed_sends_its_last_lines_before_a_deep_sleep():
    source = """
import asyncio, machine
async def main(cluster):
    if cluster.node.id == 4:
        await asyncio.sleep(0.3)
        print("sleeps")
        machine.deepsleep(1000)
"""
    output = Output()
    options = {"voters": 3, "own_settings": {4: {"vote": False}}}
    world = World(1, 4, kind=AppNode, observers=[output], **options)
    reader = LogReader(world)
    world.run(3000)
    world.own_app = {"app": source.encode()}

    assert world.run_until_true(lambda: world.nodes[4].boots == 7, 20_000)
    # At its seventh boot, the node has slept six times.
    assert output.lines.count((4, "sleeps")) == 6
    assert texts_of(reader, 4).count("sleeps") == 6


def test_line_has_the_time_at_which_it_was_printed_and_needs_no_newline():
    world = World(1, 1, kind=AppNode)
    world.run(2000)
    world.nodes[1].print("früh")
    world.run(10_000)
    world.nodes[1].console.write(b"...")
    # The reader starts 10 s after the first line was printed.
    reader = LogReader(world)
    world.run(2000)

    early, dots = reader.lines
    assert (early.text, dots.text) == ("früh", "...")
    assert abs(early.at_ms - 2000) <= 1000


def test_follow_shows_the_crash_log_entry_of_a_restart_but_no_older_ones():
    world = World(1, 1, kind=AppNode)
    # `crashes.write` is a generator, and `list` runs it to its end.
    list(crashes.write(world.nodes[1].files, "long ago"))
    reader = LogReader(world)
    world.run(3000)
    world.reset(1, "for a test")
    world.run(3000)

    assert {line.text for line in reader.lines} == {
        logs.RESTARTED,
        "crash log: restarts: for a test",
    }


@pytest.fixture
def demo():
    with DemoCluster(3, names=["fan", "shed"]) as running:
        yield running


def test_logs_shows_whole_crash_logs_and_the_output_and_restarts_nothing(demo):
    # These entries are so long that they fill more than one crash log file.
    entries = [f"entry {number} " + "x" * 400 for number in range(10)]
    for entry in entries:
        # `write` is a generator, which `list` runs to its end.
        list(crashes.write(demo.nodes[2].files, entry))
    assert demo.nodes[2].files.size(crashes.OLD_LOG)

    # The app prints an escape sequence, which must be shown in a harmless form.
    demo.world.own_app = {"app": b"async def main(cluster):\n  print('up\\x1b[2J')"}
    done = run_cli("logs", on=demo)
    assert done.exit_code == 0, done.output
    lines = done.stdout.splitlines()
    assert lines[:10] == ["shed: crash log: " + entry for entry in entries]
    app_lines = sorted(re.sub(TIME, "", line, count=1) for line in lines[10:])
    assert app_lines == [name + r": up\u001b[2J" for name in ("fan", "node 3", "shed")]
    assert [node.boots for node in demo.nodes.values()] == [1, 1, 1]


def test_logs_shows_equal_tracebacks_once_unless_it_follows(demo):
    def crash(node, head, line):
        text = f'Traceback (most recent call last):\n  File "app.py", line {line}\nTypeError: x'
        demo.nodes[node].print(text)
        list(crashes.write(demo.nodes[node].files, head, lambda file: file.write(text.encode())))

    crash(1, "first", line=7)
    crash(1, "second", line=7)
    crash(1, "second", line=7)
    crash(2, "third", line=7)
    demo.nodes[2].print(f'{logs.CUT}last):\n  File "app.py", line 7\nTypeError: x\ngoes on')
    demo.nodes[3].print('Traceback (most recent call last):\n  File "app.py", line 8\nTypeError: x')

    shown = re.sub(TIME, "", output_of("logs", on=demo)).splitlines()

    assert sorted(shown[:-5]) == [
        "fan: [traceback 1]",
        "fan: [traceback 1]",
        "fan: [traceback 1]",
        "fan: crash log: first [traceback 1]",
        "fan: crash log: second [traceback 1] (2 times on fan)",
        'node 3:   File "app.py", line 8',
        "node 3: Traceback (most recent call last):",
        "node 3: TypeError: x",
        "shed: [traceback 1]",
        "shed: [traceback 1]",
        "shed: crash log: third [traceback 1]",
        "shed: goes on",
    ]
    assert shown[-4:] == [
        "[traceback 1] 2 times on shed; 3 times on fan:",
        "Traceback (most recent call last):",
        '  File "app.py", line 7',
        "TypeError: x",
    ]
    assert output_of("logs", "--follow", "--seconds", 1, on=demo).count("line 7") == 9


def test_logs_folds_crash_log_entries_that_differ_only_in_node_start_and_time(demo):
    for node, entry in [
        (1, "start 9, 70000 ms, after power-on: KeyError"),
        (1, "start 10, 500 ms, after power-on: KeyError"),
        (2, "start 1, 800 ms, after power-on: KeyError"),
        (2, "start 2, 900 ms, after watchdog: KeyError"),
        (3, "start 1, 100 ms, after power-on: KeyError\nits own details"),
    ]:
        list(crashes.write(demo.nodes[node].files, entry))

    assert sorted(output_of("logs", on=demo).splitlines()) == [
        "fan: crash log: start 10, 500 ms, after power-on: KeyError (once on shed; 2 times on fan)",
        "node 3: crash log: its own details",
        "node 3: crash log: start 1, 100 ms, after power-on: KeyError",
        "shed: crash log: start 2, 900 ms, after watchdog: KeyError",
    ]


def test_logs_keeps_apart_the_tracebacks_that_nodes_print_at_once():
    texts = ["Traceback (most recent call last):", '  File "app.py", line 7', "TypeError: x"]
    lines = [logs.Line(node, 0, text) for text in texts for node in (1, 2)]

    assert _find_tracebacks(lines) == {tuple(texts): [[0, 2, 4], [1, 3, 5]]}


@pytest.mark.costly
def test_logs_names_the_nodes_that_do_not_answer_or_are_unknown(demo):
    demo.nodes[1].print("hello")
    demo.kill(2)

    done = run_cli("logs", "fan", "shed", on=demo)

    assert done.exit_code == 1
    assert "fan: hello" in done.stdout
    assert "shed does not answer" in done.stderr
    assert "one of fan, shed" in run_cli("logs", "porch", on=demo).stderr


@pytest.mark.costly
def test_follow_shows_new_lines_of_the_named_node_only(demo):
    demo.world.own_app = {"app": (COUNTING_APP % 0.2).encode()}

    lines = run_cli("logs", "-f", "--seconds", "4", "shed", on=demo).stdout.splitlines()

    numbers = [int(re.fullmatch(TIME + r"shed: \d+ (\d+) *", line)[1]) for line in lines]
    assert numbers == list(range(len(numbers)))
    assert len(numbers) > 15, "the app prints about 20 lines in 4 s"


@pytest.mark.costly
def test_restart_restarts_one_node_once_and_needs_no_leader(demo):
    demo.kill(1, 3)
    assert run_cli("restart", "shed", on=demo).stdout == "shed has restarted\n"

    demo.sleep(2)
    assert demo.nodes[2].boots == 2
    assert "fan does not answer" in str(run_cli("restart", "fan", on=demo).exception)


@pytest.mark.costly
def test_restarts_that_the_owner_requests_are_not_in_the_crash_log(demo):
    demo.cluster.settings["ephemeral_s"] = 9
    demo.cluster.save(demo.cluster.path)

    output_of("config", "push", "--yes", on=demo)
    output_of("restart", "shed", on=demo)

    assert [node.boots for node in demo.nodes.values()] == [2, 3, 2]
    assert "crash log:" not in output_of("logs", on=demo)


@pytest.mark.costly
def test_ended_app_is_a_problem_until_it_is_restarted(demo):
    # Each node counts the starts of its app in the store. The app exits only at its first start.
    source = "import sys\nasync def main(c):\n  if await c.add(c.node.name) == 1: sys.exit()"
    demo.world.own_app = {"app": source.encode()}
    demo.sleep(2)
    output_of("app", "restart", "fan", "3", on=demo)

    done = run_cli("status", on=demo)

    assert done.exit_code == 3
    assert "! shed: app.py has ended" in done.stdout
    failing_nodes = [row.split()[1] for row in done.stdout.splitlines() if "app error" in row]
    assert failing_nodes == ["shed"]

    # Without arguments, the command restarts all apps, but no node.
    assert run_cli("app", "restart", on=demo).exit_code == 0
    assert run_cli("status", on=demo).exit_code == 0
    assert [node.boots for node in demo.nodes.values()] == [1, 1, 1]
    # Each app has started once by itself, and once for each restart that included it.
    assert demo.world.stores()[1].items() >= {"fan": 3, "shed": 2, "node3": 3}.items()
