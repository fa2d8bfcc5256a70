"""The topology view: labels do not overlap, marks move, and shapes do not rely on colour."""

from itertools import combinations

import pytest
from PyQt6.QtCore import QPointF, QRectF

from raftnow.host_ui.model.events import Mark
from raftnow.host_ui.model.journeys import HOP_MS
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.node_state import NodeState
from raftnow.host_ui.model.scene import SceneBuilder
from raftnow.host_ui.model.style import FRAME_SIGNS
from raftnow.host_ui.viewer.moving_marks import MARKS_MAX, MovingMarks
from raftnow.host_ui.viewer.topology import TopologyView
from raftnow.raft.message import ACK, CANDIDATE, FOLLOWER, LEADER, PRE_CANDIDATE, VOTE_REQUEST
from raftnow.tools.demo.demo import Demo
from tests.viewer.user import drawn_texts


def overlap(start, length, other_start, other_length):
    """Return how far two intervals overlap. The result is negative if they are apart."""
    return min(start + length, other_start + other_length) - max(start, other_start)


@pytest.mark.parametrize("percent", [100, 140])
@pytest.mark.parametrize("nodes", [5, 20])
@pytest.mark.slow
@pytest.mark.needs("font")
def test_texts_do_not_overlap_and_are_inside_the_topology_view(
    open_window, qtbot, tmp_path, nodes, percent
):
    with Demo(nodes, file=tmp_path / "cluster.toml") as demo:
        window = open_window(demo)
        window.appearance.scale(percent)
        window.resize(1366, 768)
        qtbot.waitUntil(lambda: len(window.model.nodes) == nodes)

        # Let the nodes move to their positions.
        qtbot.wait(1000)
        texts = drawn_texts(window.topology)
        # Restore the scale for later tests, before an assertion can fail.
        window.appearance.scale(100)

        # The texts include the first node, the last node and the leader's crown.
        assert {"1", str(nodes), "♛"} <= {one.text.removeprefix("node ") for one in texts}
        tolerance_px = 3
        for one, left, top, width, height in texts:
            assert left >= 0, one
            assert left + width <= window.topology.width(), one
            assert top >= -tolerance_px, one
            assert top + height <= window.topology.height() + tolerance_px, one

        for one, other in combinations(texts, 2):
            across = overlap(one.left, one.width, other.left, other.width)
            down = overlap(one.top, one.height, other.top, other.height)
            # A text's bounding box is taller than its glyphs, so boxes may overlap a little
            # vertically.
            assert across <= 1 or down <= 0.3 * min(one.height, other.height), (one, other)


@pytest.mark.parametrize("size", [(900, 620), (600, 450)])
@pytest.mark.parametrize("nodes", [2, 3, 4, 5, 8, 20])
@pytest.mark.needs("font")
def test_cards_do_not_touch_and_no_frame_crosses_one(qtbot, nodes, size):
    model = Model(has_client=True)
    model.nodes = {n: NodeState(n, 0, role=FOLLOWER, name="n") for n in range(1, nodes + 1)}
    # Five lamps and a keypad make node 1's card large. The keypad's buttons have negative pin
    # numbers.
    parts = [{"kind": "lamp", "pin": pin, "level": 0} for pin in range(5)]
    parts += [{"kind": "button", "pin": -1 - key, "name": "k", "value": 0} for key in range(16)]
    topology = TopologyView(model)
    qtbot.addWidget(topology)
    topology.resize(*size)

    # Without motion, the cards are in place at once.
    topology.moving.motion = False
    topology.show_moment(model, 0, {1: parts})
    topology.moving.motion = True
    boxes = list(topology.boxes.values())

    assert not any(one.intersects(other) for one, other in combinations(boxes, 2))
    assert all(map(QRectF(topology.rect()).contains, boxes))

    # Send frames from nodes 1 and 2 to every node, and sample their positions every 30 ms.
    marks = [
        Mark(0, ACK, src=one, dst=other, seq=7, term=1, is_notable=True)
        for one in (1, 2)
        for other in model.nodes
    ]
    topology.moving.start(marks, lambda node: ())
    samples = [topology.moving.flights_at(ms, topology.boxes) for ms in range(0, HOP_MS, 30)]
    points = [point for flights in samples for _, point, *_ in flights]
    assert points
    assert not any(box.contains(point) for box in boxes for point in points)


