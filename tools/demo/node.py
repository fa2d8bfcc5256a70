"""The demo's kind of node: it survives a crash, and a person operates it."""

from raftnow.host_ui.client.simulated import ASLEEP
from raftnow.tools.sim.board.app_node import CLICK_MS, AppNode
from raftnow.tools.sim.node import describe_error
from raftnow.tools.sim.timing.model import Timing
from raftnow.tools.sim.world import World


class DemoNode(AppNode):
    """A node that restarts after an exception in its firmware, and explains what it does."""

    def __init__(self, world: World, settings: dict, timing: Timing | None, drift_ppm: int) -> None:
        super().__init__(world, settings, timing, drift_ppm)
        # This message is printed at the next boot, because a sleeping node cannot send output.
        self._boot_message = ""
        # Each pin has a token that identifies its latest input. A delayed button release is skipped
        # if a newer input has replaced the token.
        self._input_tokens: dict[int, object] = {}

    def fail(self, error: BaseException) -> None:
        self.reset("after " + describe_error(error), is_crash=True)

    def announce(self, text: str) -> None:
        """Print `text`: now if the node is running, otherwise at its next boot."""
        if self.alive:
            self.platform.print_line(text)
        else:
            self._boot_message = text

    def boot(self) -> None:
        super().boot()
        if self._boot_message:
            self.platform.print_line(self._boot_message)
            self._boot_message = ""

    def sleep(self, ms: float | None) -> None:
        """Enter deep sleep, and prepare a message about it for the next boot.

        If `ms` is None, there is no time limit. If it is 0, the node wakes at once, so there is no
        message.
        """
        if ms != 0:
            wake_conditions = [f"for {ms / 1000:g} s"] if ms else []
            wake_conditions += [f"until pin {pin} wakes it" for pin in self.circuit.wake_pins()]
            awake_s = (self.world.now_us - self.circuit.woke_us) / 1e6
            self._boot_message = (
                f"was awake for {awake_s:.1f} s, and then slept {' or '.join(wake_conditions)}"
            )
        super().sleep(ms)

    def parts(self) -> list[dict] | None:
        """Return the node's peripherals, or None if it is powered off.

        A sleeping node has one extra entry, of the kind ASLEEP.
        """
        if self.is_asleep:
            return [*self.platform.parts(), {"kind": ASLEEP, "name": self.config.name}]
        return self.platform.parts() if self.alive or self.is_restarting else None

    def operate(self, pin: int, value: float) -> None:
        """Press a button (1), release it (0), or move a slider."""

        def release(token: object) -> None:
            """Release the button, unless a newer input has replaced `token`."""
            if self._input_tokens[pin] is token:
                self.set_input(pin, 0)

        self._input_tokens[pin] = object()
        if self.circuit.controls.get(pin, {}).get("latching"):
            # Each press toggles a latching button, and a release does nothing.
            if value:
                self.set_input(pin, not self.circuit.user_inputs[pin])
        elif not value and self.circuit.user_inputs.get(pin):
            # Delay the button's release, or an app that polls the pin could miss a quick click.
            self.world.after(1000 * CLICK_MS, release, self._input_tokens[pin])
        else:
            self.set_input(pin, value)
