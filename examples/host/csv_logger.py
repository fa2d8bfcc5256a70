"""Log each change of the store as a row of CSV. This script runs on your computer, not on a board.

    python csv_logger.py temp/ > temperatures.csv

The argument selects the keys that begin with it. A deleted key has an empty value.
"""

import asyncio
import csv
import sys
from datetime import datetime

import raftnow


async def main(prefix: str = "") -> None:
    async with raftnow.connect() as cluster:
        rows = csv.writer(sys.stdout, lineterminator="\n")
        rows.writerow(["time", "key", "value"])
        changes = cluster.watch(prefix=prefix)
        while True:
            try:
                async for key, value in changes:
                    rows.writerow([datetime.now().isoformat(timespec="seconds"), key, value])
                    sys.stdout.flush()
            except raftnow.Unavailable as error:  # changes may be missing; keep waiting for them
                print(error, file=sys.stderr)


if __name__ == "__main__":
    try:
        asyncio.run(main(*sys.argv[1:2]))
    except raftnow.Unavailable as error:
        sys.exit(str(error))
    except KeyboardInterrupt:
        pass
