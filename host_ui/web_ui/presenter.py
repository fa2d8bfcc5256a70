"""The demo page's presenter. View states and commands are plain, JSON-serializable data."""

from collections.abc import Callable, Collection

from raftnow.host_ui.client.faults import FaultError, parse
from raftnow.host_ui.client.link import Link, clock_ms
from raftnow.host_ui.client.requests import DONE, STATE_REJECTED, Command
from raftnow.host_ui.client.simulation_control import SimulationControl
from raftnow.host_ui.client.store_text import editable_text, read_key
from raftnow.host_ui.model.active_faults import event_text
from raftnow.host_ui.model.events import Event, Mark
from raftnow.host_ui.model.journeys import HOP_MS, Journeys
from raftnow.host_ui.model.lessons import FLIGHT_MS, LESSONS, Lesson
from raftnow.host_ui.model.log_table import log_table
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.node_actions import NodeActions, is_news
from raftnow.host_ui.model.player import Player
from raftnow.host_ui.model.progress import write
from raftnow.host_ui.model.scene import (
    GONE,
    LessonSceneBuilder,
    SceneBuilder,
    SceneNode,
    caption_of,
    label_of,
    range_of,
    route_marks,
    sign_of,
    word_of,
)
from raftnow.host_ui.model.store_table import node_heads, store_table
from raftnow.host_ui.model.style import ARROW, EVENT_SIGNS, FRAME_SIGNS, SUBTITLES
from raftnow.host_ui.model.timeline import History, Live
from raftnow.raft.message import FIRST_CLIENT_ID

# One view state holds at most this many events.
EVENTS_MAX = 60
MARKS_MAX = 60
# At most this many entries of each node's log are shown.
ENTRIES_MAX = 16


