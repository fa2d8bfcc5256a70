"""Firmware startup: read the config, then initialise the board as a node or a collector."""

import gc
import os
import time

import esp32
from machine import Pin, freq

from raftnow.firmware.config import ConfigError, load
from raftnow.firmware.driver import Driver
from raftnow.firmware.health import supervisor
from raftnow.firmware.health.housekeeping import IdleGc, garbage_max
from raftnow.firmware.led import Led
from raftnow.firmware.membership.identity import ChipIdentity
from raftnow.firmware.node import MainLoop
from raftnow.firmware.radio.espnow import EspNowRadio, random_below
from raftnow.firmware.storage.base import JournalDamaged
from raftnow.firmware.storage.files import Files
from raftnow.firmware.storage.journal import Journal
from raftnow.firmware.storage.ring_storage import RingStorage

_APPS = ("app.py", "app.bundle")  # the second is app_files.FLASHED, which costs heap to import


def start(collect):
    """Initialise the board in its configured role.

    Args:
        collect: `collect(config)` runs a collector.

    Returns:
        (run, None), where `run()` is the main loop and never returns. Or (None, reason) after an
        error that a restart would not fix: the board then stays at the REPL, where mpremote can
        reach it.
    """
    try:
        config = load()
        print("raftnow: role %s, channel %d" % (config.role, config.channel))
        _set_cpu_mhz(config.cpu_mhz)
        if config.role == "collector":
            return lambda: collect(config), None
        node = start_node(config)
    except ConfigError as error:
        return None, "config: %s" % error
    except JournalDamaged as error:
        return None, "the journal cannot be used, so this node does not take part: %s" % error
    return lambda: _run(node), None


def _run(node):
    """Run the node forever, together with its current app if it has one."""
    replica, apps = node.driver.replica, node.driver.apps
    is_start = True
    try:
        while True:
            if apps.running_app or _has_app():
                # Imported late, because it loads asyncio, which only apps need.
                from raftnow.firmware.apps.board_runner import BoardPlatform

                BoardPlatform(node, replica, apps, is_start).run_until_replaced()
            else:
                apps.started("")
                node.run(apps.running_app)
            is_start = False
    finally:
        node.stop()


def start_node(config):
    """Create and start the node.

    Returns:
        Its firmware.node.MainLoop.

    Raises:
        ConfigError: The LED's GPIO does not exist.
        JournalDamaged: The journal cannot be used.
    """
    led = None if config.led < 0 else Led(_light(config.led, config.led_low))
    watchdog = supervisor.start_watchdog(config.watchdog_s)
    identity = ChipIdentity()
    channel = identity.channel() or config.channel
    radio = EspNowRadio(channel, txpower=config.txpower, rate=config.rate)
    faults = None
    if config.faults:  # wrap the driver's radio
        from raftnow.firmware.faults import FaultyRadio

        pause_max_ms = config.watchdog_s * 500
        clock_ms = supervisor.clock.now_ms
        faults = FaultyRadio(
            radio, clock_ms, random_below, time.sleep_ms, supervisor.restart, pause_max_ms
        )
    router = None
    if config.gateway is not None:
        from raftnow.firmware.gateway.wifi import Router

        router = Router(radio, config.gateway.wifi, config.gateway.wifi_password)
    partition = esp32.Partition.find(esp32.Partition.TYPE_DATA, label="raft")[0]
    garbage = IdleGc(gc.collect, _measure_heap)  # before the journal, whose reading leaves garbage
    watchdog.feed()
    driver = Driver(
        config,
        radio=faults or radio,
        journal=Journal(RingStorage(partition)),
        state_machine=config.new_state_machine(),
        identity=identity,
        files=Files(),
        clock_ms=supervisor.clock.now_ms,
        random_bytes=os.urandom,
        random_below=random_below,
        free_heap=garbage.free,
        restart=supervisor.restart,
        tuner=radio,
        router=router,
        faults=faults,
    )
    watchdog.feed()
    node = MainLoop(driver, radio, watchdog, garbage, led)
    driver.start()
    print("raftnow: node %d, up" % config.id)
    if driver.journal.bytes_max != config.bytes_max:
        print("raftnow: bytes_max cannot be changed, and stays", driver.journal.bytes_max)
    if driver.lost:
        print("raftnow: this node does not vote until the leader admits it:", driver.lost)
    return node


def _measure_heap() -> int:
    """Adapt the collector's threshold to the heap in use, and return the free heap in bytes."""
    gc.threshold(garbage_max(gc.mem_alloc()))  # mem_free also counts memory that Wi-Fi needs
    return gc.mem_free()


def _set_cpu_mhz(mhz: int) -> None:
    """Run the CPU at `mhz`. A slower chip keeps its default, which is its maximum."""
    try:
        freq(mhz * 1_000_000)
    except ValueError:
        pass


def _light(pin, is_low):
    """Switch off the LED at GPIO `pin`, and return a function that switches it.

    `is_low` means active low. Raises ConfigError if the GPIO does not exist.
    """
    try:
        led = Pin(pin, Pin.OUT, value=is_low)
    except ValueError as error:
        raise ConfigError("led is %d: %s" % (pin, error))
    return lambda on: led.value(on != is_low)


def _has_app():
    """Return True if the board has a local app file (firmware.apps.board_runner)."""
    return any(name in os.listdir("/") for name in _APPS)
