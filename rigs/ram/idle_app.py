"""An app that only waits, so that `make ram` measures the node alone."""


async def main(cluster):
    await cluster.holder("pump")  # this loads the modules for locks
    print("waits")
    async for _ in cluster.watch("lamp"):
        pass
