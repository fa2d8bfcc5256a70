"""The client without a socket: commands, polls, random and hostile input."""

import random

import pytest

from raftnow.collector import protocol
from raftnow.firmware.admin import ADMIN_TRANSFER, STORE
from raftnow.firmware.membership.peers import echo, find_echo
from raftnow.firmware.radio.airtime import FAR, airtime_us
from raftnow.host_ui.client import requests, store_text
from raftnow.host_ui.client.client import Client
from raftnow.host_ui.client.reads import TURNS
from raftnow.raft.auth import SecretRing, cluster_hash
from raftnow.raft.kvstore import set_command
from raftnow.raft.message import (
    ACCEPTED,
    ACK,
    APPEND,
    BAD_COMMAND,
    BUSY,
    COMMITTED,
    EVERYONE,
    FIRST_CLIENT_ID,
    FORWARD,
    HELLO,
    INDETERMINATE,
    NO_SESSION,
    OPEN_SESSION,
    POLL,
    RESULT,
    SESSION_COMMAND,
    STALE,
    STATUS,
    Message,
)
from raftnow.raft.names import LAST_CLIENT_ID
from raftnow.raft.sessions import WINDOW, client_name, commands_entry
from raftnow.raft.wire import FRAME_MAX, FREE_IN_STATUS, TAG_SIZE, VERSION, Codec
from tests.portable.network import holding, make_message

NAME = "test"
SECRET = bytes(range(32))


def client(seed=1, secret=SECRET, believes=True):
    """`believes`: it takes every frame for a fresh one (host_ui.client.handshake)."""
    one = Client(NAME, secret, random.Random(seed).randbytes)
    if believes:
        one._handshake.drop_reason = lambda message, now_ms: None
    return one


class FakeNode:
    """A node, whose frames come as datagrams of the collector."""

    def __init__(self, node, secret=SECRET, incarnation=1):
        self.codec = Codec(cluster_hash(NAME), SecretRing(secret), node, incarnation, 1)
        self.batch = protocol.Batch()
        self.ahead_ms = 0  # how far its clock is ahead of the client's

    def says(self, kind, dst, **fields):
        buf = bytearray(FRAME_MAX)
        length = self.codec.encode(make_message(kind, self.codec.src, dst=dst, **fields), buf)
        self.batch.add(1, -50, b"\2\0\0\0\0\1", buf, length)
        return bytes(self.batch.take())

    def greets(self, one, now_ms, asks, **fields):
        """A HELLO: the node has heard the client, and `asks` for its HELLO."""
        self.codec.now_ms = now_ms + self.ahead_ms
        heard = make_message(HELLO, one.id, epoch=one.codec.epoch, seq=one.codec.clock(now_ms))
        return self.says(HELLO, one.id, data=echo(heard, asks), **fields)

    def status(self, to, request, values, offset=0, size=None, **fields):
        store = holding(values)
        snapshot_data = store.snapshot()
        given = {"applied_index": 7, "digest": store.digest(), **fields}
        end = len(snapshot_data) if size is None else offset + size
        return self.says(
            STATUS,
            to,
            request=request,
            total=len(snapshot_data),
            offset=offset,
            data=snapshot_data[offset:end],
            **given,
        )


def welcome(one, ticks_ms=1):
    """The collector's answer to the last datagram of the client."""
    subscription = one.subscription
    fields = subscription.name, subscription._number, ticks_ms, 1, bytes(protocol.NONCE_SIZE)
    return protocol.welcome(subscription._authenticator, *fields)


def sent(one):
    """The frames that the client sends, decoded as by a node."""
    reader = Codec(cluster_hash(NAME), SecretRing(SECRET), 1, 1, 1)
    messages = []
    for data in one.outgoing():
        if protocol.kind_of(data) == protocol.SEND:
            message = Message()
            frame = data[protocol.CONTENT_AT : -TAG_SIZE]
            assert reader.decode(frame, len(frame), message) is None
            messages.append(message)
    return messages


