"""Lists that collect what the nodes of a simulated world send from now on."""

from raftnow.raft.wire.framing import TYPE_AT


def record_frames(world, *kinds: int) -> list[bytes]:
    """Return a list that receives each frame of one of these types."""
    frames = []

    def note(frame):
        if frame[TYPE_AT] in kinds:
            frames.append(frame)

    world.add_listener(note)
    return frames


def record_times_us(world, kind: int) -> list[int]:
    """Return a list that receives the time of each frame of this type."""
    times_us = []

    def note(frame):
        if frame[TYPE_AT] == kind:
            times_us.append(world.now_us)

    world.add_listener(note)
    return times_us
