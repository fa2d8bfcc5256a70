"""Any node forwards a command to the leader, and it is applied once."""

from raftnow.raft.database import add_command, set_command
from raftnow.raft.message import (
    ACCEPTED,
    BAD_COMMAND,
    BUSY,
    COMMITTED,
    FENCED,
    FORWARD,
    NO_LEADER,
    NO_SESSION,
    OPEN_SESSION,
    OVERFLOW,
    SESSION_COMMAND,
)
from raftnow.raft.proposals import CAPACITY
from raftnow.raft.sessions import SESSIONS_MAX, client_name, commands_entry, metadata_fence
from raftnow.raft.settings import Settings
from raftnow.raft.wire import COMMAND_MAX
from tests.portable.network import LONG_MS, Table, told

CLIENT_ID = 0xE1
CLIENT = client_name(CLIENT_ID, 7, 1)


def ask(table, me, command, fence=b""):
    """Propose at `me`; returns the list of answers (code, index, term), filled in later."""
    answers = []
    table.members[me].proposals.propose(command, lambda *answer: answers.append(answer), fence)
    table.flush(me)
    return answers


def led(n=3, settings=None):
    """Node 1 leads, and every node has its session open."""
    table = Table(n, settings)
    table.elect(1)
    for me in table.voters:
        answers = ask(table, me, add_command(4, 1))
        table.beat(1, 6)
        assert [a[0] for a in answers] == [COMMITTED], (me, answers)
    return table


def last_of(table, me):
    """(index, term) of the last entry of node `me`'s log."""
    return table[me].log.last_index, table[me].log.last_term


def test_any_node_is_asked():
    table = led()
    for me in (1, 3):
        answers = ask(table, me, set_command(2, 30 + me))
        table.settle()
        table.spread(1)
        assert answers == [(COMMITTED,) + last_of(table, 1)]
        assert table[3].machine.values[2] == 30 + me


def test_fence_affects_only_its_own_command():
    table = led()
    holds, fails = metadata_fence(0, 0), metadata_fence(0, 1)
    fences = b"", fails, fails, holds, b"", fails
    for me in (1, 3):
        answers = [ask(table, me, add_command(me, 1), fence) for fence in fences]
        table.beat(1, 20)
        expected = [FENCED if fence == fails else COMMITTED for fence in fences]
        assert [one[0][0] for one in answers] == expected
        assert table[2].machine.values[me] == 3


def test_fence_counts_towards_the_size_of_a_command():
    answers = ask(led(), 1, bytes(COMMAND_MAX), metadata_fence(0, 0))
    assert answers == [(BAD_COMMAND, 0, 0)]


def test_the_first_command_of_a_node_opens_its_session():
    table = Table()
    table.elect(1)
    answers = ask(table, 3, set_command(2, 34))
    table.beat(1, 6)
    assert answers == [(COMMITTED, 3, 1)]
    kinds = [entry[1] for entry in table.entries(1)]
    assert kinds[1:] == [OPEN_SESSION, SESSION_COMMAND]
    answers = ask(table, 3, set_command(2, 35))
    table.beat(1)
    assert answers == [(COMMITTED, 4, 1)]


def test_a_command_gets_its_number_in_a_session_that_is_applied():
    """Before that, another log may open another node's session at the same index."""
    table = Table()
    table.elect(1)
    table.frames.clear()
    answers = ask(table, 1, set_command(2, 34))
    table.tick(table[1].settings.heartbeat_ms, [1])
    kinds = [entry[1] for entry in table.entries(1)]
    assert kinds[1:] == [OPEN_SESSION] and table[1].commit_index == 1
    table.spread(1)
    table.spread(1)
    assert answers == [(COMMITTED, 3, 1)] and table[3].machine.values[2] == 34


