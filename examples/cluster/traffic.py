"""Find the slow pages of a web server in the logs that `make_logs.py` writes.

python examples/cluster/traffic.py logs                        # in this process
python examples/cluster/traffic.py logs tcp://127.0.0.1:7400   # on the workers of a coordinator
python examples/cluster/traffic.py logs dask://127.0.0.1:8786  # on a Dask cluster
"""

import asyncio
import sys
from collections import Counter
from collections.abc import AsyncIterator
from pathlib import Path

from holon_actors import flow
from holon_actors.distributed import Coordinator, CoordinatorClient

STEP_MS = 10  # the width of a histogram bucket


@flow(pure=True)
def histograms(file: str) -> dict[str, dict[int, int]]:
    """Count the requests in a log file by path and latency."""
    found: dict[str, Counter[int]] = {}
    with Path(file).open() as log:
        for line in log:
            _, took_ms, path = line.split()
            found.setdefault(path, Counter())[int(float(took_ms) // STEP_MS)] += 1
    return {path: dict(counts) for path, counts in found.items()}


async def results(files: list[str], where: str) -> AsyncIterator[dict[str, dict[int, int]]]:
    if not where:
        for file in files:
            yield histograms(file)
        return
    on_dask = where.startswith("dask:")
    async with Coordinator(backend=where) if on_dask else CoordinatorClient([where]) as cluster:
        async for each in cluster.map(histograms, files):
            yield each


async def main(files: list[str], where: str = "") -> None:
    pages: dict[str, Counter[int]] = {}
    async for found in results(files, where):
        for path, counts in found.items():
            pages.setdefault(path, Counter()).update(counts)
    for path, counts in sorted(pages.items()):
        print(f"{path:<18} {counts.total():>9,} requests, 95% within {within(counts, 0.95)} ms")


def within(counts: Counter[int], share: float) -> int:
    """Return the latency in milliseconds at the quantile `share`."""
    left = share * counts.total()
    for step in sorted(counts):
        left -= counts[step]
        if left <= 0:
            return (step + 1) * STEP_MS
    return 0


if __name__ == "__main__":
    logs = sorted(map(str, Path(sys.argv[1]).resolve().glob("*.log")))
    asyncio.run(main(logs, *sys.argv[2:]))
