"""Saves the whole store in a text file, and restores it.

    {"cluster": name, "taken": UTC, "applied_index": log index, "values": {key: value}}

A value is an integer or a string. People may edit a backup.
"""

import json
import time

from raftnow.host_ui.client.files import open_private, read_text
from raftnow.host_ui.client.requests import DONE
from raftnow.host_ui.client.store_text import change_text, read_key
from raftnow.raft.kvstore import delete_command, set_command
from raftnow.tools.boards import BoardError

READ_S = 10
READS = 3  # if the store changes while we read it, we try again, at most so often
WRITE_S = 10
ROUNDS = 5


def take(link, cluster):
    """Read the store of `cluster`; returns the dict of a backup. It has all changes that were
    acknowledged before. Raises LinkError, BoardError."""
    index, values = read(link)
    return {
        "cluster": cluster.name,
        "taken": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime()),
        "applied_index": index,
        "values": values,
    }


def save(backup, path):
    """Write `backup` to the new file `path`. Raises BoardError."""
    text = json.dumps(backup, indent=1, ensure_ascii=False) + "\n"
    try:
        with open_private(path) as file:
            file.write(text.encode())
    except FileExistsError:
        raise BoardError("the file %s exists already: choose another name" % path) from None
    except OSError as error:
        raise BoardError("cannot write %s: %s" % (path, error.strerror)) from None


def load(path):
    """The store in the backup at `path`, as {key: value}. Raises BoardError."""
    try:
        values = json.loads(read_text(path))["values"]
        values = {read_key(key): value for key, value in values.items()}
        changes({}, values)
    except OSError as error:
        raise BoardError("cannot read %s: %s" % (path, error.strerror)) from None
    except (AttributeError, LookupError, RecursionError, TypeError, ValueError) as error:
        text = "%s is not a backup, or is damaged: %s"
        raise BoardError(text % (path, error)) from None
    return values


def read(link):
    """(applied index, newest store). Raises LinkError, BoardError."""
    for _ in range(READS):
        reading = link.read(link.wait_leader(READ_S), READ_S)
        if reading.values is not None:
            return reading.applied_index, reading.values
    text = "the store could not be read (%s): try again when it changes less often"
    raise BoardError(text % reading.reason)


def changes(present, wanted):
    """The commands that turn the store `present` into `wanted`: [(text for a person, command)].
    Commands that need more space come last. Raises ValueError if a value is not possible."""
    done = [
        (change_text(key, value, None), delete_command(key))
        for key, value in present.items()
        if key not in wanted
    ]
    commands = []
    for key, value in wanted.items():
        before = present.get(key)
        if before != value:
            command = set_command(key, value)
            grows = len(command) - (0 if before is None else len(set_command(key, before)))
            commands.append((grows, change_text(key, before, value), command))
    return done + [command[1:] for command in sorted(commands)]


def restore(link, wanted, on_progress):
    """Change the cluster's store to `wanted`, by ordinary commands.

    It changes only what is different, so it can be stopped and called again. `on_progress()` is
    called after each command. Raises BoardError, LinkError."""
    why = "another program is changing the same values"
    for _ in range(ROUNDS):
        todo = changes(read(link)[1], wanted)
        if not todo:
            return
        for _, data in todo:
            command = link.change(None, data, WRITE_S)
            if command.state == DONE:
                on_progress()
            else:
                why = command.text
    raise BoardError("the store does not have all values of the backup: %s. Try again" % why)
