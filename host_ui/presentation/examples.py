"""The examples that the demo offers, in the viewer and on the command line."""

from collections.abc import Mapping
from typing import NamedTuple

FIRST = "lamp"  # The demo starts with this example.
NO_APP = "integers"
ABOUT = (
    "raftnow lets ESP32 boards, like these simulated ones, share data by radio and carry on when"
    " one of them fails."
)


class Example(NamedTuple):
    """An example. Its app is the file of the same name in examples/; NO_APP has none.

    Attributes:
        title: A few words, for a menu or a button.
        hint: One line that says what to try.
        values: What the demo writes to the store at the start. A key that exists keeps its value.
    """

    title: str
    hint: str
    values: Mapping[str, int | bool | str] = {}


EXAMPLES = {
    "lamp": Example("Lamps", "Press any node's button, then switch a node off.", {"lamp": True}),
    NO_APP: Example(
        "Five integers",
        "No app, only five integers. Click one on any node, and type a new value.",
        dict.fromkeys("01234", 0),
    ),
    "pump": Example(
        "Pump", "The holder of a lock runs the pump. Switch it off: another takes over."
    ),
    "standby": Example("Standby", "One node measures for all. Switch it off: another takes over."),
    "thermostat": Example(
        "Thermostat",
        "Turn any knob: all nodes heat to the same temperature.",
        {"goal": 22, "mode": "heat"},
    ),
    "buzzer": Example(
        "Quiz", "Press any buttons: only one wins. Choose the example again for a new round."
    ),
    "counter": Example("Display", "Press any button: all displays count up."),
    "rainbow": Example("Rainbow", "A light runs across all nodes, timed by the cluster clock."),
    "blink": Example("Blink", "All nodes blink in step, even when the leader changes."),
}
