"""Static checks that the real implementations conform to the interfaces of raft and firmware.

This file is never run. The type checker reads it in `make lint`, and rejects a `return` whose value
lacks a method of the protocol or has a different signature.
"""

from raftnow.firmware import interfaces
from raftnow.firmware.apps.interfaces import CrashCounter
from raftnow.firmware.board.crashes import Crashes
from raftnow.firmware.board.hardware import BoardHardware
from raftnow.firmware.flash.journal import Journal
from raftnow.firmware.interfaces import Radio, Storage
from raftnow.firmware.services.fault_injection import FaultyRadio
from raftnow.firmware.store.kvstore import KeyValueStore
from raftnow.raft.interfaces import StateMachine


def type_check_state_machine(implementation: KeyValueStore) -> StateMachine:
    return implementation


def type_check_storage(implementation: Journal) -> Storage:
    return implementation


def type_check_radio(implementation: FaultyRadio) -> Radio:
    return implementation


def type_check_hardware(implementation: BoardHardware) -> interfaces.Hardware:
    return implementation


def type_check_crash_counter(implementation: Crashes) -> CrashCounter:
    return implementation