def result(node, one, command, code, index=0, term=0, **fields):
    given = {
        "dst_incarnation": one.codec.incarnation,
        "dst_epoch": one.codec.epoch,
        "request": command.request,
        **fields,
    }
    return node.says(RESULT, one.id, code=code, index=index, entry_term=term, **given)


def opened(one, node, session=6, now_ms=0):
    """Open a session through `node`, by a first command."""
    command = one.set(node.codec.src, 4, 1, now_ms)
    (forward,) = sent(one)
    assert forward.kind == OPEN_SESSION and forward.data[0] == one.id
    one.datagram(result(node, one, forward, COMMITTED, session, 1), now_ms)
    one.datagram(result(node, one, command, COMMITTED, session + 1, 1), now_ms)
    assert command.state == requests.DONE
    sent(one)
    one.finished()


def test_a_client_has_an_id_in_the_client_range():
    ids = {client(seed).id for seed in range(200)}
    assert ids == set(range(FIRST_CLIENT_ID, LAST_CLIENT_ID + 1))
    assert all(client(seed).codec.incarnation >= 1 for seed in range(200))


def test_it_subscribes_each_second_and_more_often_until_the_collector_answers():
    one = client()
    times = []
    for now_ms in range(0, 3500, 10):
        if now_ms == 120:
            one.datagram(welcome(one), now_ms)
        one.tick(now_ms)
        times += [now_ms for d in one.outgoing() if protocol.kind_of(d) == protocol.SUBSCRIBE]
    assert times == [0, 50, 100, 150, 1150, 2150, 3150]


def test_a_command_from_hello_and_session_to_committed():
    one, node = client(believes=False), FakeNode(3)
    command = one.set(3, 2, 34, 0)
    (opening,) = sent(one)
    assert (opening.type, opening.dst, opening.kind) == (FORWARD, 3, OPEN_SESSION)
    assert opening.data == client_name(one.id, one.codec.incarnation, one.codec.epoch)
    assert "open a session" in command.text

    one.datagram(node.greets(one, 20, True), 20)
    hello, again = sent(one)
    assert hello.type == HELLO and find_echo(hello, node.codec) == (node.codec.seq, 0)
    assert (again.type, again.request, again.data) == (FORWARD, opening.request, opening.data)
    assert again.seq > hello.seq > opening.seq

    one.datagram(result(node, one, opening, COMMITTED, 8, 4), 22)
    (forward,) = sent(one)
    assert (forward.kind, forward.request) == (SESSION_COMMAND, command.request)
    assert forward.data == commands_entry(8, 1, 0, set_command(2, 34))
    one.datagram(result(node, one, command, ACCEPTED, 9, 4), 30)
    assert (command.state, command.log_index, command.log_term) == (requests.IN_LOG, 9, 4)
    one.datagram(result(node, one, command, COMMITTED, 9, 4), 41)
    assert command.finished and command.text == "committed as entry 9 in 41 ms"
    assert one.finished() == [command] and one.finished() == []


def test_a_command_is_repeated_until_its_result_arrives():
    """The answer that it is in the log is not the result."""
    one, node = client(), FakeNode(3)
    opened(one, node)
    command = one.set(3, 0, 1, 0)
    sent(one)
    times = []
    for now_ms in range(10, 2000, 10):
        if now_ms == 800:
            one.datagram(result(node, one, command, ACCEPTED, 5, 1), now_ms)
        one.tick(now_ms)
        times += [now_ms for m in sent(one) if m.type == FORWARD]
    assert times == [250, 500, 750, 1000, 1250, 1500, 1750]


