"""Simulated apps that compete for one lock, and the check of their mutual exclusion.

They drive firmware.services.leases as firmware.api.lock does, but without asyncio. A holder that
loses the lock stays inside for the whole margin, so each loss tests the guaranteed worst case.
"""

from random import Random

from raftnow.firmware.services.leases import CHECK_MS, MARGIN_MS, LockClaim
from raftnow.firmware.store.encoding import LOCK
from raftnow.firmware.store.kvstore import delete_command, set_command, while_held

MUTUAL_EXCLUSION = "mutual exclusion"  # the name of the property
KEY = LOCK + b"pump"
TTLS_MS = (1000, 2000)
_GRACE_US = 1000 * (CHECK_MS + MARGIN_MS)


class Holder:
    """An app that takes the lock, writes under it, leaves and begins again, across restarts.

    Attributes:
        node: The node that it runs on.
        keeps_running: Set it to False to end the app.
    """

    hold_mean_s = 4.0
    write_share = 0.03  # of its polls while it is inside

    def __init__(self, world, node, ttls_ms: tuple[int, ...] = TTLS_MS) -> None:
        self.keeps_running = True
        self._world = world
        self.node = node
        self._ttls_ms = ttls_ms
        self._random = Random("%d/holder %d" % (world.seed, node.id))
        self._claim: LockClaim | None = None
        self._boot = 0  # in which `_claim` was made
        self.valid_us = 0  # when it last found its lease valid, on `_real_us`
        self._leave_us = 0  # likewise
        self._is_lost = False
        world.at(world.now_us, self._poll, True)

    @property
    def token(self) -> int:
        """The fencing token while the app is inside, otherwise 0."""
        claim, node = self._claim, self.node
        is_running = node.alive and node.boots == self._boot
        return claim.token if is_running and claim is not None and claim.index else 0

    @property
    def is_rejected(self) -> bool:
        """True if the store had no space for the lock."""
        return self._claim is not None and self._claim.is_full

    def _real_us(self) -> int:
        return self._world.now_us + self._world.skipped_us

    def _wake(self) -> None:
        self._world.at(self.node.time_us, self._poll, False)

    def _poll(self, repeats: bool) -> None:
        world, node = self._world, self.node
        if node.alive and node.busy_until_us > world.now_us:
            world.at(node.busy_until_us, self._poll, repeats)
            return
        if node.alive:
            node.wake_up(world.now_us)
            self._run(node.leases)
            if node.running.idle_ms() <= 0:
                world.touch(node.id, lambda raft: None)
        if repeats and self.keeps_running:
            world.at(world.now_us + 1000 * CHECK_MS, self._poll, True)

    def _run(self, leases) -> None:
        claim, now_us = self._claim, self._real_us()
        if not self.keeps_running:
            leases.release_all()
        elif claim is None or claim not in leases.claims:  # after a restart, or the end of an app
            self._claim = leases.claim(KEY, self._random.choice(self._ttls_ms), self._wake)
            self._boot, self._is_lost = self.node.boots, False
        elif not claim.token and not claim.is_full:
            if leases.enter(claim):
                self._check_entry()
                self.valid_us = now_us
                self._leave_us = now_us + int(1e6 * self._random.expovariate(1 / self.hold_mean_s))
        elif claim.is_full or now_us >= self._leave_us:
            leases.release(claim)
            self._claim = None
        elif self._is_lost or not leases.is_valid(claim):
            self._world.checks.counts["locks lost"] += not self._is_lost
            self._is_lost, self._leave_us = True, self.valid_us + _GRACE_US
        else:
            self.valid_us = now_us
            if self._random.random() < self.write_share:
                self._write(leases, claim)

    def _write(self, leases, claim: LockClaim) -> None:
        """Write to a key that other clients use too: under the lock, or as an ephemeral key."""
        command = set_command("lamp", "holder %d" % self._world.now_us)
        command = self._random.choice(
            (
                while_held(KEY, claim.lease, command),
                leases.as_ephemeral(command),
                leases.as_owner(delete_command("lamp")),
            )
        )
        self._world.recorded(self.node).propose(command, lambda *result: None)

    def _check_entry(self) -> None:
        """Check that every other holder has left, or was paused for longer than the margin."""
        world, checks = self._world, self._world.checks
        checks.counts["locks"] += 1
        highest, checks.token = checks.token, max(checks.token, self.token)
        if world.now_us < checks.clocks_wrong_until_us + 2000 * max(TTLS_MS):
            return  # a clock jump violates the bound on drift
        if self.token <= highest:
            template = "node %d enters with token %d, after a holder with token %d"
            checks.broken(MUTUAL_EXCLUSION, template, self.node.id, self.token, highest)
        for other in world.holders:
            if other is not self and other.token and self._real_us() < other.valid_us + _GRACE_US:
                template = "node %d enters while node %d holds the lock"
                checks.broken(MUTUAL_EXCLUSION, template, self.node.id, other.node.id)
