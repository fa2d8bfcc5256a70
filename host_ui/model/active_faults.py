"""The injected faults that are active at a given time, derived from the history's notes."""

from raftnow.host_ui.client.faults import LASTING, Fault, FaultError, parse
from raftnow.host_ui.model.events import NOTE
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.recording import FAULT


def active_faults(model: Model, now_ms: float) -> dict[Fault, int]:
    """Return {fault: start time in ms} of the faults that are active at `now_ms`."""
    found = {}
    for event in model.events:
        if event.kind != NOTE or not event.text.startswith(FAULT):
            continue
        try:
            fault = parse(event.text.removeprefix(FAULT))
        except FaultError:
            continue  # the recording has been edited
        found = {other: at_ms for other, at_ms in found.items() if not fault.ends(other)}
        if fault.kind == "kill" or fault.kind in LASTING:
            found[fault] = event.at_ms
    return {fault: at_ms for fault, at_ms in found.items() if now_ms - at_ms < fault.lasts_ms}
