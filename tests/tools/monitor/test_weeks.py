"""What the owner is told over simulated weeks, against what has really happened.

No simulated cluster lasts for weeks in a test. So the truth here is a schedule of faults, which
reaches the messages in the forms in which test_messages.py sees a cluster's faults reach them.
"""

import contextlib
import functools
import itertools
import re
import time
from collections import Counter
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from random import Random
from unittest.mock import Mock

import pytest

from raftnow.client.status.app_status import AppStatus
from raftnow.tools.admin.history.database import Writer
from raftnow.tools.admin.monitor.event_finder import AWAY_MS
from raftnow.tools.admin.monitor.messages import faults, outbox, report, wording
from raftnow.tools.admin.monitor.messages.condition import Condition
from raftnow.tools.admin.monitor.messages.keys import Keys
from raftnow.tools.admin.monitor.messages.main import SUBJECT, Messages, Recipient
from raftnow.tools.admin.status.facts import Node
from tests.rigs.simulated_time import clock

STEP_S = 5
HOUR_S = 3600
DAY_S = 24 * HOUR_S
LONG_S = 200  # A fault that lasts longer is told within this time.
QUOTA = 250
# {subject: (what tells its fault, what tells its end)}
LINES = {
    "pump": ("pump(, a voter,)? is unreachable", "pump is back|over.*pump, a voter"),
    "bed": ("bed(, a voter,)? is unreachable", "bed is back|over.*bed, a voter"),
    "app": ("the app failed on bed: app.py line 7: TypeError", "the app works again on bed"),
    "leader": ("there is no leader", "the cluster has a leader again"),
    "soil": ("soil/bed is gone", "soil/bed is back"),
    "alarm": ('alert/tank = "dry"', "over: dry"),
}


@dataclass
class Line:
    arrived_s: float
    dated_s: float | None
    text: str

    @functools.cached_property
    def faults(self):
        is_end = self.text.startswith("over")
        return {name for name in LINES if not is_end and re.search(LINES[name][0], self.text)}


