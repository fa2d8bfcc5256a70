"""The text of cluster.toml: first what the user may edit, then what raftnow maintains.

The user's part keeps its order and its comments. The table [state] is rewritten each time.
"""

import re
import tomllib
from collections.abc import Container, Mapping
from typing import Any

from raftnow.client.config import cluster_schema

# Only a file with a `token_base` has version 3. An older raftnow then refuses the file, instead of
# advising to remove that setting.
VERSION = 3
_WITHOUT_TOKEN_BASE = 2
# The values in this template are placeholders. Keep each section's comments below its header.
# tomlkit treats a comment above a header as part of the previous section, so it would insert new
# settings between the comment and the header.
_TEMPLATE = """\
# The settings of a raftnow cluster: see docs/reference/cluster-toml.md.
# This file has the cluster's secret, so keep it private, and back it up.
# After an edit, run 'raftnow config push'. It says which changes need 'raftnow flash' instead.
# Unless this is the nearest cluster.toml, name it in each command, with --cluster.

# The cluster's name, which must be the same on all boards. After a change, flash all of them.
name = ""

# The radio's data rate: "fast", or for more range "far" or "farthest".
rate = ""
# The radio channel on which new boards start. 'raftnow cluster set-channel' moves the cluster.
channel = 0
# The time zone of the nodes, like "Europe/Berlin".
timezone = ""
# Whether a plain ESP32 runs its flash at 80 MHz, which not every board can do.
fast_flash = false

# The next five settings are for a collector, which you need only to watch without a cable.
# With "access point", it opens a Wi-Fi network. With "station", it joins that of your router.
collector_wifi_mode = ""
collector_ssid = ""
collector_password = ""
# The collector's IP address, or "" to search for it, and its UDP port.
collector_address = ""
collector_port = 0

[settings]
# These apply to all nodes. For example, this line would show a node's role on the LED at GPIO 2:
# led = 2

[gateway]
# These connect the cluster to Home Assistant, by MQTT. For example:
# wifi = "my network"
# wifi_password = "its password"
# broker = "homeassistant.local"
# Home Assistant sees and sets only the keys that have an entry, like this one:
# entities.lamp.component = "switch"

[boards]
# Each board has a section, named by its MAC address. Delete it only if the board is gone for good.
# A node can have a name, like "shed". A node that sleeps must not vote.
"""
_STATE_HEADING = """\
# ------------------------------------------------------------------------------------------
# raftnow maintains everything below this line. Do not edit it.
# ------------------------------------------------------------------------------------------
"""
# The groups are the first two names in a table's header.
_HEADER = re.compile(r"""\s*\[\s*["']?(\w+)["']?\s*(?:\]|\.\s*["']?([\w-]*))""")


def migrate(document: dict[str, Any]) -> None:
    """Bring a parsed file to today's version, in place, and remove its `version`.

    A file that has any new name is left alone: a stray `password` may be meant for the broker.
    """
    if document.pop("version", 1) >= _WITHOUT_TOKEN_BASE:
        return
    state, boards = document.get("state"), document.get("boards", {})
    if not isinstance(state, dict) or not isinstance(boards, dict):
        return
    tables = [(document, cluster_schema.TOP), (state, cluster_schema.STATE)]
    tables += [(each, cluster_schema.BOARD) for each in boards.values() if isinstance(each, dict)]
    renames = [(table, *names) for table, section in tables for names in section.renamed.items()]
    if not any(new in table for table, _, new in renames):
        for table, old, new in renames:
            if old in table:
                table[new] = table.pop(old)


def _with_new_names(text: str) -> str:
    """Rename the settings of version 1 where they stand, so that they keep their comments."""
    top, *tables = re.split(r"(?m)^(?=[ \t]*\[)", text)
    for old, new in cluster_schema.TOP.renamed.items():
        top = re.sub(rf"""(?m)^([ \t]*["']?){old}(?=["']?\s*=)""", rf"\1{new}", top)
    text = "".join([top, *tables])
    for old, new in cluster_schema.BOARD.renamed.items():
        text = re.sub(rf"""\b{old}(?=["']?\s*=\s*(true|false))""", new, text)
    return text


