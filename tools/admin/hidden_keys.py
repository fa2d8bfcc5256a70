"""Which keys vanish from Home Assistant if a gateway gets other entries or other firmware."""

import contextlib
import json
from collections.abc import Collection, Mapping
from typing import TYPE_CHECKING, Any

from raftnow.client.config.cluster_config import ClusterConfig
from raftnow.client.connection.link import Link
from raftnow.client.connection.tasks import complete
from raftnow.client.errors import UserError
from raftnow.client.text.advice import command_line
from raftnow.firmware.home_assistant.entries import entry_of
from raftnow.tools.admin import backup

if TYPE_CHECKING:
    from raftnow.firmware.config.gateway import EntityEntry

type Entries = dict[str, EntityEntry]
# Firmware that the cluster file does not record may be so old that it implies this entry.
ALL_KEYS: Entries = {"*": {}}
_ENTRIES = 'an entry for each key, or entities."*" = {} for all, under [gateway]'
NO_ENTRY = f"the gateway shows no key, because none has an entry: add {_ENTRIES}"


def has_no_entry(cluster: ClusterConfig) -> bool:
    return bool(cluster.gateway) and not cluster.gateway.get("entities")


def read_keys(link: Link) -> list[str] | None:
    """Return the keys of the store, or None if it cannot be read."""
    with contextlib.suppress(UserError):
        return [key for key, _ in complete(backup.read_store(link)).items()]


def entries_in(settings: Mapping[str, Any]) -> Entries | None:
    """Return the entries in a node's `settings`, or None if it cannot be the gateway."""
    return settings["gateway"].get("entities", {}) if settings.get("gateway") else None


def warnings(changes: Collection[tuple[Entries, Entries]], keys: list[str] | None) -> list[str]:
    """Return a warning if any of `changes`, which are (before, after), hides any of `keys`.

    If the keys are unknown, the names of the entries stand for them.
    """
    hidden = {
        key
        for before, after in changes
        for key in (before | after if keys is None else keys)
        if "exclude" in entry_of(key, after) and "exclude" not in entry_of(key, before)
    }
    if not hidden:
        return []
    names = ", ".join(json.dumps(key, ensure_ascii=False) for key in sorted(hidden))
    text = f"Home Assistant will no longer see or set these keys: {names}."
    if keys is None:
        text = f"The store could not be read. Home Assistant may lose keys that match {names}."
    return [f"{text} To keep them, first add {_ENTRIES}, and run {command_line('config push')}."]
