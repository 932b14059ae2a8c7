"""Many jobs in a store that no engine reads.

submit-many-STORE: the commits in which `submit_many` stores the size's number of jobs, each with
    an id, a key and a tag.
tag-page-STORE: seconds for a page of the 100 jobs of one tag, while the size is the number of jobs
    in the store. The others have 1,000 other tags.
"""

from collections.abc import Sequence
from functools import partial
from time import perf_counter

from benchmarks.workers._serve import on_loop, serve
from benchmarks.workers.durable_steps import new_store
from holon_actors.durable import DurableEngine
from holon_actors.storage.addresses import store_at
from holon_actors.storage.store import Write

PAGE = 100  # jobs
_PAGES = 1_000  # that are timed
_FILLED_AT_ONCE = 10_000


async def submit_many(kind: str, jobs: int) -> float:
    """The number of commits."""
    commits = 0
    with new_store(kind) as url:
        store = store_at(url)
        commit = store.commit

        async def counted(writes: Sequence[Write]) -> Sequence[bool]:
            nonlocal commits
            commits += 1
            return await commit(writes)

        store.commit = counted  # type: ignore[method-assign]
        async with DurableEngine(store) as client:
            await client.submit_many(
                "work", range(jobs), id=str, key=lambda number: f"key-{number % 100}", tags="import"
            )
            assert await client.count(tag="import") == jobs
    return commits


async def tag_page(kind: str, jobs: int) -> float:
    """The shortest time for the page, which other load on the machine does not change."""

    def tag_of(number: int) -> str:
        is_wanted = number % max(jobs // PAGE, 1) == 0
        return "wanted" if is_wanted else f"tag-{number % 1_000}"

    with new_store(kind) as url:
        async with DurableEngine(url) as client:
            for start in range(0, jobs, _FILLED_AT_ONCE):
                numbers = range(start, min(start + _FILLED_AT_ONCE, jobs))
                await client.submit_many("work", numbers, tags=tag_of)
            times = []
            for _ in range(_PAGES):
                began = perf_counter()
                page = await client.jobs(PAGE, tag="wanted")
                times.append(perf_counter() - began)
                assert len(page) == min(PAGE, jobs)
    return min(times)


if __name__ == "__main__":
    serve(
        {
            f"{name}-{kind}": on_loop(partial(work, kind))
            for name, work in (("submit-many", submit_many), ("tag-page", tag_page))
            for kind in ("sqlite", "postgres")
        }
    )
