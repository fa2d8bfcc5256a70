"""What one page shows of a cluster, and the commands that it sends: both are plain data, for
JSON."""

from collections.abc import Callable, Sequence

from raftnow.host_ui.client.faults import FaultError, parse
from raftnow.host_ui.client.link import Link, clock_ms
from raftnow.host_ui.client.requests import DONE, STATE_REJECTED, Command
from raftnow.host_ui.client.simulated import SimulationControl
from raftnow.host_ui.client.store_text import read_key, read_values
from raftnow.host_ui.model.lessons import Lesson
from raftnow.host_ui.model.node_actions import NodeActions
from raftnow.host_ui.model.player import Player
from raftnow.host_ui.model.scene import GONE, RANGES, SceneBuilder, label_of, sign_of
from raftnow.host_ui.model.timeline import History, Live

EVENTS_MAX = 60  # that a page is told at once
MARKS_MAX = 60


class Presenter:
    """Shows the cluster behind `link`, of which `live` knows all that was heard. `perform(name)`
    plays a lesson, and returns its History; None: there are none here."""

    def __init__(self, link: Link, live: Live, perform: Callable[[str], History] | None = None):
        self._link = link
        self._live = live
        self._perform = perform
        self._simulated = SimulationControl(link)
        self._actions = NodeActions(live, link.client, self._simulated)
        self._commands: list[Command] = []  # whose end this page has not been told
        self._notices: list[tuple[str, str]] = []  # (kind, text) for the person there
        self._lesson: Lesson | None = None
        self._watch(Player(live, live=True))

    def _watch(self, player):
        self._player = player
        self._builder = SceneBuilder()
        self._model = None  # the Model of the last view state
        self._events = self._marks = 0  # how many of that Model's events and marks the page has

    # View states.

    def view_state(self) -> dict:
        """All that is to be seen now; of events and frames, those since the last view state."""
        now_ms = self._link.now_ms()
        self._actions.tick(now_ms)
        player = self._player
        player.advance(clock_ms() if self._lesson else now_ms)
        if self._lesson:
            self._lesson.hold()
        model, state = player.model, self._simulated.state if player.live else None
        scene = self._builder.show(model, player.at_ms, state and state.nodes)
        is_new = model is not self._model or model.event_count < self._events
        if is_new:
            self._model, self._events, self._marks = model, 0, model.mark_count
        events = model.events_after(self._events)[-EVENTS_MAX:]
        marks = list(model.marks)[max(0, len(model.marks) - (model.mark_count - self._marks)) :]
        self._events, self._marks = model.event_count, model.mark_count
        diagnosis = self._link.diagnosis() if player.live else ""
        return {
            "title": self._title(scene, diagnosis),
            "error": diagnosis,
            "nodes": [self._node(seen, model, now_ms) for _, seen in sorted(scene.nodes.items())],
            "groups": scene.groups,
            "keys": self._keys(model),
            "is_new": is_new,
            "events": [[e.at_ms - player.history.first_ms, e.kind, e.text] for e in events],
            "marks": [[sign_of(mark), mark.src, mark.dst] for mark in marks[-MARKS_MAX:]],
            "time": self._time(),
            "lesson": self._lesson and self._asked(self._lesson),
            "notices": self._news(),
        }

    def _title(self, scene, diagnosis):
        heard = sum(seen.shape != GONE for seen in scene.nodes.values())
        if not heard:
            return "No node is heard" if scene.nodes or diagnosis else "Looking for the nodes…"
        if scene.leader is None:
            return "No node leads"
        return "Node %d leads" % scene.leader

    def _node(self, seen, model, now_ms):
        node = model.nodes[seen.node_id]
        is_gone, offers = seen.shape == GONE, {}
        if self._player.live and self._simulated:
            offers = self._actions.offers(seen.node_id, is_gone, now_ms)
        return {
            "node_id": seen.node_id,
            "shape": seen.shape,
            "crowned": seen.crowned,
            "word": seen.word,
            "term": seen.term,
            "parts": [
                part | {"label": label_of(part), "range": RANGES.get(part["kind"])}
                for part in seen.parts
            ],
            "complaint": node.complaint or "",
            "offers": [offer for name, offer in offers.items() if name == "power" or not is_gone],
        }

    def _keys(self, model):
        """[key, value, the nodes that have another one] each, as texts."""
        newest = model.reference()
        if newest is None:
            return []
        return [
            [
                str(key),
                str(newest[1][key]),
                [node for node in model.node_ids() if model.differs(node, key, newest[1])],
            ]
            for key in model.keys()
            if key in newest[1]
        ]

    def _time(self):
        player = self._player
        return {
            "at_ms": player.at_ms - player.history.first_ms,
            "last_ms": player.history.last_ms - player.history.first_ms,
            "live": player.live,
            "playing": player.playing,
            "speed": player.speed,
            "speed_text": player.speed_text,
        }

    def _asked(self, lesson: Lesson):
        answer, text = lesson.text
        return {
            "title": lesson.title,
            "asks": lesson.asks,
            "answer": answer,
            "text": text,
            "following": lesson.following,
        }

    def _news(self):
        """What has become of what was asked here."""
        for command in [command for command in self._commands if command.finished]:
            self._commands.remove(command)
            kind = {DONE: "good", STATE_REJECTED: "bad"}.get(command.state, "warn")
            self._notices.append((kind, "%s: %s" % (command.words, command.text)))
        notices, self._notices = self._notices, []
        return notices

    # Commands.

    def execute(self, command: Sequence) -> None:
        """Do what a person wants: the name of one of the functions below, and its arguments. What
        cannot be is said in the next view state."""
        name, *how = command
        try:
            getattr(self, "do_" + name)(*how)
            self._link.flush()
        except (FaultError, ValueError) as error:
            self._notices.append(("bad", str(error)))

    def do_set(self, typed_key: str, value: str) -> None:
        """Both as a person types them."""
        key, newest = read_key(typed_key), self._live.model.reference()
        values = read_values("set", newest and newest[1].get(key), value)
        command = self._link.client.ask("set", None, key, values, self._link.now_ms())
        self._commands.append(command)

    def do_fault(self, words: str) -> None:
        """As on the command line: "kill 3". Real boards have better things to do."""
        if not self._simulated:
            raise FaultError("only simulated nodes can be killed, or split up, from here")
        self._actions.do(parse(words), self._link.now_ms())

    def do_set_input(self, node: int, pin: int, value: float) -> None:
        """Have a button of a simulated node be pressed (1) or not (0), or a slider be there."""
        self._simulated.set_input(node, pin, value)

    def do_go(self, at_ms: float) -> None:
        """Show that moment of what is kept."""
        self._player.go(at_ms + self._player.history.first_ms)

    def do_toggle(self) -> None:
        """Pause the view, or let it go on."""
        self._player.toggle()

    def do_speed(self, steps: int) -> None:
        self._player.change_speed(steps)

    def do_live(self) -> None:
        """To the present of the cluster."""
        self._lesson = None
        self._watch(Player(self._live, live=True))

    def do_lesson(self, name: str) -> None:
        if self._perform is not None:
            player = Player(self._perform(name), live=False)
            self._lesson = Lesson(name, player)
            self._watch(player)

    def do_guess(self, word: str) -> None:
        if self._lesson:
            self._lesson.guess(word)
