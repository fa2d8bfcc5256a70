"""The alarm banner, which shows a violated Raft invariant and the two conflicting frames."""

from collections.abc import Callable
from html import escape

from PyQt6.QtWidgets import QPushButton

from raftnow.client.observer.state.alarms import PROPERTIES, Alarm
from raftnow.client.observer.timeline.output import clock_time
from raftnow.host_ui.presentation.player import Player
from raftnow.host_ui.viewer.widgets.banner import Banner

_TABLE_EMS = 56


class InvariantBanner(Banner):
    """Shows the alarms of the trace checker.

    Args:
        player: Provides the model at the displayed time.
        explain: Opens the table of invariants.

    Attributes:
        summary: A button that shows whether all invariants hold.
    """

    def __init__(self, player: Player, explain: Callable[[], None]) -> None:
        buttons = {"Show the moment": self._seek_to_alarm, "Close": self._dismiss}
        super().__init__("alarm", buttons, has_button_row=True)
        self._player = player
        # The user has dismissed this many alarms.
        self._dismissed = 0
        self._alarm = None  # the alarm on display
        self.summary = QPushButton()
        self.summary.setToolTip("Show all safety invariants")
        self.summary.clicked.connect(explain)

    def refresh(self) -> None:
        """Update the banner and the summary button for the displayed time."""
        checker = self._player.model.checker
        unexamined = PROPERTIES.keys() - checker.examined
        if checker.broken:
            text = f"✘ violated: {', '.join(checker.broken)}"
        elif not unexamined:
            text = "✔ invariants hold"
        elif checker.examined:
            text = f"invariants: {len(checker.examined)} ✔, {len(unexamined)} not examined"
        else:
            text = "– nothing checked"
        self.summary.setText(text)
        if self._player.model.is_scenario:
            return  # The simulator's checker knows more, and stops the run.

        # `alarm_count` counts every alarm, but `alarms` keeps only the newest ones.
        undismissed = min(checker.alarm_count - self._dismissed, len(checker.alarms))
        # The oldest undismissed alarm is shown, because it is usually the cause of the others.
        self._alarm = checker.alarms[-undismissed] if undismissed > 0 else None
        self.show_text(self._alarm_html(self._alarm) if self._alarm else "")

    def _alarm_html(self, alarm: Alarm) -> str:
        """Return HTML with the violated invariant and the two claims that contradict each other."""
        wall_ms = self._player.timeline.wall_ms
        lines = [f"<b>✘ {alarm.property} is violated:</b> {escape(alarm.text)}"]
        lines += [
            f"{clock_time(claim.source.at_ms + wall_ms)} &nbsp; <b>node {claim.node}</b>"
            f" {escape(claim.text)} &nbsp; ({escape(claim.frame)})"
            for claim in (alarm.one, alarm.other)
        ]
        return "<br>".join(lines)

    def _seek_to_alarm(self) -> None:
        assert self._alarm is not None  # Without an alarm, the banner is hidden.
        self._player.hold_at(self._alarm.at_ms)

    def _dismiss(self) -> None:
        self._dismissed += 1
        self.refresh()

    def table(self) -> str:
        """Return an HTML table of all invariants and whether each holds."""
        checker = self._player.model.checker
        rows = ""
        for sign, name, text, caveat in checker.findings():
            cell = escape(text)
            if caveat:
                cell += f"<br><i>{escape(caveat)}</i>"
            rows += f"<tr><td>{sign}</td><td><b>{escape(name)}</b>&nbsp;</td><td>{cell}</td></tr>"
        summary = f"This host has checked {checker.frames} frames, and missed {checker.missed}."
        # A message box would wrap its text into a column that is higher than a small screen.
        width = _TABLE_EMS * self.fontInfo().pixelSize()
        return f"<table cellpadding='2' width='{width}'>{rows}</table><p>{summary}</p>"