def test_a_first_command_whose_leader_is_replaced_is_applied_once():
    """The log that counts ends before the old leader's session, or opens another one there."""
    for is_busy in (False, True):
        table = Table()
        table.elect(1)
        table.isolate(1)
        table[1].propose(set_command(1, 7))
        answers = ask(table, 1, add_command(0, 1))
        assert table[1].log.entry(3)[1] == OPEN_SESSION
        table.elect(2)
        if is_busy:
            ask(table, 2, add_command(0, 1))
            table.settle()
            table.spread(2)
            assert table[2].sessions.ids() == [3]
        table.cut = set()
        table.beat(2, 12)
        assert [a[0] for a in answers] == [COMMITTED]
        assert [table[me].machine.values[0] for me in table.voters] == [1 + is_busy] * 3


def test_a_command_is_put_into_no_session_of_another_node():
    """Its node leads again before it knows that another log has replaced its own."""
    table = Table(5)
    table.elect(1)
    table.isolate(1)
    table[1].propose(set_command(1, 7))
    answers = ask(table, 1, add_command(0, 1))
    table.wins(2)
    table.isolate(1, 2)
    assert table[2].propose(client_name(2, 1, 1), OPEN_SESSION) == 3
    table.beat(2)
    assert table[1].log.entry(3) == table[2].log.entry(3) and table[1].applied_index == 1
    table.isolate(2)
    table.elect(1)
    table.beat(1, 6)
    assert [a[0] for a in answers] == [COMMITTED] and table[3].machine.values[0] == 1


def test_no_leader_is_a_no():
    table = Table()
    answers = ask(table, 2, set_command(0, 1))
    assert answers == []
    table[2].election_at_ms = 1 << 29
    table.tick(table[2].settings.proposal_ms, [2])
    assert answers == [(NO_LEADER, 0, 0)] and table[2].log.last_index == 0


def test_a_proposal_goes_to_one_leader_after_the_other_and_is_applied_once():
    """Raft thesis 6.3; CockroachDB #10602. The first leader has replicated it, and dies before it
    has told anybody that it is committed. The next one knows what is in its log."""
    table = led()
    answers = ask(table, 2, add_command(0, 1))
    table.hand(1, table.frames.pop(0)[2])
    table.tick(0, [1])
    appends = [f for f in table.frames if f[1] == 3]
    table.frames.clear()
    for _, dst, frame in appends:
        table.hand(dst, frame)  # node 3 has it, and nobody hears node 3
    table.frames.clear()
    table.isolate(1)
    table.elect(3)
    table.beat(3)
    assert [a[0] for a in answers] == [COMMITTED]
    added = [e for e in table.entries(3) if e[2].endswith(add_command(0, 1))]
    assert len(added) == 1
    assert table[2].machine.values[0] == table[3].machine.values[0] == 1


def test_a_snapshot_that_takes_the_entry_s_place_brings_its_result():
    table = led(3, Settings(snapshot_entries=8, keep_entries=0))
    answers = ask(table, 3, add_command(0, 1))
    table.hand(1, table.frames.pop(0)[2])
    table.frames.clear()
    table.isolate(3)
    for value in range(40):
        table.write(1, set_command(1, value))
    assert answers == [] and table[1].log.base_index > table[3].log.last_index
    table.cut = set()
    table.beat(1, 30)
    assert table[3].snapshot.index > 20 and [a[0] for a in answers] == [COMMITTED]
    assert table[3].machine.values[0] == 1


def test_too_many_at_once_is_busy():
    table = led()
    table.cut = {(2, 1)}
    answers = [ask(table, 2, set_command(0, i)) for i in range(CAPACITY + 1)]
    assert answers[-1] == [(BUSY, 0, 0)] and answers[0] == []


# A client's own session.


def forward(request, data, kind=SESSION_COMMAND, src=CLIENT_ID, incarnation=7):
    return told(FORWARD, src, incarnation=incarnation, request=request, data=data, kind=kind)


def results(table, me):
    """What `me` and the others have told the client since the last call: (request, code, index)."""
    table.flush(me)
    told, table.told = table.told, []
    return told


