"""The model of `examples/search`: queries per second through its batched flow, or called directly
with full batches and a thread for each core.
"""

import asyncio
import os
import sys
from pathlib import Path
from time import perf_counter

from benchmarks.workers._serve import options, serve, warm_up_size
from holon_actors import Engine

sys.path.append(str(Path(__file__).parents[2] / "examples" / "search" / "src"))

from search.embedding import MiniLM, embed, embed_all
from search.settings import Settings

CALLERS = 64
BATCH = 32


def queries(count: int) -> list[str]:
    """Return different texts of about the same length."""
    return [f"what happens to job {n} when its worker is restarted" for n in range(count)]


def direct(count: int) -> float:
    """Queries per second without an engine."""
    model = MiniLM(Settings.model, threads=os.cpu_count() or 1)
    for texts in map(queries, (warm_up_size(count), count)):
        started = perf_counter()
        for start in range(0, len(texts), BATCH):
            embed_all(texts[start : start + BATCH], model=model)
    return count / (perf_counter() - started)


async def batched(count: int) -> float:
    """Queries per second of callers who each wait for one result at a time."""

    async def caller(texts: list[str]) -> None:
        while texts:
            await engine.execute(embed, texts.pop())

    async with Engine() as engine:
        await engine.prepare(embed)
        for texts in map(queries, (warm_up_size(count), count)):
            started = perf_counter()
            await asyncio.gather(*(caller(texts) for _ in range(CALLERS)))
        return count / (perf_counter() - started)


if __name__ == "__main__":
    serve({"stage-model": direct if "direct" in options() else lambda n: asyncio.run(batched(n))})