def test_a_command_that_no_node_accepted_is_certainly_rejected():
    """A command before there is a session, and an admin request before the HELLO."""
    one = client()
    command, admin_request = one.set(3, 0, 1, 0), one.admin_request(4, ADMIN_TRANSFER, 5, 0)
    one._introduced(3, 1, 10)
    late = one.admin_request(3, ADMIN_TRANSFER, 4, 10)
    one.tick(5010)
    assert (
        command.state == admin_request.state == requests.STATE_REJECTED
        and "nothing was changed" in command.text
    )
    assert late.state == requests.STATE_INDETERMINATE


def test_an_unanswered_command_is_indeterminate():
    one, node = client(), FakeNode(3)
    opened(one, node)
    command = one.set(3, 0, 1, 0)
    one.tick(5000)
    assert (
        command.state == requests.STATE_INDETERMINATE and "may still be committed" in command.text
    )
    late = result(node, one, command, COMMITTED, 9, 4)
    one.datagram(late, 5100)
    assert command.state == requests.STATE_INDETERMINATE


def test_a_command_with_indeterminate_result_keeps_its_number_when_repeated():
    """The first node may have applied it. The session prevents that it is applied twice."""
    one, nodes = client(), {3: FakeNode(3), 4: FakeNode(4)}
    opened(one, nodes[3])
    command = one.set(3, 0, 1, 0)
    (first,) = sent(one)
    one.tick(5000)
    one.finished()
    sent(one)
    one.retry(command, 4, 6000)
    (again,) = sent(one)
    assert (again.dst, again.data) == (4, first.data)
    one.datagram(result(nodes[4], one, command, BAD_COMMAND), 6010)
    assert command.state == requests.STATE_INDETERMINATE, "the first node may have applied it"
    one.retry(command, 4, 7000)
    one.datagram(result(nodes[4], one, command, COMMITTED, 9, 4), 7010)
    assert command.state == requests.DONE and one.finished() == [command, command]
    with pytest.raises(ValueError, match="too late"):
        one.retry(command, 3, 8000)


def test_a_change_for_any_node_is_sent_to_one_node_after_the_other():
    one, nodes = client(), {node: FakeNode(node) for node in (3, 4, 5)}
    command = one.set(None, 0, 1, 0)
    assert sent(one) == [] and command.text == "waiting for a leader"
    one.datagram(nodes[3].says(APPEND, EVERYONE, term=1), 10)
    assert command.node == 3 and sent(one)[0].kind == OPEN_SESSION
    one.datagram(result(nodes[3], one, command, COMMITTED, 6, 1, request=command.request + 1), 20)
    (first,) = sent(one)
    one.datagram(nodes[4].says(ACK, 3, term=1), 200)
    one.tick(270)
    again = [m for m in sent(one) if m.type == FORWARD]
    assert [(m.dst, m.data) for m in again] == [(4, first.data)], "3 has said nothing"
    one.datagram(nodes[5].says(APPEND, EVERYONE, term=2), 300)
    again = [m for m in sent(one) if m.type == FORWARD]
    assert [(m.dst, m.data) for m in again] == [(5, first.data)], "a new leader gets it at once"
    one.datagram(result(nodes[4], one, command, COMMITTED, 9, 2), 310)
    assert command.text == "committed as entry 9 in 310 ms", (
        "the result counts, whatever node sends it"
    )


def test_a_change_in_the_leaders_log_is_not_sent_to_another_node():
    one, nodes = client(), {node: FakeNode(node) for node in (3, 4)}
    one.datagram(nodes[3].says(APPEND, EVERYONE, term=1), 0)
    opened(one, nodes[3])
    command = one.set(None, 0, 1, 0)
    for now_ms in range(0, 1000, 250):
        one.datagram(result(nodes[3], one, command, ACCEPTED, 9, 1), now_ms + 10)
        one.datagram(nodes[4].says(ACK, 3, term=1), now_ms + 20)
        one.tick(now_ms + 250)
        assert [m.dst for m in sent(one) if m.type == FORWARD][-1] == 3


