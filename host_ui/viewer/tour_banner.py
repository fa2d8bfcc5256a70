"""The tour banner, which explains what happened and what to do next."""

from raftnow.host_ui.model.model import Model
from raftnow.host_ui.viewer.banner import Banner
from raftnow.host_ui.viewer.tour import STEPS, Faults, Tour, Write


class TourBanner(Banner):
    """The banner for a Tour, hidden until `begin` is called. See Tour for `write`."""

    def __init__(self, write: Write) -> None:
        buttons = {"Do it": self._do, "Next": self._next, "End the tour": self.stop}
        super().__init__("tour", buttons)
        self._write = write
        self.tour = None
        self.offer, self.next, self.end = self.buttons.values()
        self.offer.setObjectName("main")

    def begin(self, model: Model, now_ms: int, faults: Faults | None = None) -> None:
        """Start the tour from its first step. See Tour for `model` and `faults`."""
        self.tour = Tour(model, now_ms, self._write, faults)
        self.refresh(now_ms)

    def stop(self) -> None:
        self.tour = None
        self.show_text("")

    def refresh(self, now_ms: float) -> None:
        """Advance the tour, and update the text and the buttons."""
        tour = self.tour
        if tour is None:
            return
        tour.tick(now_ms)
        assert tour.step is not None  # _next stops the tour after its last step
        self.offer.setVisible(tour.can_do())
        self.offer.setText(tour.step.offer)
        is_last = tour.number == len(STEPS)
        self.end.setVisible(not is_last)
        self.next.setText("Done" if is_last else "Next" if tour.moral else "Skip")
        text = tour.moral or tour.step.text
        self.show_text(f"<b>{tour.title}</b> &nbsp;({tour.number} of {len(STEPS)})<br>{text}", 3)

    def _do(self) -> None:
        assert self.tour is not None  # else the banner is hidden
        self.tour.do()
        self.refresh(self.tour.now_ms)

    def _next(self) -> None:
        assert self.tour is not None  # else the banner is hidden
        self.tour.next()
        if self.tour.step is None:
            self.stop()
        else:
            self.refresh(self.tour.now_ms)
