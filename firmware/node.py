"""A node's main loop, which steps the driver and does the housekeeping."""

import gc
import select
import time

import esp32

from raftnow.firmware.health import supervisor
from raftnow.firmware.health.housekeeping import IdleGc, RadioCheck
from raftnow.firmware.membership.recovery import MustRejoin
from raftnow.raft.message import NOBODY, const

_WAIT_MAX_MS = const(10)  # longest wait before other tasks, such as the app's, get to run
_AWAKE_MS = const(3)  # a deadline this close would be missed by a blocking wait
# GC threshold in bytes on nodes that can be the MQTT gateway. More garbage fragments the heap,
# which then grows into memory that Wi-Fi needs when a large object is allocated.
_GARBAGE_MAX = const(16_000)


class Node:
    """The main loop of a node on a board.

    Args:
        driver: The node's firmware.driver.Driver, which must be started before the first step.
        radio: Its firmware.radio.espnow.EspNowRadio.
        watchdog: A firmware.health.housekeeping.Watchdog.
        led: A firmware.led.Led, or None.
    """

    def __init__(self, driver, radio, watchdog, led):
        self.driver = driver
        self.has_run_app = False  # since boot
        self._radio = radio
        self._watchdog = watchdog
        self._led = led
        self._poller = select.poll()
        self._poller.register(radio.espnow, select.POLLIN)
        if driver.gateway is not None:
            gc.threshold(_GARBAGE_MAX)
        self._garbage = IdleGc(gc.collect, _free)
        self._is_quiet = driver.is_quiet
        self._radio_check = RadioCheck(radio)

    def run(self, app):
        """Step the node for as long as `app` is the number of its current app."""
        while self.driver.apps.running_app == app:
            self.step()

    def stop(self):
        """Switch off the LED and the radio, whose memory may be needed to write the crash log."""
        if self._led is not None:
            self._led.off()
        self._radio.off()

    def step(self):
        """Step the driver, then wait up to _WAIT_MAX_MS for a frame or the next deadline."""
        driver = self.driver
        try:
            due_ms = driver.step()
        except MustRejoin:
            supervisor.restart("its cluster was recovered without this node")
        now_ms = supervisor.clock.now_ms()
        if driver.gateway is not None:
            driver.gateway.poll(now_ms)
        self._watchdog.check(due_ms, now_ms)
        if self._led is not None:
            self._led.show(driver.raft, driver.joining, now_ms)
        self._garbage.collect_if_quiet(self._radio.received, self._is_quiet)
        # Silence is normal for a single voter, and while a router holds the radio on another
        # channel.
        may_be_alone = driver.raft.leader != NOBODY or driver.channels.is_held
        failure = self._radio_check.failure(now_ms, may_be_alone)
        if failure is not None:
            # The app may have switched off the radio. If this repeats, the node starts without the
            # app.
            supervisor.restart(failure, is_crash=self.has_run_app)
        wait_ms = due_ms - supervisor.clock.now_ms()
        if wait_ms > _AWAKE_MS and not driver.expects_frames():
            # Unlike poll(), ipoll() allocates no list. On a real chip, it checks only every 10 ms.
            self._poller.ipoll(min(wait_ms, _WAIT_MAX_MS))
        elif wait_ms > 0:
            time.sleep_ms(1)


def _free():
    """Return the free heap in bytes, excluding what MicroPython could take from Wi-Fi."""
    return gc.mem_free() - max([region[2] for region in esp32.idf_heap_info(esp32.HEAP_DATA)])