def test_if_only_the_nodes_hear_the_leader_one_of_them_is_asked():
    one, node = client(), FakeNode(3)
    command = one.set(None, 0, 1, 0)
    for now_ms in range(0, 300, 50):
        one.datagram(node.says(ACK, 5, term=1), now_ms)
        one.tick(now_ms)
    assert command.node == 3


def test_a_change_for_any_node_waits_for_a_leader():
    one, node = client(), FakeNode(3)
    one.datagram(node.says(APPEND, EVERYONE, term=1), 0)
    opened(one, node)
    command = one.set(None, 0, 1, 2000)
    for now_ms in range(2000, 7001, 100):
        one.datagram(node.says(POLL, 4, request=1, offset=0), now_ms)
        one.tick(now_ms)
    assert command.text == "rejected: there was no leader within 5 s, nothing was changed"
    assert not [m for m in sent(one) if m.type == FORWARD]


def test_if_a_restarted_node_rejects_a_command_the_result_is_indeterminate():
    """Found by the simulator: the node had appended the command before it lost its power."""
    one, node = client(), FakeNode(3)
    command = one.set(3, 0, 1, 0)
    (opening,) = sent(one)
    one._introduced(3, 1, 5)
    one.datagram(result(node, one, opening, COMMITTED, 6, 1), 10)
    one._introduced(3, 2, 20)
    one.datagram(result(node, one, command, BUSY), 30)
    assert command.state == requests.STATE_INDETERMINATE
    first = one.set(3, 0, 2, 40)
    one.datagram(result(node, one, first, BUSY), 50)
    assert first.state == requests.STATE_REJECTED


def test_a_session_remembers_a_command_that_may_be_repeated():
    one, node = client(), FakeNode(3)
    opened(one, node)
    one.set(3, 0, 1, 0)
    one.tick(5000)
    sent(one)
    one.set(3, 0, 2, 6000)
    (forward,) = sent(one)
    assert forward.data[:9] == commands_entry(6, 3, 1)


def test_a_closed_session_is_opened_again_and_the_command_goes_on():
    one, node = client(), FakeNode(3)
    opened(one, node)
    command = one.set(3, 0, 7, 0)
    sent(one)
    one.datagram(result(node, one, command, NO_SESSION), 10)
    (opening,) = sent(one)
    assert opening.kind == OPEN_SESSION
    one.datagram(result(node, one, opening, COMMITTED, 20, 1), 20)
    (forward,) = sent(one)
    assert forward.data == commands_entry(20, 1, 0, set_command(0, 7))
    one.datagram(result(node, one, command, COMMITTED, 21, 1), 30)
    assert command.state == requests.DONE


def test_no_more_commands_at_once_than_a_session_remembers():
    one, node = client(), FakeNode(3)
    opened(one, node)
    commands = [one.set(3, 0, n, 0) for n in range(WINDOW + 3)]
    assert len(sent(one)) == WINDOW
    one.datagram(result(node, one, commands[0], COMMITTED, 9, 1), 10)
    one.tick(260)
    numbers = {m.data[4] for m in sent(one) if m.type == FORWARD}
    assert max(numbers) == WINDOW + 2, (
        "a session remembers so many commands, and the first one opened it"
    )


@pytest.mark.parametrize(
    "code, state",
    [
        (BAD_COMMAND, requests.STATE_REJECTED),
        (99, requests.STATE_REJECTED),
        (INDETERMINATE, requests.STATE_INDETERMINATE),
    ],
)
def test_results_that_are_final(code, state):
    one, node = client(), FakeNode(3)
    opened(one, node)
    command = one.set(3, 500, 1, 0)
    one.datagram(result(node, one, command, code), 10)
    assert command.state == state and command.text


