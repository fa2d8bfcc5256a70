"""The main loop of a member of the cluster: the driver's work, and the housekeeping."""

import gc
import select
import time

import esp32

from raftnow.firmware.health import supervisor
from raftnow.firmware.health.housekeeping import IdleGc, RadioCheck
from raftnow.firmware.membership.recovery import MustRejoin
from raftnow.raft.message import NOBODY, const

_WAIT_MAX_MS = const(10)  # then other tasks, such as the app's, get their turn
_AWAKE_MS = const(3)  # if there is more to do so soon, a longer sleep would miss it
# Bytes, on nodes that may serve the MQTT broker. More garbage splits the free memory into short
# pieces. For a long object, the heap then takes memory that Wi-Fi needs.
_GARBAGE_MAX = const(16_000)


class Node:
    """`driver`, a started firmware.driver.Driver; its `radio`; `watchdog`, a
    firmware.health.housekeeping.Watchdog; `led`, a firmware.led.Led, or None."""

    def __init__(self, driver, radio, watchdog, led):
        self.driver = driver
        self.has_run_app = False  # since the boot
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
        """Run until this node is to run another app than `app`."""
        while self.driver.apps.runs == app:
            self.step()

    def stop(self):
        """Switch off LED and radio. An entry in the crash log may need the radio's memory."""
        if self._led is not None:
            self._led.off()
        self._radio.off()

    def step(self):
        """Do what is due, then wait for a frame or for more to do, at most _WAIT_MAX_MS."""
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
        # The only voter leads alone. A router may keep the node away from the cluster's channel.
        may_be_alone = driver.raft.leader != NOBODY or driver.channels.is_held
        failure = self._radio_check.failure(now_ms, may_be_alone)
        if failure is not None:
            # An app may have switched off the radio. If that repeats, the node starts without it.
            supervisor.restart(failure, is_crash=self.has_run_app)
        wait_ms = due_ms - supervisor.clock.now_ms()
        if wait_ms > _AWAKE_MS and not driver.expects_frames():
            # Unlike poll(), ipoll() makes no list. On a chip it only looks every 10 ms.
            self._poller.ipoll(min(wait_ms, _WAIT_MAX_MS))
        elif wait_ms > 0:
            time.sleep_ms(1)


def _free():
    """Free bytes in the heap, without those that MicroPython could take from Wi-Fi."""
    return gc.mem_free() - max([region[2] for region in esp32.idf_heap_info(esp32.HEAP_DATA)])