class Presenter:
    """Builds the view states for one browser page, and executes its commands.

    Args:
        link: The connection to the simulated nodes.
        live: The history of everything received over `link`.
        run_scenario: `run_scenario(name)` runs a lesson and returns its History.
    """

    def __init__(self, link: Link, live: Live, run_scenario: Callable[[str], History]) -> None:
        self._link = link
        self._live = live
        self._run_scenario = run_scenario
        self._simulated = SimulationControl(link)
        self._actions = NodeActions(live, link.client, self._simulated)
        # `_commands` holds the commands whose results have not been reported yet.
        self._commands: list[Command] = []
        # These notices are still to be shown to the user. Each is a pair of a kind and a text.
        self._notices: list[tuple[str, str]] = []
        # This many lines of output have been sent already.
        self._sent_lines = 0
        self._clears = live.output.clears  # the value of `output.clears` in the last view state
        self._lesson: Lesson | None = None
        self._use_player(Player(live, live=True))

    def _use_player(self, player: Player) -> None:
        """Show the history of `player` from now on, and forget what the page has been sent."""
        self._player = player
        self._builder = LessonSceneBuilder(self._lesson.shows) if self._lesson else SceneBuilder()
        self._journeys = Journeys()
        self._model = None  # the Model of the last view state
        # This many events of `_model` have been sent already.
        self._sent_events = 0
        # This many marks of `_model` have been sent already.
        self._sent_marks = 0

    # View states.

    def view_state(self) -> dict:
        """Return the view state. It includes only new events, marks and output."""
        now_ms = self._link.now_ms()
        self._actions.tick(now_ms)
        player = self._player
        # A lesson plays by the host's clock, independently of the cluster's time.
        player.advance(clock_ms() if self._lesson else now_ms)
        if self._lesson:
            self._lesson.hold_at_question()

        model = player.model
        simulation = self._simulated.state if player.live else None
        parts = simulation.nodes if simulation else None
        scene = self._builder.show(model, player.at_ms, parts)
        must_start_over = self._switch_to(model)
        events = self._take_events(model)
        marks = self._take_marks(model)

        diagnosis = self._link.diagnosis() if player.live else ""
        warning = self._live.warning if player.live else ""
        output = self._take_output()
        shows = self._lesson.shows if self._lesson else ()
        return {
            "title": "No node is reachable" if diagnosis and not scene.nodes else scene.headline,
            "summary": scene.summary,
            "error": diagnosis or warning,
            "nodes": [self._node_state(card, model, now_ms) for card in scene.nodes.values()],
            "groups": scene.groups,
            "titles": scene.titles,
            "links": scene.links,
            "client": FIRST_CLIENT_ID if scene.has_client else None,
            "logs": self._logs(model, shows),
            "store": [node_heads(model, is_narrow=True), store_table(model, player.at_ms)],
            "keys": self._keys(model),
            "is_new": must_start_over,
            "events": [self._event_state(model, event) for event in events],
            "marks": [self._mark_state(mark) for mark in marks],
            "hop_ms": HOP_MS,
            "arrow": ARROW,
            "signs": FRAME_SIGNS,
            "subtitles": SUBTITLES,
            **output,
            "time": self._time_state(),
            "lesson": self._lesson_state(self._lesson) if self._lesson else None,
            "notices": self._take_notices(),
        }

    def _switch_to(self, model: Model) -> bool:
        """Make `model` the one that the page shows, and return whether the page must start over.

        The page starts over if it has been showing a different model, or if it has been sent more
        events than `model` has.
        """
        if model is self._model and model.event_count >= self._sent_events:
            return False
        self._model = model
        self._sent_events = 0
        self._sent_marks = model.mark_count  # Past events are sent again, but past marks are not.
        self._journeys = Journeys()
        return True

    def _take_events(self, model: Model) -> list[Event]:
        """Return the newest unsent events. Older unsent events are skipped for good."""
        events = model.events_after(self._sent_events)
        self._sent_events = model.event_count
        return events[-EVENTS_MAX:]

    def _take_marks(self, model: Model) -> list[Mark]:
        """Return the newest unsent marks. Older unsent marks are skipped for good."""
        marks = model.marks_after(self._sent_marks)
        self._sent_marks = model.mark_count
        if self._lesson:
            return []  # A lesson's frames come from `_frames_in_flight` instead.
        return list(route_marks(marks, model))[-MARKS_MAX:]

    def _take_output(self) -> dict:
        """Return the fields of the view state that describe the nodes' new output."""
        output = self._live.output
        output.follow(self._link)
        fields = {
            "printed": output.after(self._sent_lines),
            "has_printed": output.has_printed,
            # This is True if the output has been cleared since the last view state.
            "is_output_new": self._clears != output.clears,
        }
        self._sent_lines = output.count
        self._clears = output.clears
        return fields

    def _mark_state(self, mark: Mark) -> list:
        """Return [sign, sender, addressee, caption, delay in ms or None] for the page.

        `Journeys.schedule` explains the delay.
        """
        return [sign_of(mark), mark.src, mark.dst, word_of(mark), self._journeys.schedule(mark)]

    def _node_state(self, card: SceneNode, model: Model, now_ms: int) -> dict:
        """Return the part of the view state that describes one node's card."""
        node = model.nodes[card.node_id]
        offers = {}  # the actions that the user may apply to this node
        if self._player.live and self._simulated and card.style != GONE:
            offers = self._actions.offers(card.node_id, is_gone=False, now_ms=now_ms)
        term = "" if node.term is None else f"term {node.term}"
        return card._asdict() | {
            "parts": [_part_state(part) for part in card.parts],
            "facts": [term, node.app_error],
            # "power" is left out, because the card has a switch for it.
            "offers": [offer for name, offer in offers.items() if name != "power"],
        }

    def _logs(self, model: Model, shows: Collection[str]) -> dict:
        """Return the part of the view state that describes the table of logs."""
        indexes, logs = log_table(model, ENTRIES_MAX, shows)
        rows = []
        for head, log in zip(node_heads(model), logs.values(), strict=True):
            cells = [cell._asdict() if cell else None for cell in log]
            rows.append((head, cells))
        return {"indexes": list(indexes), "rows": rows}

    def _keys(self, model: Model) -> list[list]:
        """Return [key, its newest value as text or None] for each key in the store table."""
        newest = model.newest_store()
        values = newest.values if newest else {}
        return [
            [key, editable_text(values[key]) if key in values else None] for key in model.keys()
        ]

    def _event_state(self, model: Model, event: Event) -> list:
        """Return `event` as the list of fields that the page expects.

        The first field is a time. To jump to the event, the page passes it to `do_go`.
        """
        history = self._player.history
        offset_ms = event.at_ms - history.first_ms
        unix_ms = event.at_ms + history.wall_ms
        sign, colour = EVENT_SIGNS[event.kind]
        return [offset_ms, unix_ms, sign, colour, event_text(model, event), event.is_detail]

    def _time_state(self) -> dict:
        player = self._player
        return {
            "at_ms": player.at_ms - player.history.first_ms,
            "last_ms": player.history.last_ms - player.history.first_ms,
            "live": player.live,
            "playing": player.playing,
            "speed": player.speed,
            "speed_text": player.speed_text,
        }

    def _lesson_state(self, lesson: Lesson) -> dict:
        """Return the part of the view state that describes `lesson`."""
        verdict, text = lesson.text
        return {
            "title": lesson.title,
            "position": lesson.position,
            "shows": sorted(lesson.shows),
            "asks": lesson.asks,
            "can_continue": lesson.can_continue,
            "can_go_back": lesson.can_go_back,
            "is_over": lesson.is_over,
            "in_flight": self._frames_in_flight(),
            "verdict": verdict,
            "text": text,
            "following": lesson.following,
        }

    def _frames_in_flight(self) -> list[list]:
        """Return [sign, sender, addressee, progress from 0 to 1] for each frame in flight.

        Normally the page animates frames by its own clock. It needs this list only in a lesson,
        where the frames must stop whenever playback pauses.
        """
        model = self._player.model
        at_ms = self._player.at_ms
        recent = [mark for mark in model.marks if at_ms - mark.at_ms < FLIGHT_MS]
        return [
            [sign_of(mark), mark.src, mark.dst, (at_ms - mark.at_ms) / FLIGHT_MS]
            for mark in route_marks(recent, model)
        ]

    def _take_notices(self) -> list[tuple[str, str]]:
        """Return and clear the pending notices, including the results of finished commands."""
        finished = [command for command in self._commands if command.finished]
        for command in finished:
            self._commands.remove(command)
            if not is_news(command):
                continue
            kind = {DONE: "good", STATE_REJECTED: "bad"}.get(command.state, "warn")
            self._notices.append((kind, f"{command.words}: {command.text}"))

        notices = self._notices
        self._notices = []
        return notices

    # Commands.

    def execute(self, name: str, *args: object) -> None:
        """Call `do_<name>(*args)`. Errors are reported as notices in the next view state."""
        try:
            getattr(self, f"do_{name}")(*args)
            self._link.flush()
        except (FaultError, ValueError) as error:
            self._notices.append(("bad", str(error)))

    def do_set(self, key: str, value: str) -> None:
        """Set a key. Both arguments are parsed as user input."""
        self._commands.append(write(self._link, self._live.model, "set", read_key(key), value))

    def do_delete(self, key: str) -> None:
        """Delete a key."""
        self._commands.append(write(self._link, self._live.model, "delete", read_key(key)))

    def do_fault(self, words: str) -> None:
        """Inject a fault into simulated nodes. `words` describes it, for example "kill 3"."""
        self._commands += self._actions.do(parse(words), self._link.now_ms())

    def do_set_input(self, node: int, pin: int, value: float) -> None:
        """Set an input of a simulated node: a button (1 pressed, 0 released) or a slider."""
        self._simulated.set_input(node, pin, value)

    def do_go(self, at_ms: float) -> None:
        """Seek to `at_ms`, measured from the start of the retained history."""
        self._player.go(at_ms + self._player.history.first_ms)

    def do_toggle(self) -> None:
        """Pause or resume playback."""
        self._player.toggle()

    def do_speed(self, steps: int) -> None:
        self._player.change_speed(steps)

    def do_live(self) -> None:
        """Leave any lesson and return to the live view."""
        self._lesson = None
        self._use_player(Player(self._live, live=True))

    def do_lesson(self, name: str) -> None:
        if name not in LESSONS:
            raise ValueError(f"there is no lesson “{name}” here")
        player = Player(self._run_scenario(name), live=False)
        self._lesson = Lesson(name, player)
        self._use_player(player)

    def do_guess(self, word: str) -> None:
        if self._lesson:
            self._lesson.guess(word)

    def do_back(self) -> None:
        """Return to the previous step of a lesson."""
        if self._lesson:
            self._lesson.back()

    def do_continue(self) -> None:
        """Play a lesson until its next step."""
        if self._lesson:
            self._lesson.resume()


def _part_state(part: dict) -> dict:
    return part | {"caption": caption_of(part), "label": label_of(part), "range": range_of(part)}
