"""Validation of the gateway's MQTT discovery messages with Home Assistant's own code.

Run `python -m tests.project.real_home_assistant` with a Python that has `homeassistant`,
`aiohasupervisor` and `paho-mqtt`. They conflict with raftnow's pins, so CI runs it separately.
"""

import asyncio
import importlib
import json
import tempfile

from raftnow.client.config import home_assistant
from raftnow.firmware.store.kvstore import AS_EPHEMERAL
from tests.support.portable.entity_testbed import EntityTestbed

VALUES = {"a b": 3, "lamp": True, "goal": 21.5, "raw": b"\1", "ü/+#": "hello"}


def entry_per_component(has_all_keys: bool) -> dict:
    """Return {component: entity entry}. Optional keys are included only if `has_all_keys`."""
    entries = {}
    for kind, component in home_assistant.COMPONENTS.items():
        entry = {"component": kind}
        for name in component.keys:
            if has_all_keys or name in component.required:
                # A final "~" is awkward on purpose: Home Assistant expands it in a topic.
                entry[name] = f"{kind}/{name}~"
        if "options" in component.required:
            entry["options"] = ["a", "b"]
        entries[kind] = entry
    return entries


def discovery_messages(has_all_keys):
    """Return {topic: discovery message} for all entity kinds, including keys that need escapes."""
    testbed = EntityTestbed(home_assistant.expand(entry_per_component(has_all_keys) | {"*": {}}))
    for key, value in VALUES.items():
        testbed.set(key, value)
    # Ephemeral keys are sensors.
    testbed.set("alive", True, AS_EPHEMERAL)
    testbed.set("load", 0.5, AS_EPHEMERAL)
    testbed.run(2000)
    retained = testbed.broker.retained
    return {topic: text for topic, text in retained.items() if topic.startswith("homeassistant/")}


def check_tables():
    """Compare the host's abbreviations and state classes with those of Home Assistant."""
    from homeassistant.components.mqtt.abbreviations import ABBREVIATIONS
    from homeassistant.components.sensor.const import DEVICE_CLASS_STATE_CLASSES

    assert all(ABBREVIATIONS[short] == name for name, short in home_assistant.ABBREVIATIONS.items())
    for name, allowed in DEVICE_CLASS_STATE_CLASSES.items():
        options = {"device_class": name.value, "unit_of_measurement": "°"}
        # If a device class allows no state class, the host must choose None.
        assert home_assistant.state_class(options) in (allowed or [None]), name


def options_of(module) -> set:
    """Return the names of the options that a component of Home Assistant takes."""
    schema = getattr(module, "DISCOVERY_SCHEMA_BASIC", module.DISCOVERY_SCHEMA)
    # Unwrap the chains of validators, down to the schema that lists the options.
    while hasattr(schema, "validators"):
        schema = next(inner for inner in schema.validators if hasattr(inner, "schema"))
    return {str(name) for name in schema.schema}


async def main():
    """Validate the discovery messages of every component with Home Assistant's own schemas."""
    from homeassistant.components.mqtt import discovery
    from homeassistant.core import HomeAssistant

    check_tables()

    with tempfile.TemporaryDirectory() as folder:
        # Templates can be validated only while a HomeAssistant object exists.
        hass = HomeAssistant(folder)
        components = set()
        minimal = discovery_messages(has_all_keys=False)
        complete = discovery_messages(has_all_keys=True)
        for topic, text in [*minimal.items(), *complete.items()]:
            assert discovery.TOPIC_MATCHER.match(topic.removeprefix("homeassistant/")), topic
            component = topic.split("/")[1]
            components.add(component)

            module = importlib.import_module("homeassistant.components.mqtt." + component)
            message = json.loads(text)
            discovery._replace_all_abbreviations(message)
            discovery._replace_topic_base(message)

            # The schema raises for an invalid value, but it ignores unknown options, so those are
            # checked separately.
            module.DISCOVERY_SCHEMA(message)
            offered = (
                home_assistant.COMMON_OPTIONS + " " + home_assistant.COMPONENTS[component].options
            )
            unknown = {*message, *offered.split()} - options_of(module)
            assert not unknown, (topic, unknown)
        assert components == set(home_assistant.COMPONENTS)
        await hass.async_stop(force=True)
    print("Home Assistant accepts all discovery messages")


if __name__ == "__main__":
    asyncio.run(main())