def test_frames_and_roles_are_distinguishable_without_colour():
    # The first field of a frame's sign is its colour. The other fields must be unique.
    assert len({sign[1:] for sign in FRAME_SIGNS.values()}) == len(FRAME_SIGNS)
    model = Model()
    roles = (LEADER, FOLLOWER, CANDIDATE, PRE_CANDIDATE)
    model.nodes = {n: NodeState(n, 0, role=role) for n, role in enumerate(roles, 1)}
    model.nodes[9] = NodeState(9, 0, silent=True)
    card_signs = {card.sign for card in SceneBuilder().show(model, 0).nodes.values()}
    assert len(card_signs) == len(model.nodes)


@pytest.mark.parametrize(
    "is_dead, title", [(False, "2 of 3 votes: a majority"), (True, "1 of 3 votes: no majority")]
)
def test_group_title_counts_live_voters(is_dead, title):
    """Three of five nodes are not a majority if only one of them is a voter."""
    model = Model()
    builder = SceneBuilder()
    # Voter 1 leads the learners 4 and 5. Voter 2 leads voter 3.
    leader_by_node = {1: 1, 2: 2, 3: 2, 4: 1, 5: 1}
    for node, leader in leader_by_node.items():
        model.nodes[node] = NodeState(node, 0, leader=leader, votes=node < 4, role=FOLLOWER)
    # Build the scene twice, because a partition is shown only after it has lasted for a while.
    for now_ms in (0, 1500):
        # {3: None} means that node 3 is off.
        scene = builder.show(model, now_ms, {3: None} if is_dead else {})

    assert scene.titles == ["1 of 3 votes: no majority", title]


def test_headline_names_an_out_of_range_leader_if_a_majority_follows_it():
    model = Model(nodes={n: NodeState(n, 0, role=FOLLOWER, leader=3) for n in (1, 2)})
    assert SceneBuilder().show(model, 0).headline == "Node 3 leads"
    node_3_off = {3: None}
    assert SceneBuilder().show(model, 0, node_3_off).headline == "No leader", "it is switched off"

    # Now only node 1 follows node 3.
    model.nodes[2].leader = None
    assert SceneBuilder().show(model, 0).headline == "No leader"


def test_unicast_mark_arrives_and_broadcast_mark_fades():
    # Node 1 is at the top, node 2 on the right, and node 3 at the bottom.
    boxes = {1: QRectF(0, -200, 2, 2), 2: QRectF(200, 0, 2, 2), 3: QRectF(0, 200, 2, 2)}
    moving = MovingMarks()
    marks = [
        Mark(0, ACK, src=2, dst=1, seq=7, term=1, is_notable=False),
        Mark(0, VOTE_REQUEST, src=1, dst=None, seq=8, term=1, is_notable=False),
    ]
    moving.start(marks, lambda node: boxes)

    def flights_at(now_ms):
        return list(moving.flights_at(now_ms, boxes))

    # Halfway through the hop, the broadcast has one mark for each receiver.
    unicast, broadcast_to_2, broadcast_to_3 = flights_at(HOP_MS / 2)
    assert (unicast.mark.seq, broadcast_to_2.mark.seq, broadcast_to_3.mark.seq) == (7, 8, 8)
    between_1_and_2 = QPointF(100, -100)
    assert (unicast.position - between_1_and_2).manhattanLength() < 10
    assert unicast.opacity == 1
    assert broadcast_to_3.direction == QPointF(0, 1), "straight down"

    # At the end, the unicast has arrived, whereas the broadcast has faded on its way.
    unicast, broadcast, _ = flights_at(HOP_MS - 1)
    unicast_gap = unicast.position - boxes[1].center()
    broadcast_gap = broadcast.position - boxes[2].center()
    assert unicast_gap.manhattanLength() < 40
    assert broadcast_gap.manhattanLength() > 40
    assert broadcast.opacity < 0.1
    assert flights_at(HOP_MS) == []

    # The number of marks in flight is limited.
    flood = (Mark(0, ACK, src=2, dst=1, seq=seq, term=1, is_notable=True) for seq in range(9999))
    moving.start(flood, lambda node: boxes)
    assert len(flights_at(1)) == MARKS_MAX
