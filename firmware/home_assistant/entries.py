"""Finding a key's entry in the gateway's settings (firmware.config.gateway)."""

from raftnow.firmware.store.encoding import TEST_PREFIX

TYPE_CHECKING = False
if TYPE_CHECKING:
    from raftnow.firmware.config.gateway import EntityEntry


def entry_of(key: str, entities: dict[str, EntityEntry]) -> EntityEntry:
    """Return the settings of `key`: its own entry, or the longest match such as "shed/*".

    A key without either is excluded.
    """
    if key.startswith(TEST_PREFIX):
        return {"exclude": True}
    longest_prefix = ""
    for name in entities:
        if len(name) > len(longest_prefix) and name[-1] == "*" and key.startswith(name[:-1]):
            longest_prefix = name
    return entities.get(key, entities.get(longest_prefix, {"exclude": True}))