class Phone:
    """A Service that takes QUOTA messages a day. It has all `lines` that it has taken."""

    characters_max = 500

    def __init__(self):
        self.is_reachable = True
        self.message_times_s = []
        self.each_day = Counter()
        self.lines = []

    def failure_to_send(self, text):
        assert len(text) <= self.characters_max
        assert "tulip" not in text
        if not self.is_reachable or self.each_day[time.time() // DAY_S] >= QUOTA:
            return "it is out of reach"
        self.each_day[time.time() // DAY_S] += 1
        self.message_times_s.append(time.time())
        for line in text.splitlines():
            date, text = re.fullmatch(r"garden(?: \((.*?)\))?: (.*)", line).groups()
            dated = date and datetime.strptime(f"2026 {date}Z", "%Y %a %d %b %H:%M%z")
            self.lines.append(Line(time.time(), dated and dated.timestamp(), text))
        return ""

    def texts(self):
        return [line.text for line in self.lines]


@dataclass
class Garden:
    """A schedule. Each list has periods (from, until).

    Attributes:
        faults: {a key of LINES, or "flapping": when it is wrong}. A flapping pump is back for a
            moment every 50 s, but never when `status` looks.
        pauses: When no monitor runs. Each is killed between two steps.
        busy_keys: How many watched keys change every 30 s.
    """

    faults: dict = field(default_factory=dict)
    outages: list = field(default_factory=list)
    pauses: list = field(default_factory=list)
    busy_keys: int = 0
    is_shed_distant: bool = False
    daily: timedelta | None = None
    values: object = dict  # It returns further values.
    restarts: object = int  # It returns the count of the pump's restarts.

    def live(self, path, phones, until_s):
        """Run monitors until `until_s`. Each takes the next of `phones`, or else the last."""
        phones = itertools.chain(phones, itertools.repeat(phones[-1]))
        runs = [*self.pauses, (until_s, until_s)]
        for (stop_s, start_s), phone in zip(runs, phones, strict=False):
            with contextlib.closing(Writer(path)) as file:
                keys = Keys(["alert/*", "level/*"], ["soil/*"])
                messages = Messages(Recipient(phone, "garden", UTC, self.daily), keys, file, Mock())
                for step in itertools.takewhile(
                    lambda _, s=stop_s: time.time() < s, itertools.count()
                ):
                    self._show(messages, has_status=step % (65 // STEP_S) == 0)
                    phone.is_reachable = not is_in(self.outages, time.time())
                    messages.send_if_due()
                    if file.note(0, SUBJECT, messages.to_save()):
                        file.commit()
                    time.sleep(STEP_S)
            time.sleep(max(0, start_s - time.time()))

    def _show(self, messages, has_status):
        now_s = time.time()
        present = {subject for subject, spans in self.faults.items() if is_in(spans, now_s)}
        error = "app.py line 7: TypeError: the password is tulip" if "app" in present else ""
        messages.see("app/2", app_condition("bed", error))
        away = present | ({"pump"} if "flapping" in present and now_s % 50 >= STEP_S else set())
        for number, node in enumerate(["pump", "bed"], 1):
            gone = Condition("gone", f"{node} is unreachable", AWAY_MS)
            condition = gone if node in away else Condition("", f"{node} is back", 5000)
            messages.see(f"node/{number}", condition)

        values = {f"level/{number}": now_s // 30 for number in range(self.busy_keys)}
        values |= {} if "soil" in present else {"soil/bed": 40}
        values |= {"alert/tank": "dry"} if "alarm" in present else {}
        messages.see_values(values | self.values())
        if has_status:
            messages.see_status(
                self._status(present | ({"pump"} if "flapping" in present else set()))
            )
        messages.step()

    def _status(self, present):
        nodes, problems = [], []
        for number, name in enumerate(["pump", "bed", "shed"], 1):
            restarts = self.restarts() if name == "pump" else 0
            facts = {"uptime_s": 100, "restarts": restarts, "boot": str(restarts), "name": name}
            nodes.append(Node(number, "voter", unreachable=name in present, **facts))
            if name in present:
                message = f"{name}, a voter, is unreachable"
                problems.append({"check": "reachable", "node": number, "message": message})
        if self.is_shed_distant:
            problems.append({"check": "in_range", "node": 3, "message": "shed is out of range"})
        if "leader" in present:
            problems.append({"check": "leader", "message": "there is no leader"})
        return {
            "state": "degraded" if problems else "healthy",
            "leader": None if "leader" in present else 2,
            "problems": problems,
            "nodes": nodes,
            "may_be_offline": [],
            "out_of_host_range": [3] * self.is_shed_distant,
        }


@functools.cache
def app_condition(node, error):
    return wording.of_app(node, AppStatus(0, 0, 0, 0, frozenset(), 0, 5, "app.py", error))


def periods(random, start_s, end_s, mean_pause_s, lengths_s):
    """Return [(from, until)] between these times. Some of them come in quick succession."""
    found = []
    while True:
        is_flapping = len(found) % 10 > 4
        start_s += 150 + random.expovariate(1 / (100 if is_flapping else mean_pause_s))
        until_s = start_s + random.choice(lengths_s)
        if until_s > end_s:
            return found
        found.append((start_s, until_s))
        start_s = until_s


def is_in(spans, at_s):
    return any(begin <= at_s < end for begin, end in spans)


def overlaps(span, others):
    return any(begin < span[1] and span[0] < end for begin, end in others)


def check_subject(name, lines, spans, silences):
    """Check what `lines` say about a subject that was wrong in these `spans`."""
    told = [line for line in lines if name in line.faults]
    for line in told:
        since_s, until_s = line.arrived_s - 2 * LONG_S, line.arrived_s
        if line.dated_s:
            since_s, until_s = line.dated_s - LONG_S, line.dated_s + 60
        assert overlaps((since_s, until_s), spans), f"{line} is false"

    for begin_s, end_s in spans:
        for line in lines:
            is_long = begin_s + LONG_S < line.arrived_s < end_s
            assert not (is_long and "ll is well" in line.text), f"{line} is false"
        for at_s in range(int(begin_s) + DAY_S, int(end_s), 600):
            if not overlaps((at_s - HOUR_S, at_s), silences):
                last_day = [x for x in told if at_s - DAY_S - HOUR_S < x.arrived_s <= at_s]
                assert last_day, f"{name} is not told for a day"


def check_first_lines(name, lines, spans, silences):
    """Check that each lasting fault is told soon, unless the owner still believes in the last."""
    about = [x for x in lines if name in x.faults or re.match(LINES[name][1], x.text)]
    wait_s = LONG_S + 720 * (name == "alarm")  # Its key may not have been quiet.
    for begin_s, end_s in spans:
        known_s = begin_s + wait_s
        if end_s > known_s and not overlaps((begin_s - HOUR_S, known_s), silences):
            before = [line for line in about if line.arrived_s <= known_s]
            since = [line for line in before if line.arrived_s >= begin_s]
            assert any(name in line.faults for line in before[-1:] + since), "it is not told"


def play(path, seed, days):
    random = Random(seed)
    phone = Phone()
    with clock.simulated_time():
        start_s = time.time() + HOUR_S
        end_s = start_s + days * DAY_S
        lengths_s = 20, 50, 100, 200, 1000, 20_000, 3 * DAY_S
        garden = Garden(busy_keys=random.choice([0, 3, 60]), is_shed_distant=seed % 2 == 1)
        for name in *LINES, "flapping":
            garden.faults[name] = periods(random, start_s, end_s, DAY_S / 2, lengths_s)
        garden.outages = periods(random, start_s, end_s, 2 * DAY_S, (60, 2000, DAY_S))
        garden.pauses = periods(random, start_s, end_s, 2 * DAY_S, (10, 100, 30_000))
        mistyped = garden.pauses[:1]  # The first monitor sends to another topic.
        garden.live(path, [*(Phone() for _ in mistyped), phone], end_s + 2 * HOUR_S)

    silences = [*garden.outages, *garden.pauses, *((0, until_s) for _, until_s in mistyped)]
    assert max(phone.each_day.values()) < QUOTA
    assert len(phone.lines) > 2 * days
    for name in LINES:
        flapping = garden.faults["flapping"] if name == "pump" else []
        check_subject(name, phone.lines, garden.faults[name] + flapping, silences)
        if not flapping:
            check_first_lines(name, phone.lines, garden.faults[name], silences)


@pytest.mark.slow
@pytest.mark.repeated(daily_cases=1)
@pytest.mark.parametrize("seed", range(10))
def test_whatever_is_wrong_is_told_each_day_and_nothing_else(tmp_path, seed):
    play(tmp_path / "cluster.db", seed, days=10)


@pytest.mark.slow
@pytest.mark.parametrize(
    "owner, name, broken, complaint",
    [
        (report.Report, "is_due", lambda *_: False, "is not told for a day"),
        (faults.Faults, "wrong", lambda _: [], "is false|is not told for a day"),
    ],
)
def test_that_check_finds_a_bug(tmp_path, monkeypatch, owner, name, broken, complaint):
    monkeypatch.setattr(owner, name, broken)

    with pytest.raises(AssertionError, match=complaint):
        play(tmp_path / "cluster.db", seed=1, days=7)


@pytest.fixture
def live(tmp_path, simulated_time):
    """A function that lets a garden live for some `hours`, and returns its phone."""

    def run(hours, **schedule):
        phone = Phone()
        Garden(**schedule).live(tmp_path / "db", [phone], time.time() + hours * HOUR_S)
        return phone

    return run


def hours(first, last):
    """Return a list with the period between these hours from now."""
    return [(time.time() + first * HOUR_S, time.time() + last * HOUR_S)]


def test_faults_of_under_a_minute_send_nothing(live):
    brief = periods(Random(1), *hours(0.1, 4)[0], 200, (5, 30, 55))

    phone = live(4, faults=dict.fromkeys(["pump", "leader", "soil"], brief))

    assert len(brief) > 20
    assert phone.texts() == ["the monitor has started. All is well. 3 of 3 nodes"]


@pytest.mark.slow
def test_distant_node_is_named_but_starts_no_report(live):
    first, line = live(50, is_shed_distant=True).texts()

    assert first.endswith("too far from this computer to see its app and restarts: shed")
    assert line == "shed is out of range"


@pytest.mark.slow
def test_daily_report_comes_at_its_time_and_counts_a_brownout(live):
    brownout_s = time.time() + 30 * HOUR_S

    phone = live(72, daily=timedelta(hours=8), restarts=lambda: int(time.time() > brownout_s))

    reports = [line for line in phone.lines if line.text.startswith("all is well")]
    assert [(line.arrived_s % DAY_S) // 60 for line in reports] == 3 * [8 * 60]
    assert "all is well. 3 of 3 nodes; since yesterday: 1 restart, no crash" in phone.texts()
    assert phone.texts().count("pump has restarted") == 1


@pytest.mark.slow
def test_quiet_key_is_told_at_once_beside_busy_ones(live):
    alarms = hours(3, 3.01) + hours(5, 5.01)

    phone = live(6, faults={"alarm": alarms}, busy_keys=60)

    told_s = [line.arrived_s for line in phone.lines if "alarm" in line.faults]
    assert told_s == pytest.approx([begin_s for begin_s, _ in alarms], abs=3 * STEP_S)


@pytest.mark.slow
def test_alarm_and_its_return_are_told_at_once_beside_a_flood_of_new_values(live):
    alarms = hours(2, 2.1) + hours(2.2, 2.3)

    phone = live(3, faults={"alarm": alarms}, values=lambda: {f"level/{time.time() // 60}": 1})

    told_s = [line.arrived_s for line in phone.lines if "alarm" in line.faults]
    assert told_s == pytest.approx([begin_s for begin_s, _ in alarms], abs=3 * STEP_S)


@pytest.mark.slow
def test_after_an_outage_faults_come_first_and_values_are_dropped_first(live, monkeypatch):
    monkeypatch.setattr(outbox, "LINES_MAX", 50)
    schedule = {"pump": hours(0.2, 0.4), "alarm": hours(0.2, 9)}

    phone = live(
        1.2,
        faults=schedule,
        outages=hours(0.1, 1),
        values=lambda: {f"level/{time.time() // 60}": 1},
    )

    late = [line.text for line in phone.lines if line.arrived_s > time.time() - 900]
    back_s = min(at_s for at_s in phone.message_times_s if at_s > time.time() - 900)
    first = [line.text for line in phone.lines if line.arrived_s == back_s]
    assert {'alert/tank = "dry"', "pump is unreachable", "pump is back after 12 minutes"} <= {
        *first
    }
    now = next(text for text in late if text.startswith('still wrong: alert/tank = "dry"'))
    assert now.endswith("some lines are left out")


@pytest.mark.slow
def test_flood_of_new_keys_leaves_room_for_faults(live):
    dead = hours(20, 21)

    phone = live(24, faults={"pump": dead}, values=lambda: {f"alert/{time.time() // 10}": 1})

    assert len(phone.message_times_s) < QUOTA - 30
    assert any("pump" in x.faults and x.arrived_s < dead[0][0] + LONG_S for x in phone.lines)


def test_each_text_of_an_alarm_is_told_beside_a_busy_key(live):
    start_s = time.time() + HOUR_S
    texts = {0: "window open", 2: "fire", 4: "window open"}

    def values():
        text = texts.get((time.time() - start_s) // 10)
        return {"alert/house": text} if text else {}

    assert 'alert/house = "fire"' in live(1.1, values=values, busy_keys=1).texts()


def test_next_monitor_tells_only_the_new_restarts(live):
    start_s = time.time()

    phone = live(0.2, pauses=hours(0.09, 0.11), restarts=lambda: int(time.time() - start_s) // 180)

    assert [text for text in phone.texts() if "restarted" in text] == 3 * ["pump has restarted"]


def test_long_report_is_sent_whole(live):
    alarms = {f"alert/{number}": "the tank is dry" for number in range(40)}

    phone = live(0.1, values=lambda: alarms | {"alert/off": False})

    reports = "".join(text for text in phone.texts() if "till wrong" in text)
    assert sorted(re.findall(r"alert/\w+", reports)) == sorted(alarms)


@pytest.mark.parametrize("subject", ["app", "pump"])
@pytest.mark.costly
def test_endless_flapping_sends_a_few_messages_an_hour(live, subject):
    start_s = time.time()
    spans = [(at_s, at_s + 80) for at_s in range(int(start_s), int(start_s) + 4 * HOUR_S, 100)]

    phone = live(5, faults={subject: spans})

    each_hour = Counter((at_s - start_s) // HOUR_S for at_s in phone.message_times_s)
    assert max(each_hour.values()) <= 7
    assert not phone.lines[-1].faults


@pytest.mark.costly
def test_app_that_keeps_crashing_on_many_nodes_sends_a_few_messages_an_hour(simulated_time):
    random, phone = Random(1), Phone()
    messages = Messages(Recipient(phone, "garden"), Keys(), Mock(facts={}, end_ms=0), Mock())
    healed_s = dict.fromkeys(map(str, range(10)), 0)
    start_s = time.time()
    while (now_s := time.time()) < start_s + 3 * HOUR_S:
        for node in healed_s:
            if now_s > healed_s[node] and random.random() < 0.03:
                healed_s[node] = now_s + 61
            condition = app_condition(node, "OSError" if now_s < healed_s[node] else "")
            messages.see(f"app/{node}", condition)
        messages.step()
        messages.send_if_due()
        time.sleep(2)

    assert 2 <= sum(at_s > start_s + HOUR_S for at_s in phone.message_times_s) <= 20