def opened(table, me=1):
    """The id of the client's session, opened through node `me`."""
    proposals = table.members[me].proposals
    proposals.on_forward(forward(1, CLIENT, OPEN_SESSION))
    table.beat(1, 6)
    proposals.on_forward(forward(1, CLIENT, OPEN_SESSION))
    request, code, index = results(table, me)[-1]
    assert (request, code) == (1, COMMITTED) and index > 0
    return index


def test_a_client_hears_taken_then_committed_and_a_repeat_changes_nothing():
    table = led()
    session = opened(table)
    proposals = table.members[1].proposals
    last = table[1].log.last_index
    command = commands_entry(session, 1, 0, add_command(0, 1))
    proposals.on_forward(forward(77, command))
    proposals.on_forward(forward(77, command))
    assert results(table, 1) == [(77, ACCEPTED, last + 1)] * 2
    table.spread(1)
    assert table[1].commit_index == last + 1
    proposals.on_forward(forward(77, command))
    assert results(table, 1) == [(77, COMMITTED, last + 1)] * 2
    assert table[1].log.last_index == last + 1


def test_a_command_of_a_session_that_made_space_is_rejected_never_applied():
    table = led()
    session = opened(table)
    for number in range(SESSIONS_MAX):
        table[1].propose(client_name(0xE2, number, 1), OPEN_SESSION)
    table.beat(1)
    last = table[1].log.last_index
    for me in (1, 2):
        table.members[me].proposals.on_forward(
            forward(77, commands_entry(session, 1, 0, add_command(0, 1)))
        )
        assert results(table, me)[-1][:2] == (77, NO_SESSION)
    table.beat(1)
    assert table[1].log.last_index == last and table[1].machine.values[0] == 0


def test_two_copies_in_the_log_are_applied_once():
    table = led()
    session = opened(table)
    for _ in range(2):
        table[1].propose(commands_entry(session, 1, 0, add_command(0, 1)), SESSION_COMMAND)
    table.beat(1)
    assert table[1].machine.values[0] == table[2].machine.values[0] == 1


# Several at once.


def frames_of(table, kind):
    return [frame for _, _, frame in table.frames if frame[1] == kind]


def test_what_waits_for_a_frame_under_way_goes_out_in_one():
    table = led()
    first = ask(table, 2, set_command(0, 1))
    held = list(table.frames)
    assert len(frames_of(table, FORWARD)) == 1
    table.frames[:] = []
    others = [ask(table, 2, set_command(1, value)) for value in range(5)]
    assert table.frames == [], "the first one may arrive still"
    table.frames[:] = held
    table.beat(1, 6)
    assert [a[0][0] for a in [first] + others] == [COMMITTED] * 6
    assert (table[1].machine.get(0), table[1].machine.get(1)) == (1, 4)


def test_commands_that_share_an_entry_are_taken_one_by_one():
    """A wrong command is rejected alone, under its own number. Copies of the entry do no harm."""
    table = led()
    ask(table, 2, set_command(0, 1))
    table.frames[:] = []
    answers = [
        ask(table, 2, command) for command in (set_command(1, 1), add_command(0, 0x7FFFFFFF))
    ]
    table.now_ms += LONG_MS // 5
    table.flush(2)
    table.tick(0, [2])
    copies = [frame for frame in table.frames if frame[2][1] == FORWARD]
    assert len(copies) == 1
    table.frames += copies
    table.beat(1, 8)
    assert [a[0][0] for a in answers] == [COMMITTED, OVERFLOW]
    assert table[1].machine.get(0) == table[1].machine.get(1) == 1