def flatten(document: dict[str, Any]) -> dict[str, Any]:
    """Merge the table [state] of a valid file into the user's values, and return the result."""
    values = document | document["state"]
    del values["state"]

    # Each board has one table under [boards] and another under [state.boards]. Merge these too.
    board_states = document["state"].get("boards", {})
    boards = document.get("boards", {})
    values["boards"] = {mac: board | board_states[mac] for mac, board in boards.items()}
    return values


def text_of(values: dict[str, Any], old_text: str = "") -> str:
    """Return the text of a cluster file that holds `values` and keeps the comments of `old_text`.

    `values` has the form that `flatten` returns.

    Raises:
        ValueError: If the text would not read back as `values`.
    """
    import tomlkit  # Most commands only read the file.

    user_values = _select(values, cluster_schema.TOP, cluster_schema.BOARD)
    state = _select(values, cluster_schema.STATE, cluster_schema.BOARD_STATE)
    kept = _without_old_tables(old_text, values["boards"])
    document = tomlkit.parse(_with_new_names(kept) or _TEMPLATE)
    if "token_base" in state:
        user_values["version"] = VERSION
    elif "version" in document:
        user_values["version"] = _WITHOUT_TOKEN_BASE
    _update(document, user_values)
    for mac, board in values["boards"].items():
        _label_board(document.get("boards", {})[mac], board["id"])
    # Leave at most one blank line before each section header.
    users_part = re.sub(r"\n{3,}(?=\[)", "\n\n", tomlkit.dumps(document).rstrip())
    text = f"{users_part}\n\n{_STATE_HEADING}{tomlkit.dumps({'state': state})}"
    # tomlkit can misplace what it adds to a table that is written as dotted keys.
    if _meaning(tomllib.loads(text)) != _meaning(user_values | {"state": state}):
        raise ValueError("give each table a header, like [boards.MAC], in place of dotted keys")
    return text


def _meaning(value: object) -> object:
    """Return `value` without its empty tables, which a file may omit."""
    if not isinstance(value, dict):
        return value
    meanings = {name: _meaning(each) for name, each in value.items()}
    return {name: each for name, each in meanings.items() if each != {}}


def _select(
    values: dict[str, Any], top: cluster_schema.Section, board: cluster_schema.Section
) -> dict[str, object]:
    """Return the values that belong to one part of the file: the user's part, or [state].

    `top` is the schema of that part, and `board` is the schema of each board's table in it.
    """

    def select_settings(
        table: Mapping[str, object], section: cluster_schema.Section
    ) -> dict[str, object]:
        return {name: table[name] for name in section.settings if name in table}

    boards = {mac: select_settings(table, board) for mac, table in values["boards"].items()}
    return select_settings(values, top) | {"boards": boards}


def _without_old_tables(text: str, macs: Container[str]) -> str:
    """Return `text` without [state], and without the tables of boards other than `macs`.

    Their comment lines are kept, because they may be about the next table.
    """
    kept = []
    is_old = False
    for line in text.replace(_STATE_HEADING, "").splitlines(keepends=True):
        if header := _HEADER.match(line):
            is_removed = header[1] == "boards" and header[2] and header[2] not in macs
            is_old = header[1] == "state" or is_removed
        if not is_old or line.lstrip().startswith("#"):
            kept.append(line)
    return "".join(kept)


def _label_board(section: object, node: int) -> None:
    """Add a comment like `# node 3` to a board's header, unless the user has a comment there."""
    from tomlkit.items import Table

    if not isinstance(section, Table):
        return
    old_comment = section.trivia.comment
    is_by_user = old_comment and not re.fullmatch(r"# node \d+|# the collector", old_comment)
    if not is_by_user:
        section.comment(f"node {node}" if node else "the collector")


def _update(old: dict[str, Any], new: Mapping[str, object]) -> None:
    """Update the TOML table `old` in place to the values of `new`, preserving comments."""
    for name in old.keys() - new.keys():
        del old[name]
    for name, value in new.items():
        if name in old and isinstance(value, dict):
            _update(old[name], value)
        elif name not in old or old[name] != value:
            old[name] = value