@pytest.mark.parametrize("fields", [{"dst_epoch": 77}, {"request": 5}, {"dst_incarnation": 1}])
def test_a_result_for_another_client_answers_nothing(fields):
    one, node = client(), FakeNode(3)
    opened(one, node)
    command = one.set(3, 0, 1, 0)
    one.datagram(result(node, one, command, COMMITTED, 9, 4, **fields), 10)
    assert command.state == requests.SENT
    one.datagram(result(FakeNode(4), one, command, COMMITTED, 9, 4), 10)
    assert command.state == requests.SENT


@pytest.mark.parametrize(
    "node, key, value, word",
    [(0, 0, 0, "node"), (224, 0, 0, "node"), (1, 70000, 0, "a key"), (1, 0, 1 << 31, "2147")],
)
def test_a_number_out_of_range_is_explained_and_not_sent(node, key, value, word):
    one = client()
    with pytest.raises(ValueError, match=f"^{word}"):
        one.set(node, key, value, 0)
    assert sent(one) == []


def test_if_another_client_has_our_id_we_draw_a_new_one():
    """A command goes on in its session. The result of an admin request stays indeterminate."""
    one, node = client(), FakeNode(3)
    opened(one, node)
    before = one.id
    command = one.set(3, 0, 1, 0)
    admin_request = one.admin_request(3, ADMIN_TRANSFER, 4, 0)
    other = FakeNode(before, incarnation=one.codec.incarnation ^ 1)
    one.datagram(other.says(POLL, 1, request=1, offset=0), 10)
    assert one.id != before
    assert admin_request.state == requests.STATE_INDETERMINATE and command.state == requests.SENT
    one.datagram(result(node, one, command, COMMITTED, 9, 4), 20)
    assert command.state == requests.DONE


def test_a_collector_that_forgot_this_client_is_not_silent():
    """The host was busy for a minute. The last datagram asks it to prove that it has the secret."""
    one = client()
    one.tick(0)
    one.datagram(welcome(one), 0)
    one.datagram(protocol.prove(one.subscription.name, b"a nonce."), 60_000)
    assert one.subscription.last_seen_ms == 60_000


def test_frames_with_a_wrong_secret_are_counted_and_ignored():
    one, node = client(), FakeNode(3, secret=b"another secret, 32 bytes long...")
    one.datagram(node.says(APPEND, EVERYONE, term=1), 10)
    assert one.wrong_secret_frames == 1 and one.nodes == {}
    (heard,) = one.received()
    assert heard.message is None and heard.reason == "tag"


def poll_in(one, at_ms, has_collector=True):
    """The poll that the client sends at `at_ms`, or None."""
    if has_collector:
        one.subscription.subscribe()
        one.datagram(welcome(one), at_ms)
    one.tick(at_ms)
    polls = [m for m in sent(one) if m.type == POLL]
    assert len(polls) <= 1
    return polls[0] if polls else None


def test_polls_use_only_their_share_of_the_airtime():
    one = client()
    nodes = [FakeNode(node_id) for node_id in range(1, 6)]
    used_us = 0
    for now_ms in range(0, 20000, 5):
        if now_ms % 50 == 0:  # every node always has news
            for node in nodes:
                one.datagram(node.says(ACK, 1, applied_index=now_ms, digest=1), now_ms)
        poll = poll_in(one, now_ms)
        if poll is not None:
            values = [1000] * 26
            status = nodes[poll.dst - 1].status(one.id, poll.request, values)
            one.datagram(status, now_ms + 3)
            used_us += airtime_us(34, FAR) + airtime_us(len(status) - 20, FAR)
    assert 0.7 * 0.02 < used_us / 20e6 <= 0.02


