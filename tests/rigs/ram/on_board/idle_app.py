"""An app that only waits, so that `make ram` measures the node alone."""


async def main(cluster: object) -> None:
    await cluster.holder("pump")  # Loads the modules for locks.
    print("waits")
    async for _ in cluster.watch("lamp"):
        pass
