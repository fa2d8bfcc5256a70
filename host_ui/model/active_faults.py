"""The faults that go on at a moment, from the notes in the history. No Qt."""

from raftnow.host_ui.client.faults import LASTING, Fault, FaultError, parse
from raftnow.host_ui.model.events import NOTE
from raftnow.host_ui.model.model import Model
from raftnow.host_ui.model.recording import FAULT


def active_faults(model: Model, now_ms: float) -> dict[Fault, int]:
    """{Fault: when it began, ms} of the faults that go on at `now_ms`."""
    found = {}
    for event in model.events:
        if event.kind != NOTE or not event.text.startswith(FAULT):
            continue
        try:
            fault = parse(event.text.removeprefix(FAULT))
        except FaultError:
            continue  # somebody has changed this recording
        found = {other: at_ms for other, at_ms in found.items() if not fault.ends(other)}
        if fault.kind == "kill" or fault.kind in LASTING:
            found[fault] = event.at_ms
    return {fault: at_ms for fault, at_ms in found.items() if now_ms - at_ms < fault.lasts_ms}