def test_a_store_that_changes_often_arrives_whole():
    one, nodes = client(), [FakeNode(node_id) for node_id in range(1, 6)]
    whole = 0
    for now_ms in range(0, 30000, 5):
        index = 1 + now_ms // 200  # a change each 200 ms, in a store of three chunks
        values = {key: "%040d" % index for key in range(10)}
        if now_ms % 50 == 0:
            digest = holding(values).digest()
            for node in nodes:
                one.datagram(node.says(ACK, 1, applied_index=index, digest=digest), now_ms)
        poll = poll_in(one, now_ms)
        while poll is not None:
            fields = poll.request, values, poll.offset, FREE_IN_STATUS
            answer = nodes[poll.dst - 1].status(one.id, *fields, applied_index=index)
            one.datagram(answer, now_ms)
            poll = next((m for m in sent(one) if m.type == POLL), None)
        whole += sum(frame.store is not None for frame in one.received())
    assert whole > 40


def test_no_polls_without_a_collector():
    one, node = client(), FakeNode(3)
    assert poll_in(one, 0) is None
    one.datagram(node.says(ACK, 1, applied_index=1), 10)
    assert poll_in(one, 20).dst == 3
    assert poll_in(one, 160) is None
    assert poll_in(one, 9000, has_collector=False) is None  # the collector is silent


def test_a_node_with_news_is_polled_before_its_turn():
    one, nodes = client(), {node_id: FakeNode(node_id) for node_id in (1, 2, 3)}
    digest = holding([0] * 5).digest()
    now_ms = 0
    for node in nodes.values():
        one.datagram(node.says(ACK, 1, applied_index=7, digest=digest), now_ms)
    asked = []
    for _ in range(12):
        now_ms += 300
        poll = poll_in(one, now_ms)
        asked.append((poll.dst, poll.part))
        one.datagram(nodes[poll.dst].status(one.id, poll.request, [0] * 5), now_ms)
    assert {part for _, part in asked[:3]} == {STORE}
    assert set(asked) == {(node_id, part) for node_id in nodes for part in (STORE, *TURNS)}
    assert poll_in(one, now_ms + 200) is None
    one.datagram(nodes[2].says(ACK, 1, applied_index=8, digest=6), now_ms)
    poll = poll_in(one, now_ms + 600)
    assert (poll.dst, poll.part) == (2, STORE)


def answer(one, node, values, offset=0, size=None, **fields):
    """Read from `node`, which answers with a chunk of `values`."""
    one.read(node.codec.src, 0, STALE)
    poll = sent(one)[-1]
    one.datagram(node.status(one.id, poll.request, values, offset, size, **fields), 0)


