"""The path from a live cluster into a window's timeline."""

from collections import deque
from pathlib import Path

from raftnow.client.connection.link import Link
from raftnow.client.observer.timeline.node_actions import NodeActions, is_news
from raftnow.client.observer.timeline.timeline import Live
from raftnow.client.operations.simulation_control import SimulationControl
from raftnow.client.protocol.requests import DONE, Command
from raftnow.host_ui.viewer.source.recordings import save_alarm
from raftnow.host_ui.viewer.source.status import StatusMonitor

# Connection errors are hidden for this long after the window opens.
OPENING_MS = 1500


class Feed:
    """Adds what `link` receives to a timeline. Call `tick` regularly.

    Args:
        link: The connection to the cluster.
        recordings: The directory in which the timeline is saved at the first alarm.

    Attributes:
        timeline: Everything that has been received.
        simulated: Controls simulated nodes. It is falsy for real boards.
        actions: Injects faults.
        may_inject: True once the user has agreed to inject faults on real boards.
        opens_session: Whether to open the client's session before its first write.
        obeyed_example: The example of the demo whose hint the user has followed.
        has_had_wall: True once the demo has shown a partition.
    """

    def __init__(self, link: Link, recordings: Path) -> None:
        self.link = link
        self.timeline = Live(link.cluster, link.now_ms())
        self.simulated = SimulationControl(link)
        self.actions = NodeActions(self.timeline, link.client, self.simulated)
        self.may_inject = False
        self.opens_session = False
        self.obeyed_example: str | None = None
        self.has_had_wall = False
        self._finished: deque[Command] = deque()
        link.client.on_finished = self._finished.append
        self._status = StatusMonitor(link, self.simulated)
        self._recordings = recordings
        self._is_alarm_saved = False
        self._opened_ms = link.now_ms()

    def tick(self, now_ms: int) -> None:
        """Process what the link has received."""
        timeline = self.timeline
        if self.opens_session:
            self.link.client.open_session(now_ms)
        timeline.follow(self.link, now_ms)
        timeline.output.follow(self.link)
        self.actions.tick(now_ms)

        while self._finished:
            command = self._finished.popleft()
            # A committed write needs no note, because its log entry already appears as an event.
            is_logged = command.state == DONE and not command.is_admin_request
            if is_news(command) and not is_logged:
                timeline.note(now_ms, command.node, f"{command.words}: {command.text}")

        # The timeline only covers ten minutes, so the evidence for an alarm is saved at once.
        if timeline.model.alarms and not self._is_alarm_saved:
            self._is_alarm_saved = True
            self.note(save_alarm(self._recordings, timeline))
        self._status.tick(timeline.model, now_ms)

    def note(self, text: str) -> None:
        """Add a note to the events."""
        self.timeline.note(self.link.now_ms(), None, text)

    def problems(self) -> list[str]:
        """Return what is wrong with the connection or the nodes, as sentences for the user."""
        # Just after the start, no node has had time to respond.
        if self.link.now_ms() - self._opened_ms <= OPENING_MS:
            return []
        texts = self._status.diagnosis(), self.timeline.warning.capitalize()
        return [text for text in texts if text]
