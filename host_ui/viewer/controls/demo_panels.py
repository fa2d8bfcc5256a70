"""What the viewer shows only for the demo: what this is, what to try, and the examples."""

from collections.abc import Callable
from html import escape

from PyQt6.QtWidgets import QMenu

from raftnow.host_ui.presentation.examples import ABOUT, EXAMPLES
from raftnow.host_ui.viewer.source.feed import Feed
from raftnow.host_ui.viewer.topology_view.topology import TopologyView
from raftnow.host_ui.viewer.widgets.banner import Banner
from raftnow.host_ui.viewer.widgets.qt import not_null

OWN_APP = "to replace your app, drop its file or folder on this window"
WALL = "Now drag a line between the nodes, to build a wall."


class DemoBanner(Banner):
    """Says what to try: first with the running example, and then with a wall.

    Its `menu` starts another example. See `DemoHooks` for `app_hint` and `app_problems`.
    """

    def __init__(
        self,
        feed: Feed,
        topology: TopologyView,
        app_hint: str,
        app_problems: Callable[[], list[str]],
    ) -> None:
        super().__init__("guide")
        self._feed = feed
        self._app_hint = (app_hint or OWN_APP).capitalize() + "."
        self._app_problems = app_problems
        feed.opens_session = True  # The user's first write then shows only that write.
        self._simulated = simulated = feed.simulated
        for signal in (topology.touched, topology.switched, topology.divided):
            signal.connect(self.note_obeyed)
        self._topology = topology
        self.menu = QMenu("Examples", self)
        self.choices = {}
        for name, example in EXAMPLES.items():
            action = not_null(self.menu.addAction(example.title))
            self.choices[name] = action
            action.setCheckable(True)
            action.triggered.connect(lambda _, name=name: simulated.run_example(name))

    @property
    def example(self) -> str | None:
        """The running example: a key of EXAMPLES, "" for another app, or None if it is unknown."""
        state = self._simulated.state
        return state.example if state else None

    def note_obeyed(self) -> None:
        self._feed.obeyed_example = self.example

    def refresh(self) -> None:
        """Mark the example that the nodes report, and show its hint."""
        for name, action in self.choices.items():
            action.setChecked(name == self.example)

        self._feed.has_had_wall |= bool(self._topology.scene.groups)
        if self.example is None or self._app_problems():
            self.show_text("")
            return
        if self.example == self._feed.obeyed_example:
            is_due = not self._feed.has_had_wall and len(self._feed.timeline.model.nodes) > 1
            self.show_text(f"<b>{WALL}</b>" if is_due else "")
            return
        hint = EXAMPLES[self.example].hint if self.example in EXAMPLES else self._app_hint
        is_first = self._feed.obeyed_example is None and self.example in EXAMPLES
        about = f"{ABOUT}<br>" if is_first else ""
        self.show_text(f"{about}<b>{escape(hint, quote=False)}</b>")
