"""A custom state machine: a replicated schedule of a lamp's brightness over the day."""

from binascii import crc32
from struct import pack, unpack

from raftnow.raft.message import BAD_COMMAND, COMMITTED, FULL

TIMES_MAX = 48
FORGET = 255


def set_command(minute, percent):
    """Encode a command that sets the brightness to `percent` from `minute` of the day on.

    With FORGET as `percent`, the command deletes the schedule's entry for that minute.
    """
    if not 0 <= minute < 1440 or not (0 <= percent <= 100 or percent == FORGET):
        raise ValueError("a plan has a minute 0..1439 and 0..100 percent")
    return pack("<HB", minute, percent)


class LampPlan:
    """The schedule: the minutes of the day at which the brightness changes, and its new value."""

    def __init__(self):
        self.plan = {}

    def check(self, command):
        if len(command) != 3:
            return BAD_COMMAND
        minute, percent = unpack("<HB", command)
        return COMMITTED if minute < 1440 and (percent <= 100 or percent == FORGET) else BAD_COMMAND

    def apply(self, command):
        if self.check(command) != COMMITTED:
            return BAD_COMMAND
        minute, percent = unpack("<HB", command)
        if percent == FORGET:
            self.plan.pop(minute, None)
        elif minute not in self.plan and len(self.plan) == TIMES_MAX:
            return FULL
        else:
            self.plan[minute] = percent
        return COMMITTED

    def get(self, minute):
        return self.plan.get(minute)

    def snapshot(self):
        return b"".join([set_command(minute, self.plan[minute]) for minute in sorted(self.plan)])

    def restore(self, data):
        fresh = LampPlan()
        for at in range(0, len(data), 3):
            fresh.apply(data[at : at + 3])
        if fresh.snapshot() != data:
            raise ValueError("not the snapshot of a LampPlan")
        self.plan = fresh.plan

    def digest(self):
        return crc32(self.snapshot()) & 0x3FFFFFFF
