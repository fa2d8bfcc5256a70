"""A testbed whose nodes are used as an app uses them: through `Cluster` and coroutines."""

import asyncio

import raftnow
from raftnow.firmware.api.backend import Backend
from tests.support.portable.testbed import running_testbed

# The apps' tasks run at this interval.
TURN_MS = 5


class Nodes:
    """Three nodes. `nodes[node_id]` is the `Cluster` that the app of that node gets."""

    def __init__(self, **settings):
        self.testbed = running_testbed(**settings)
        self.isolate = self.testbed.isolate
        self.clusters = {}
        for node_id in self.testbed.nodes:
            self.start_app(node_id)

    def __getitem__(self, node_id):
        return self.clusters[node_id]

    def start_app(self, node_id):
        self.clusters[node_id] = raftnow.Cluster(Backend(self.testbed[node_id].driver.replica))

    def restart(self, node_id):
        self.testbed.boot(node_id)
        self.start_app(node_id)

    def run(self, ms):
        for _ in range(ms):
            self.testbed.run(1)
            for cluster in self.clusters.values():
                cluster._backend.wake_tasks()

    def leader(self):
        return self.testbed.leader().number

    def follower(self):
        return self.testbed.follower()

    async def sleep(self, ms):
        """Wait for `ms` of the nodes' time. Only for coroutines that `do` runs."""
        until_ms = self.testbed.now_ms + ms
        while self.testbed.now_ms < until_ms:
            await asyncio.sleep(0)

    def do(self, coroutine, ms=400):
        """Run the nodes until `coroutine` finishes, at most for `ms`, and return its result."""

        async def result_or_error():
            try:
                return await coroutine, None
            except Exception as error:
                return None, error

        async def run_app_and_nodes():
            task = asyncio.create_task(result_or_error())
            for _ in range(ms // TURN_MS):
                # Let the app's tasks run, including any that they wake in turn.
                for _ in range(8):
                    await asyncio.sleep(0)
                if task.done():
                    break
                self.run(TURN_MS)
            assert task.done(), "the app still waits"
            return await task

        result, error = asyncio.run(run_app_and_nodes())
        if error is not None:
            raise error
        return result


async def together(*coroutines):
    return await asyncio.gather(*coroutines)
