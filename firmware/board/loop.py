"""A node's main loop, which steps the driver and does the housekeeping."""

import gc
import select
from time import sleep_ms, ticks_add, ticks_diff, ticks_ms

import esp32

from raftnow.firmware.board import supervisor
from raftnow.firmware.board.housekeeping import RESERVE_BYTES, RadioCheck, garbage_max
from raftnow.firmware.node.recovery import MustRejoin
from raftnow.firmware.services.apps import AppManager
from raftnow.raft.message import NOBODY, const

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.firmware.board.espnow import EspNowRadio
    from raftnow.firmware.board.housekeeping import IdleGc, Watchdog
    from raftnow.firmware.board.led import Led
    from raftnow.firmware.node.driver import Driver

TICK_MS = const(10)  # of the chip's scheduler: a sleep ends only at a tick
WAIT_MAX_MS = const(50)  # then the LED and the app get a turn, even if nothing has happened
_CHECK_MS = const(100)  # between two checks of the watchdog and the radio


class MainLoop:
    """The main loop of a node on a board.

    Args:
        driver: The node's firmware.node.driver.Driver, which must be started before the first step.
        radio: The node's radio.
        watchdog: A firmware.board.housekeeping.Watchdog.
        garbage: A firmware.board.housekeeping.IdleGc.
        led: A firmware.board.led.Led, or None.
    """

    def __init__(
        self,
        driver: "Driver",
        radio: "EspNowRadio",
        watchdog: "Watchdog",
        garbage: "IdleGc",
        led: "Led | None",
    ) -> None:
        apps = driver.replica.find(AppManager)
        assert apps is not None
        self.driver = driver
        self.apps = apps
        self.has_run_app = False  # since boot
        self._radio = radio
        self.watchdog = watchdog
        self._led = led
        self._poller = select.poll()
        self._poller.register(radio.espnow, select.POLLIN)
        self.garbage = garbage
        self._check_ms = 0
        self._is_quiet = driver.is_quiet
        self._radio_check = RadioCheck(radio)

    def run(self, app: int) -> None:
        """Step the node for as long as `app` is the number of its current app."""
        while self.apps.running_app == app:
            self.step()

    def stop(self) -> None:
        """Switch off the LED and the radio, whose memory may be needed to write the crash log."""
        if self._led is not None:
            self._led.off()
        self._radio.off()

    def step(self, wait_ms: int = WAIT_MAX_MS) -> None:
        """Wait up to `wait_ms` for a frame or the next deadline, then step the driver.

        Working last lets the caller see the step's results at once.
        """
        driver = self.driver
        if wait_ms > 0:
            self.wait(min(wait_ms, WAIT_MAX_MS))
        due_ms = self._step_driver()
        now_ms = supervisor.clock.now_ms()
        if self._led is not None:
            self._led.show(driver.raft, driver.joining.is_participating, now_ms)
        if now_ms >= self._check_ms:
            self._check(due_ms, now_ms)

    def _step_driver(self) -> int:
        try:
            return self.driver.step()
        except MustRejoin as reason:
            supervisor.restart(str(reason))
            raise  # not reached

    def wait(self, wait_ms: int) -> None:
        """Wait up to `wait_ms` for a frame or the next deadline, or collect garbage instead."""
        radio = self._radio
        timeout_ms = self.driver.sleep_ms()
        if timeout_ms:
            if not self.garbage.collect_if_quiet(radio.received + radio.sent, self._is_quiet):
                self._poller.ipoll(min(wait_ms, timeout_ms))  # unlike poll(), it allocates no list
            return
        end = ticks_add(ticks_ms(), min(wait_ms, self.driver.idle_ms()))
        while not radio.espnow.any() and ticks_diff(end, ticks_ms()) > 0:
            sleep_ms(1)  # a busy wait on a chip, as it is shorter than a tick

    def measure_heap(self) -> int:
        """Collect the garbage, and return the bytes that are free for the app. Takes over 10 ms."""
        return self.garbage.measure(self._radio.received + self._radio.sent)

    def _check(self, due_ms: int, now_ms: int) -> None:
        self._check_ms = now_ms + _CHECK_MS
        self.watchdog.check(due_ms, now_ms)
        supervisor.console.note_time(now_ms // 1000)
        failure = self._radio_check.failure(now_ms, self.driver.raft.leader != NOBODY)
        if failure is not None:
            # The app may have switched off the radio. If this repeats, the node starts without the
            # app.
            supervisor.restart(failure, is_crash=self.has_run_app)


def free_for_app() -> int:
    """Return the bytes that the app may still allocate, and adapt the collector's threshold.

    Call it after a collection. The result is negative if the node's reserve is in use.
    """
    free_bytes = unused_heap()
    gc.threshold(garbage_max(free_bytes))
    return free_bytes - RESERVE_BYTES


def unused_heap() -> int:
    """Return the bytes of the heap that hold neither objects nor garbage. Takes about 1 ms."""
    # mem_free also counts ESP-IDF's largest free block, which Wi-Fi needs.
    return gc.mem_free() - max([region[2] for region in esp32.idf_heap_info(esp32.HEAP_DATA)])
