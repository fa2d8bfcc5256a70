"""The commands' procedures on a running cluster. They block, and the viewer uses none of them.

The single requests that they are made of are in client/operations/.

status/             reports cluster health, with advice
monitor/            follows a cluster for months
history/            the file that the monitor writes, and its readers
fault_tolerance.py  computes the fault tolerance, for status/
health_probe.py     checks that each node works
radio.py            reports link quality between the nodes
backup.py           backs up and restores the store
backup_record.py    holds the contents of a backup
removal.py          removes a dead node from the cluster and its file
upload.py           checks, sends and activates an app, or sends settings
firmware_trial.py   starts, judges and ends a trial of new firmware
hidden_keys.py      finds the keys that a change would hide from Home Assistant
settings.py         compares the nodes' settings with the cluster file, and changes them
settings_text.py    describes those differences
node_time.py        asks the nodes for the time of day
saved_time.py       carries the time of day over a restart of all nodes
"""

from typing import TypedDict


class Problem(TypedDict):
    """Something that is wrong with a cluster, and what to do about it."""

    message: str
    hint: str
