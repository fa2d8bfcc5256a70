"""The page of a lesson, which is a scenario in steps."""

from raftnow.host_ui.presentation.lessons import Lesson, Named
from raftnow.host_ui.presentation.scene import Scene
from raftnow.host_ui.viewer.controls.lesson_banner import LessonBanner
from raftnow.host_ui.viewer.pages.page import WIDE_LOG_SHARES, Host, Page
from raftnow.host_ui.viewer.panels.log_view import ENTRIES_MAX
from raftnow.host_ui.viewer.topology_view.stage import StageView

LESSON_SHARES = 65, 35
LONG_LOG = 7  # A lesson with more entries needs the wide log.


class LessonPage(Page):
    """Shows only what the current step of `lesson` needs, with its caption."""

    def __init__(self, host: Host, lesson: Lesson) -> None:
        run = lesson.player.run
        super().__init__(
            host, run.title, lesson.player, StageView(), shows=run.shows, is_lesson=True
        )
        self._lesson = lesson
        self.lesson = LessonBanner(lesson, host.open_lesson, lambda: host.take_over(lesson))
        self._add_node_menu(None)
        self.commands.add(self.lesson.rows())
        if "terms" in self.shows:
            # A log that shrinks must look shorter, and a short one leaves room for labels.
            self.panels.logs.columns_min = max(4, min(lesson.log_length, ENTRIES_MAX + 1))
        shares = WIDE_LOG_SHARES if lesson.log_length > LONG_LOG else LESSON_SHARES
        self._lay_out(caption=self.lesson, shares=shares)

    def advance(self) -> None:
        super().advance()
        self._lesson.hold_at_question()

    @property
    def _named(self) -> Named:
        return self._lesson.named

    def _show_surroundings(self, scene: Scene) -> None:
        """Leave out what the lesson does not need. A headline could give its answer away."""
        self.header.label.show_texts(self._lesson.title)
        self.time_bar.setVisible(self._has_details)
        has_side = self._has_details or scene.options.has("log")
        _, right = self._halves
        if has_side == right.isHidden():
            right.setVisible(has_side)
            self._grid.setColumnStretch(1, self._shares[1] if has_side else 0)

    def _sources_of_texts(self, scene: Scene) -> tuple[object, ...]:
        return *super()._sources_of_texts(scene), self._lesson.text

    def _show_texts(self, scene: Scene) -> None:
        self.lesson.refresh()
        super()._show_texts(scene)
