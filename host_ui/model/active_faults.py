"""The injected faults that are active at a given time, derived from the history's notes."""

from contextlib import suppress

from raftnow.host_ui.client.faults import LASTING, POWER, Fault, FaultError, parse
from raftnow.host_ui.model.events import NOTE, Event
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.recording import FAULT


def _fault_of(event: Event) -> Fault | None:
    """If `event` records that a fault was injected, return that fault. Otherwise return None."""
    # A fault's text can be invalid if the recording has been edited.
    with suppress(FaultError):
        if event.kind == NOTE and event.text.startswith(FAULT):
            return parse(event.text.removeprefix(FAULT))
    return None


def event_text(model: Model, event: Event) -> str:
    """Return the text of `event`. Common faults are described in plain words."""
    fault = _fault_of(event)
    if fault and fault.kind in POWER and len(fault.nodes) == 1:
        state = "off" if fault.kind == "kill" else "on"
        return f"{model.label(fault.nodes[0])} is switched {state}"
    return "all faults have ended" if fault == Fault("heal") else event.text


def active_faults(model: Model, now_ms: float) -> dict[Fault, int]:
    """Return {fault: start time in ms} of the faults that are active at `now_ms`."""
    started = {}
    for event in model.events:
        if (fault := _fault_of(event)) is None:
            continue
        started = {earlier: at_ms for earlier, at_ms in started.items() if not fault.ends(earlier)}
        # Only a power cut or a network fault counts as active.
        if fault.kind == "kill" or fault.kind in LASTING:
            started[fault] = event.at_ms
    return {fault: at_ms for fault, at_ms in started.items() if now_ms - at_ms < fault.lasts_ms}
