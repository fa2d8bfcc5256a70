"""Validation of the gateway's MQTT discovery messages with Home Assistant's own code.

Run `python -m tests.firmware.home_assistant` with a Python that has the package `homeassistant`.
Its dependencies differ from raftnow's, so CI runs it separately.
"""

import asyncio
import importlib
import json
import tempfile

from raftnow.host_ui.client.cluster_schema import COMPONENTS
from tests.portable.services.test_gateway_entities import Home

VALUES = {"a b": 3, "lamp": True, "goal": 21.5, "raw": b"\1", "ü/+#": "hello"}


def found():
    """Return {topic: discovery message} for all entity kinds, including keys that need escapes."""
    home = Home({component: {"component": component} for component in COMPONENTS})
    for key, value in VALUES.items():
        home.set(key, value)
    home.run(2000)
    return {topic: text for topic, text in home.broker.kept.items() if topic.startswith("homeas")}


async def main():
    from homeassistant.components.mqtt.discovery import TOPIC_MATCHER
    from homeassistant.core import HomeAssistant

    with tempfile.TemporaryDirectory() as folder:
        home = HomeAssistant(folder)  # needed to validate templates
        components = set()
        for topic, text in found().items():
            assert TOPIC_MATCHER.match(topic.removeprefix("homeassistant/")), topic
            component = topic.split("/")[1]
            components.add(component)
            module = importlib.import_module("homeassistant.components.mqtt." + component)
            message = json.loads(text)
            taken = module.DISCOVERY_SCHEMA(message)  # raises if invalid; drops unknown fields
            assert message.keys() <= taken.keys(), (topic, message.keys() - taken.keys())
        assert components == set(COMPONENTS)
        await home.async_stop(force=True)
    print("Home Assistant accepts all discovery messages")


if __name__ == "__main__":
    asyncio.run(main())
