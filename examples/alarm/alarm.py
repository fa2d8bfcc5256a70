"""A home alarm: a door sensor on a battery, a panel with a keypad, a siren and a fire sensor.

On the keypad, 1234* arms it and 1234# disarms it. The nodes are named panel, siren, kitchen and
door. Flash the door with `--may-be-offline`, so that it may sleep. A fire sensor that does not
answer counts as a fire, and sounds the siren until it answers again.

It needs bme280.py, from the package micropython-bme280 on PyPI, in a folder `lib` beside this file.
`make demo EXAMPLE=alarm` fetches that, and starts the demo.
"""

import asyncio

import esp32
import machine
from bme280 import BME280  # type: ignore[the user installs it]
from keypad import Keypad
from machine import I2C, PWM, Pin

import raftnow

CODE = "1234"
FIRE_CELSIUS = 50
FAILURES_MAX = 5  # readings in a row
LED = 2
HORN = 4
SCL = 22
SDA = 21
REED = 33
RETRY_MS = 5_000
REPORT_MS = 3_600_000

# The values of the key "state".
DISARMED = "disarmed"
ARMED = "armed"
INTRUDER = "intruder"


async def run_door(cluster):
    """Report the door, and sleep until it moves. A power cut loses an unreported opening."""
    reed = Pin(REED, Pin.IN, Pin.PULL_UP)  # The pin reads 1 while the door is open.
    rtc = machine.RTC()
    is_open = reed.value()
    # RTC memory survives deep sleep, and is empty after a power cut.
    was_open, has_opened = rtc.memory() or (False, False)
    if not was_open and (is_open or machine.wake_reason() == machine.EXT0_WAKE):
        has_opened = True  # Counts even if the door has closed again during the boot.

    sleep_ms = REPORT_MS
    try:
        if has_opened:
            await cluster.cas("state", ARMED, INTRUDER)
            has_opened = False
        # The key expires if the battery is flat.
        await cluster.set("door", "open" if is_open else "shut", ttl=2 * REPORT_MS // 1000)
    except (raftnow.Unavailable, raftnow.Indeterminate):
        sleep_ms = RETRY_MS

    rtc.memory(bytes([is_open, has_opened]))
    esp32.wake_on_ext0(reed, not is_open)
    machine.deepsleep(sleep_ms)


async def show_state(cluster):
    led = Pin(LED, Pin.OUT, value=0)
    try:
        async for _, state in cluster.watch("state"):
            led.value(state in (ARMED, INTRUDER))
    finally:  # the app was replaced or has failed
        led.off()


async def run_panel(cluster):
    asyncio.create_task(show_state(cluster))
    keypad = Keypad()
    while True:
        typed = ""
        while (key := await keypad.key()) not in "*#":
            # Keep one key more than the code has, so that a longer input does not match.
            typed = (typed + key)[-len(CODE) - 1 :]
        try:
            if typed != CODE:
                print("wrong code")
            else:
                await cluster.set("state", ARMED if key == "*" else DISARMED)
        except (raftnow.Unavailable, raftnow.Indeterminate):
            print("no quorum: try again")


async def run_siren(cluster):
    horn = PWM(Pin(HORN), freq=880, duty_u16=0)
    try:
        while True:
            is_fire = await cluster.get("fire", stale=True)
            is_intruder = await cluster.get("state", stale=True) == INTRUDER
            horn.duty_u16(32768 if is_fire or is_intruder else 0)
            await asyncio.sleep(0.25)
    finally:  # the app was replaced or has failed
        horn.deinit()


async def report_fire(cluster, is_fire):
    """The key outlives this node, which the fire may destroy."""
    try:
        if is_fire != await cluster.get("fire"):
            await cluster.set("fire", is_fire)
    except (raftnow.Unavailable, raftnow.Indeterminate):
        print("no quorum")


async def run_kitchen(cluster):
    """Look for a fire. A sensor that stays silent counts as one: its wires may have burnt."""
    i2c = I2C(0, scl=Pin(SCL), sda=Pin(SDA))
    sensor = None
    failures = 0
    while True:
        try:
            sensor = sensor or BME280(i2c=i2c)
            centidegrees, _, _ = sensor.read_compensated_data()
        except OSError as error:
            print("the fire sensor does not answer:", error)
            failures += 1
            if failures >= FAILURES_MAX:
                await report_fire(cluster, True)
        else:
            failures = 0
            await report_fire(cluster, centidegrees / 100 > FIRE_CELSIUS)
        await asyncio.sleep(1)


async def main(cluster):
    jobs = {"door": run_door, "panel": run_panel, "siren": run_siren, "kitchen": run_kitchen}
    if cluster.node.name in jobs:
        await jobs[cluster.node.name](cluster)
