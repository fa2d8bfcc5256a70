"""Checks with Home Assistant's own code that it accepts the messages with which it finds a cluster.

Run it with a Python that has the package `homeassistant`: `python -m tests.home_assistant`. That
needs other packages than raftnow, so GitHub runs it separately."""

import asyncio
import importlib
import json
import tempfile

from raftnow.raft.kvstore import set_command
from tests.portable.test_gateway import House

VALUES = {"a b": 3, "lamp": "on", "ü/+#": "hello"}


def found():
    """{topic: message} for all kinds of entities, some with names that are difficult in a topic."""
    house = House()
    for key, value in VALUES.items():
        house.at_leader(lambda raft, data: raft.propose(data), set_command(key, value))
    house.run(5000)
    return {topic: text for topic, text in house.broker.kept.items() if topic.startswith("homeas")}


async def main():
    from homeassistant.components.mqtt.discovery import TOPIC_MATCHER
    from homeassistant.core import HomeAssistant

    with tempfile.TemporaryDirectory() as folder:
        home = HomeAssistant(folder)  # which templates ask for
        components = set()
        for topic, text in found().items():
            assert TOPIC_MATCHER.match(topic.removeprefix("homeassistant/")), topic
            component = topic.split("/")[1]
            components.add(component)
            module = importlib.import_module("homeassistant.components.mqtt." + component)
            message = json.loads(text)
            taken = module.DISCOVERY_SCHEMA(message)  # raises; drops what it does not know
            assert message.keys() <= taken.keys(), (topic, message.keys() - taken.keys())
        assert components == {"binary_sensor", "number", "sensor", "switch", "text"}
        await home.async_stop(force=True)
    print("Home Assistant takes all of it")


if __name__ == "__main__":
    asyncio.run(main())
