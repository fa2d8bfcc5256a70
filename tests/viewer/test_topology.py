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
from tests.viewer.user import written


@pytest.mark.parametrize("percent", [100, 140])
@pytest.mark.parametrize("nodes", [5, 20])
@pytest.mark.slow
def test_texts_do_not_overlap_and_are_inside_the_topology_view(
    open_window, qtbot, tmp_path, nodes, percent
):
    with Demo(nodes, file=tmp_path / "cluster.toml") as demo:
        window = open_window(demo)
        window.appearance.scale(percent)
        window.resize(1366, 768)
        qtbot.waitUntil(lambda: len(window.model.nodes) == nodes)
        qtbot.wait(1000)  # the nodes move to their positions
        texts = written(window.topology)
        window.appearance.scale(100)
        assert {"1", str(nodes), "♛"} <= {text[0].removeprefix("node ") for text in texts}
        for one, left, top, wide, high in texts:
            assert left >= 0 and left + wide <= window.topology.width(), one
            assert top >= -3 and top + high <= window.topology.height() + 3, one
        for (one, x, y, w, h), (other, u, v, t, s) in combinations(texts, 2):
            common = min(x + w, u + t) - max(x, u), min(y + h, v + s) - max(y, v)
            # A text's bounding box is taller than its glyphs.
            assert common[0] <= 1 or common[1] <= 0.3 * min(h, s), (one, other)


@pytest.mark.parametrize("size", [(900, 620), (600, 450)])
@pytest.mark.parametrize("nodes", [2, 3, 4, 5, 8, 20])
def test_cards_do_not_touch_and_no_frame_crosses_one(qtbot, nodes, size):
    model = Model(has_client=True)
    model.nodes = {n: NodeState(n, 0, role=FOLLOWER, name="n") for n in range(1, nodes + 1)}
    parts = [{"kind": "lamp", "pin": pin, "level": 0} for pin in range(5)]
    parts += [{"kind": "button", "pin": -1 - key, "name": "k", "value": 0} for key in range(16)]
    topology = TopologyView(model)
    qtbot.addWidget(topology)
    topology.resize(*size)
    topology.moving.motion = False  # the cards are in place at once
    topology.show_moment(model, 0, {1: parts})
    topology.moving.motion, boxes = True, list(topology.boxes.values())
    assert not any(one.intersects(other) for one, other in combinations(boxes, 2))
    assert all(map(QRectF(topology.rect()).contains, boxes))
    marks = [Mark(0, ACK, one, other, 7, 1, True) for one in (1, 2) for other in model.nodes]
    topology.moving.start(marks, lambda node: ())
    flight = [topology.moving.at(ms, topology.boxes) for ms in range(0, HOP_MS, 30)]
    points = [point for moment in flight for _, point, *_ in moment]
    assert points
    assert not any(box.contains(point) for box in boxes for point in points)


def test_frames_and_roles_are_distinguishable_without_colour():
    assert len({sign[1:] for sign in FRAME_SIGNS.values()}) == len(FRAME_SIGNS)
    model = Model()
    roles = (LEADER, FOLLOWER, CANDIDATE, PRE_CANDIDATE)
    model.nodes = {n: NodeState(n, 0, role=role) for n, role in enumerate(roles, 1)}
    model.nodes[9] = NodeState(9, 0, silent=True)
    assert len({seen.sign for seen in SceneBuilder().show(model, 0).nodes.values()}) == 5


@pytest.mark.parametrize("is_dead, title", [(False, "2 of 3 votes: a"), (True, "1 of 3 votes: no")])
def test_group_title_counts_live_voters(is_dead, title):
    """Three of five nodes are not a majority if only one of them is a voter."""
    model = Model()
    builder = SceneBuilder()
    for node, leader in enumerate((1, 2, 2, 1, 1), 1):
        model.nodes[node] = NodeState(node, 0, leader=leader, votes=node < 4, role=FOLLOWER)
    for now_ms in (0, 1500):
        scene = builder.show(model, now_ms, {3: None} if is_dead else {})
    assert scene.titles == ["1 of 3 votes: no majority", title + " majority"]


def test_headline_believes_a_majority_whose_leader_is_out_of_range():
    model = Model(nodes={n: NodeState(n, 0, role=FOLLOWER, leader=3) for n in (1, 2)})
    assert SceneBuilder().show(model, 0).headline == "Node 3 leads"
    assert SceneBuilder().show(model, 0, {3: None}).headline == "No leader", "it is switched off"
    model.nodes[2].leader = None
    assert SceneBuilder().show(model, 0).headline == "No leader"


def test_unicast_mark_arrives_and_broadcast_mark_fades():
    boxes = {1: QRectF(0, -200, 2, 2), 2: QRectF(200, 0, 2, 2), 3: QRectF(0, 200, 2, 2)}
    moving = MovingMarks()
    marks = [Mark(0, ACK, 2, 1, 7, 1, False), Mark(0, VOTE_REQUEST, 1, None, 8, 1, False)]
    moving.start(marks, lambda node: boxes)

    def at(now_ms):
        return list(moving.at(now_ms, boxes))

    one, all_2, all_3 = at(HOP_MS / 2)
    assert (one[0].seq, all_2[0].seq, all_3[0].seq) == (7, 8, 8)
    assert (one[1] - QPointF(100, -100)).manhattanLength() < 10
    assert one[2] == 1
    assert all_3.direction == QPointF(0, 1)
    (_, arrived, *_), (_, faded, left, _), _ = at(HOP_MS - 1)
    arrived = arrived - boxes[1].center()
    faded = faded - boxes[2].center()
    assert arrived.manhattanLength() < 40 < faded.manhattanLength()
    assert left < 0.1
    assert at(HOP_MS) == []
    flood = (Mark(0, ACK, 2, 1, seq, 1, True) for seq in range(9999))
    moving.start(flood, lambda node: boxes)
    assert len(at(1)) == MARKS_MAX
