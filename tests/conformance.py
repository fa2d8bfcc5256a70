"""Static checks that the real implementations conform to `raft.interfaces`.

This file is never run. The type checker reads it, in `make lint` and in test_types.py, and rejects
a `return` whose value lacks a method of the protocol or has a different signature.
"""

from raftnow.firmware.faults import FaultyRadio
from raftnow.firmware.radio import espnow
from raftnow.firmware.storage.journal import Journal
from raftnow.firmware.store.kvstore import KeyValueStore
from raftnow.raft.interfaces import Radio, StateMachine, Storage


def state_machine(implementation: KeyValueStore) -> StateMachine:
    return implementation


def storage(implementation: Journal) -> Storage:
    return implementation


def radio(implementation: espnow.EspNowRadio | FaultyRadio) -> Radio:
    return implementation
