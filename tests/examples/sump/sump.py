"""The holder of a lock monitors a sump, and sends an alert when that is full."""

import asyncio
import json

import network
import requests
from machine import ADC

with open("defaults.json") as file:
    DEFAULTS = json.load(file)


async def setting(cluster, name):  # change it with: raftnow set setting/level 0.6
    return await cluster.get("setting/" + name, DEFAULTS[name], stale=True)


def send_alert(url, text):
    """Return True if the server has accepted the alert."""
    try:
        response = requests.post(url, data=text, timeout=5)
    except (OSError, ValueError) as error:  # ValueError: the server has hung up
        print("the alert was not sent:", error)
        return False
    response.close()
    return response.status_code < 300


async def main(cluster):
    network.WLAN(network.STA_IF).connect("home", "password")
    sensor = ADC(34)
    is_reported = False
    async with cluster.lock("sump"):
        while True:
            excess = sensor.read_u16() / 65535 - await setting(cluster, "level")
            if excess < -0.05:  # well below the level, so that noise does not repeat the alert
                is_reported = False
            elif excess > 0 and not is_reported:
                is_reported = send_alert(await setting(cluster, "url"), "the sump is full")
            await asyncio.sleep(1)
