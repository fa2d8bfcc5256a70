"""An app of `make ram` that sleeps at the deepest nesting at which the node still runs."""

import asyncio
import sys
import time

import micropython

from raftnow.firmware.apps.run import STACK_BYTES
from raftnow.firmware.apps.trial_and_rollback import AppManager


def stack_use() -> int:
    return micropython.stack_use()


def sleep_deeply(ms: int) -> None:
    own_bytes = micropython.stack_use()
    call_bytes = stack_use() - own_bytes
    # Recurse while two more calls fit: this function, and the sleep (up to 64 bytes larger).
    if own_bytes + 2 * call_bytes + 64 <= STACK_BYTES:
        sleep_deeply(ms)
    else:
        time.sleep_ms(ms)


async def main(cluster: object) -> None:
    while not await cluster.get("pause", 0, stale=True):
        sleep_deeply(200)
        await asyncio.sleep(0.05)
    # `deploy` must not be loaded yet. The push should import it while the app sleeps.
    assert "raftnow.firmware.apps.deploy" not in sys.modules
    assert cluster._replica.find(AppManager)._deployment is None  # noqa: SLF001
    print("sleeps until it is replaced")
    sleep_deeply(3_600_000)
