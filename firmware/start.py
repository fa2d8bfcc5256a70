"""Starts the firmware: reads the config, then sets up the board as a member or a collector."""

import gc
import os
import time

import esp32
from machine import Pin

from raftnow.firmware.config import ConfigError, load
from raftnow.firmware.driver import Driver
from raftnow.firmware.health import supervisor
from raftnow.firmware.led import Led
from raftnow.firmware.membership.identity import ChipIdentity
from raftnow.firmware.node import Node
from raftnow.firmware.radio.espnow import EspNowRadio, random_below
from raftnow.firmware.storage.base import JournalDamaged
from raftnow.firmware.storage.files import Files
from raftnow.firmware.storage.journal import Journal
from raftnow.firmware.storage.ring_storage import RingStorage

_APPS = ("app.py", "app.mpy")


def start(collect):
    """Set up this node in the role that its config says. `collect(config)` runs a collector.

    Returns (`run`, None), where `run()` does not return. Or (None, why) if a restart would not
    help: then the board stays at the prompt, where mpremote can reach it.
    """
    try:
        config = load()
        print("raftnow: role %s, channel %d" % (config.role, config.channel))
        if config.role == "collector":
            return lambda: collect(config), None
        node = start_node(config)
    except ConfigError as error:
        return None, "config: %s" % error
    except JournalDamaged as error:
        return None, "the journal cannot be used, so this node does not take part: %s" % error
    return lambda: _run(node), None


def _run(node):
    """Run the node, and beside it the app that this node is to run, if there is one."""
    replica, apps = node.driver.replica, node.driver.apps
    is_start = True
    try:
        while True:
            if apps.runs or _has_app():
                # With asyncio, which only apps need.
                from raftnow.firmware.apps.board_runner import BoardPlatform

                BoardPlatform(node, replica, apps, is_start).run_until_replaced()
            else:
                apps.started("")
                node.run(apps.runs)
            is_start = False
    finally:
        node.stop()


def start_node(config):
    """Start this node as a member of the cluster; returns its `firmware.node.Node`. Raises
    ConfigError if the LED's GPIO does not exist."""
    led = None if config.led < 0 else Led(_light(config.led, config.led_low))
    watchdog = supervisor.start_watchdog(config.watchdog_s)
    identity = ChipIdentity()
    channel = identity.channel() or config.channel
    radio = EspNowRadio(channel, txpower=config.txpower, rate=config.rate)
    faults = None
    if config.faults:  # the driver then reaches the radio through it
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
        free_heap=gc.mem_free,
        restart=supervisor.restart,
        tuner=radio,
        router=router,
        faults=faults,
    )
    watchdog.feed()
    node = Node(driver, radio, watchdog, led)
    driver.start()
    print("raftnow: node %d, up" % config.id)
    if driver.lost:
        print("raftnow: this node does not vote until the leader lets it in:", driver.lost)
    return node


def _light(pin, is_low):
    """A function that switches the LED at GPIO `pin`, which is off at first. `is_low`: the LED is
    on while the pin is low. Raises ConfigError if there is no such GPIO."""
    try:
        led = Pin(pin, Pin.OUT, value=is_low)
    except ValueError as error:
        raise ConfigError("led is %d: %s" % (pin, error))
    return lambda on: led.value(on != is_low)


def _has_app():
    """True if this node has an app of its own (firmware.apps.board_runner)."""
    return any(name in os.listdir("/") for name in _APPS)
