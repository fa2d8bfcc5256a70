"""The cluster that a window follows, whichever page it shows. Independent of Qt."""

from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

from raftnow.client.connection.link import Link
from raftnow.host_ui.viewer.source.app_drop import AppDrop, PushApp
from raftnow.host_ui.viewer.source.feed import Feed

RECORDINGS = Path("recordings")


class DemoHooks(NamedTuple):
    """What the demo does for its window.

    Attributes:
        push: Pushes an app that is dropped on the window.
        set_aside: Called with whether the window shows anything other than the demo.
        app_hint: What a save of the user's app does, if the demo watches its files.
        app_problems: Returns why the nodes do not run the saved files.
    """

    push: PushApp
    set_aside: Callable[[bool], None]
    app_hint: str = ""
    app_problems: Callable[[], list[str]] = list


class LiveCluster:
    """The cluster at `link`. Call `tick` regularly.

    Args:
        link: The connection to the cluster.
        title: The window's title while it shows the cluster.
        recordings: The directory in which an alarm's recording is saved.
        demo: None unless the cluster is the demo.

    Attributes:
        drop: Deploys an app that is dropped on the window. Only the demo has it.
    """

    def __init__(
        self, link: Link, title: str, recordings: Path = RECORDINGS, demo: DemoHooks | None = None
    ) -> None:
        self.link = link
        self.title = title
        self.demo = demo
        self.feed = Feed(link, recordings)
        self.drop = AppDrop(link, demo.push, self.feed.note) if demo else None

    def tick(self) -> None:
        """Process what the link has received, and continue the upload of a dropped app."""
        self.feed.tick(self.link.now_ms())
        if self.drop is not None:
            self.drop.tick()

    def set_shown(self, is_shown: bool) -> None:
        """Note whether the window shows the cluster. A demo may stand still while it does not."""
        if is_shown:
            self.feed.timeline.set_wall_clock(self.link.now_ms())
        if self.demo is not None:
            self.demo.set_aside(not is_shown)

    def problems(self) -> list[str]:
        """Return what is wrong with the app's files, the connection or the nodes."""
        of_app = self.demo.app_problems() if self.demo else []
        return of_app + self.feed.problems()