def test_what_is_new_is_taken_beside_what_is_applied_already():
    """The leader knows more than the node that asks, which sends all again that it waits for."""
    table = led()
    own = table.members[2].proposals
    session, sequence = own._session, own._sequence + 1
    several = [add_command(0, 1), add_command(1, 1), add_command(1, 1)]
    ends = []
    for count in (1, 3, 3):
        asked = forward(
            0, commands_entry(session, sequence, 0, *several[:count]), src=2, incarnation=1
        )
        asked.term = table[1].term
        table.members[1].proposals.on_forward(asked)
        table.beat(1)
        ends.append(table[1].log.last_index)
    for me in (1, 2):
        assert (table[me].machine.get(0), table[me].machine.get(1)) == (1, 2)
    assert ends[0] < ends[1] == ends[2], "what is all applied stays out of the log"


# Sessions that made space.


def close(table, session):
    """The leader's log closes `session`: others open theirs."""
    for number in range(SESSIONS_MAX):
        table[1].propose(client_name(0xE9, number, 1), OPEN_SESSION)
        table[1].heartbeat_at_ms = table.now_ms
        table.tick(0, [1])
        table.settle()
    table.spread(1)
    assert session not in table[1].sessions.ids()


def test_a_command_of_one_s_own_is_not_applied_twice_when_its_session_makes_space():
    """The same for a node's own app: on that 'certain' no the node gives the command a number in
    a new session."""
    table = Table(3, Settings(snapshot_entries=8, keep_entries=0))
    table.elect(1)
    answers = ask(table, 2, add_command(0, 1))
    for _ in range(40):
        if table.members[2].proposals._sequence:
            break
        table.wait(10)
        table[1].tick(table.now_ms)
        table.flush(1)
        while table.frames and not table.members[2].proposals._sequence:
            table.hand(table.frames[0][1], table.frames.pop(0)[2])
    table.hand(1, [f for f in table.frames if f[2][1] == FORWARD][-1][2])
    table.frames[:] = []
    table.isolate(2)
    session = table.members[2].proposals._session
    table.spread(1)
    assert table[1].machine.values[0] == 1 and answers == []
    close(table, session)
    for value in range(10):
        table.write(1, set_command(1, value))
    assert table[1].log.base_index > table[1].sessions.ids()[-1], "a snapshot without it"
    table.cut = set()
    for _ in range(30):
        table.wait(20)
        table[1].tick(table.now_ms)
        table.flush(1)
        while table.frames:
            _, dst, frame = table.frames.pop(0)
            if frame[1] != FORWARD:  # lost at first
                table.hand(dst, frame)
    assert table[2].applied_index == table[1].applied_index
    table.beat(1, 20)
    assert table[1].machine.values[0] == 1, "applied twice, answered %s" % answers


# Load.


def test_an_opening_or_a_command_that_fits_into_no_append_entries_is_rejected():
    """A FORWARD carries more than an AppendEntries has space for: a leader that took it would never
    come to the end of its log in `replication.broadcast`."""
    table = led()
    session = opened(table)
    before = table[1].log.last_index
    table.members[1].proposals.on_forward(forward(77, bytes(210), OPEN_SESSION))
    long = commands_entry(session, 1, 0, bytes(COMMAND_MAX + 1))
    table.members[1].proposals.on_forward(forward(78, long))
    assert table[1].log.last_index == before
    assert results(table, 1) == []
    answers = []
    table.members[1].proposals.propose(
        bytes(COMMAND_MAX + 1), lambda code, index, term: answers.append(code)
    )
    assert answers == [BAD_COMMAND]


def test_copies_of_what_is_not_taken_grow_rare():
    """If each node repeated each command every 100 ms, that would fill the channel, and nobody
    could answer."""
    table = led()
    table.cut = {(1, 2)}
    ask(table, 2, add_command(0, 1))
    sent = []
    for passed in range(0, 2000, 50):
        table.flush(2)
        sent += [passed for f in table.frames if f[2][1] == FORWARD]
        table.frames[:] = []
        table.now_ms += 50
        table[2].now_ms = table.now_ms
    assert sent == [0, 50, 150, 350, 750, 1550]