def test_recorded_frames_do_not_look_like_a_cluster():
    """Neither frames, nor answers to a client that had our id yesterday."""
    one, node = client(believes=False), FakeNode(3)
    recorded = [node.says(APPEND, EVERYONE, term=1), node.greets(client(2), 0, False)]
    for now_ms in range(0, 10_000, 50):
        one.datagram(recorded[now_ms // 50 % 2], now_ms)
        one.tick(now_ms)
    assert not one.nodes and one.leader is None
    assert {heard.reason for heard in one.received() if not heard.ours} == {"unverified"}


def test_frames_that_are_two_seconds_late_are_ignored():
    one, node = client(believes=False), FakeNode(3)
    node.ahead_ms = 777_000

    def hears(term, said_ms, now_ms):
        node.codec.now_ms = said_ms + node.ahead_ms
        one.datagram(node.says(APPEND, EVERYONE, term=term), now_ms)

    hears(1, 100, 100)
    (question,) = sent(one)
    assert question.type == HELLO and question.dst == 3 and one.leader is None
    one.datagram(node.greets(one, 110, False), 115)
    hears(1, 5000, 6900)
    assert one.leader == (1, 3), "the network may be slow"
    hears(2, 8000, 10_100)
    assert one.leader == (1, 3), "but not that slow"


def test_a_leader_is_known_as_soon_as_it_answers():
    """Waiting for its next heartbeat would delay the first command by 50 ms."""
    one, node = client(believes=False), FakeNode(3)
    one.datagram(node.says(APPEND, EVERYONE, term=4), 10)
    assert one.leader is None
    one.datagram(node.greets(one, 20, False, term=4), 20)
    assert one.leader == (4, 3)


def test_an_answer_to_another_client_is_ignored():
    one, node = client(), FakeNode(3)
    recorded = node.status(one.id, 77, [6, 6, 6])
    answer(one, node, [1, 2, 3])
    one.datagram(recorded, 10)
    one.datagram(node.status(one.id + 1, 1, [6, 6, 6]), 20)
    assert one.stores() == {3: (7, {0: 1, 1: 2, 2: 3})}


def test_a_reboot_forgets_the_store():
    one, node = client(), FakeNode(3)
    answer(one, node, [1, 2, 3])
    node.codec.epoch = 2
    one.datagram(node.says(ACK, 1, applied_index=1), 10)
    assert one.stores() == {}


def test_a_store_in_chunks():
    one, node = client(), FakeNode(3)
    values = [1000 + i for i in range(70)]
    one.datagram(node.says(ACK, 1, applied_index=1), 0)
    now_ms, offsets = 0, []
    while not one.stores() and now_ms < 3000:
        now_ms += 10
        poll = poll_in(one, now_ms)
        if poll is not None:
            offsets.append(poll.offset)
            chunk = node.status(one.id, poll.request, values, poll.offset, 150)
            one.datagram(chunk, now_ms)
    assert offsets == [0, 150, 300]
    assert one.stores() == {3: (7, dict(enumerate(values)))}
    snapshots = [h.store for h in one.received() if h.store]
    assert [store_text.store_of(snapshot_data).values for snapshot_data in snapshots] == [
        dict(enumerate(values))
    ]


def test_chunks_of_two_applied_indexes_are_never_joined():
    one, node = client(), FakeNode(3)
    old, new = [1000] * 40, [2000] * 40
    request = one.read(3, 0, STALE).request
    one.datagram(node.status(one.id, request, old, 0, 120), 0)
    one.datagram(node.status(one.id, request, new, 120, 120, applied_index=8), 0)
    assert one.stores() == {}
    for offset in (0, 120):
        one.datagram(node.status(one.id, request, new, offset, 120, applied_index=8), 0)
    assert one.stores() == {3: (8, dict(enumerate(new)))}


def test_a_store_with_a_wrong_digest_is_rejected():
    one, node = client(), FakeNode(3)
    answer(one, node, [1, 2, 3], digest=12345)
    assert one.stores() == {}


def test_gaps_between_datagrams_count_as_lost_but_not_after_a_restart():
    one, node = client(), FakeNode(3)
    datagrams = [node.says(ACK, 1) for _ in range(200)]
    for i in (0, 1, 4, 3, 150):
        one.datagram(datagrams[i], 0)
    assert one.subscription.lost == 2 - 1 + 145
    for ticks_ms in (9000, 50):
        one.subscription.subscribe()
        one.datagram(welcome(one, ticks_ms), 0)
    one.datagram(FakeNode(3).says(ACK, 1), 0)
    assert one.subscription.lost == 146


def test_rejected_frames_are_counted_and_explained():
    one = client()
    one.datagram(protocol.rejected(protocol.TOO_FAST), 0)
    assert one.subscription.rejected == 1 and "slow down" in one.subscription.rejection
    one.datagram(protocol.rejected(200), 0)
    assert "200" in one.subscription.rejection


def test_the_old_version_of_a_node_is_forgotten_after_its_update():
    one, node = client(), FakeNode(3)
    frame = bytes([VERSION + 1 << 4, 1, *cluster_hash(NAME).to_bytes(2, "little"), 3]) + bytes(40)
    node.batch.add(1, -50, b"\2\0\0\0\0\1", frame, len(frame))
    one.datagram(bytes(node.batch.take()), 0)
    assert one.other_versions == {3: VERSION + 1}
    one.datagram(node.says(ACK, 1), 0)
    assert one.other_versions == {}
