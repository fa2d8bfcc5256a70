"""Tells whether two simulated runs were the same."""

from hashlib import blake2b

from raftnow.tools.sim.world import World


def digest_of(world: World) -> str:
    """Return 32 hex digits that depend on the frames, the writes and the number of events."""
    digest = blake2b(b"".join(world.sent), digest_size=16)
    digest.update(repr((world.events, world.now_us, world.history.proposals)).encode())
    return digest.hexdigest()
