"""The offer to fill an empty store, so that a new cluster has something to show."""

from raftnow.client.connection.link import Link
from raftnow.client.observer.state.model import Model
from raftnow.client.protocol.requests import Command
from raftnow.firmware.store.kvstore import update_command
from raftnow.host_ui.viewer.widgets.banner import Banner

ADD = "Add five integers"
_KEYS = "0", "1", "2", "3", "4"


class EmptyStoreOffer(Banner):
    """A button that sets the keys 0 to 4 to 0. It is visible while the store of `link` is empty."""

    def __init__(self, link: Link) -> None:
        super().__init__("offer", {ADD: self.add})
        self._link = link
        self._command: Command | None = None
        self._missing: list[str] = []

    def refresh(self, model: Model, is_live: bool) -> None:
        """Offer to add keys if the boards are real and the store is empty. Else hide the banner."""
        store = model.newest_store()
        is_empty = store is not None and not store.values
        is_offered = is_empty and is_live and not self._link.transport.is_simulated
        self.show_text("The store is empty." if is_offered else "")
        self._missing = [key for key in _KEYS if is_live and store and key not in store.values]
        self.buttons[ADD].setEnabled(self.can_add)

    @property
    def can_add(self) -> bool:
        return bool(self._missing) and (self._command is None or self._command.finished)

    def add(self) -> None:
        """Create the missing keys, with the value 0."""
        # The update succeeds only if the keys are still missing, so that it cannot overwrite a
        # value that an app has just written.
        all_missing = dict.fromkeys(self._missing)  # To expect None is to expect no key.
        command = update_command(dict.fromkeys(self._missing, 0), expect=all_missing)
        self._command = self._link.client.propose(None, command, self._link.now_ms())
        self._link.transport.flush()
