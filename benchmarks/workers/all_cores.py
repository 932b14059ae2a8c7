"""CPU-bound items on two workers: a `map` beside the executors, and thread actors beside Pykka.

The first option is an item's CPU time in microseconds, or "mixed". The second says who runs it.
"""

import asyncio
import sys
from collections.abc import Awaitable, Callable
from concurrent.futures import Executor, ProcessPoolExecutor, ThreadPoolExecutor
from functools import partial
from random import Random
from time import perf_counter, process_time, thread_time
from typing import Any

import pykka

from benchmarks.workers._serve import options, serve, warm_up_size
from holon_actors import Actor, Engine, blocking, flow

WORKERS = 2
LIST_SIZE = 10
Items = list[float]
Clock = Callable[[], float]


def compute(seconds: float) -> float:
    """Run Python code for this much CPU time."""
    ends_at = thread_time() + seconds
    while thread_time() < ends_at:
        sum(step % 7 for step in range(100))
    return seconds


in_process = flow(compute, isolation="process", max_concurrency=WORKERS)
in_processes = in_process.map()
in_threads = flow(compute, isolation="thread").map(concurrency=WORKERS)


@flow
def in_lists(items: Items) -> list[Items]:
    """Cut the items into lists, as the manual advises for small ones."""
    return [items[start : start + LIST_SIZE] for start in range(0, len(items), LIST_SIZE)]


@flow(isolation="process", max_concurrency=WORKERS)
def compute_all(items: Items) -> Items:
    """Compute the items of one list."""
    return [compute(item) for item in items]


@flow
def join(parts: list[Items]) -> Items:
    """Return the results of all lists as one."""
    return [result for part in parts for result in part]


in_process_lists = in_lists | compute_all.map() | join


class HolonComputer(Actor):
    """Computes each message."""

    def receive(self, message: float, sender: Any) -> float:
        return compute(message)


class PykkaComputer(pykka.ThreadingActor):
    """Computes each message."""

    def on_receive(self, message: float) -> float:
        return compute(message)


def _time(run: Callable[[Items], object], items: Items, clock: Clock) -> float:
    run(items[: max(WORKERS, warm_up_size(len(items)))])
    started = clock()
    run(items)
    return clock() - started


def _on_executor(
    new_executor: Callable[[int], Executor], items: Items, clock: Clock, chunk_size: int = 1
) -> float:
    with new_executor(WORKERS) as executor:
        return _time(
            lambda part: list(executor.map(compute, part, chunksize=chunk_size)), items, clock
        )


def _on_engine(run: Callable[[Engine, Items], Awaitable[Any]], items: Items, clock: Clock) -> float:
    async def measure() -> float:
        async with Engine() as engine:
            await run(engine, items[: max(WORKERS, warm_up_size(len(items)))])
            started = clock()
            assert await run(engine, items) == items
            return clock() - started

    return asyncio.run(measure())


def _call_each(engine: Engine, items: Items) -> Awaitable[Any]:
    return asyncio.gather(*(engine.execute(in_process, item) for item in items))


def _tell_in_turn(actors: list[Any], items: Items) -> None:
    for index, item in enumerate(items):
        actors[index % WORKERS].tell(item)
    for actor in actors:
        actor.ask(0.0, timeout=60)


def _on_holon_actors(items: Items, clock: Clock) -> float:
    with blocking.ActorSystem("bench") as system:
        actors = [system.spawn(HolonComputer, dispatcher="thread") for _ in range(WORKERS)]
        return _time(partial(_tell_in_turn, actors), items, clock)


def _ask_all(pool: Any, items: Items) -> None:
    asks = [pool.ask_future(item, timeout=60) for item in items]
    assert [ask.result() for ask in asks] == items


def _on_holon_pool(routing: str, items: Items, clock: Clock) -> float:
    with blocking.ActorSystem("bench") as system:
        pool = system.spawn_pool(HolonComputer, size=WORKERS, routing=routing, dispatcher="process")
        return _time(partial(_ask_all, pool), items, clock)


def _on_pykka(items: Items, clock: Clock) -> float:
    actors = [PykkaComputer.start() for _ in range(WORKERS)]
    try:
        return _time(partial(_tell_in_turn, actors), items, clock)
    finally:
        pykka.ActorRegistry.stop_all()


WAYS: dict[str, Callable[[Items, Clock], float]] = {
    "process-map": partial(_on_engine, lambda engine, items: engine.execute(in_processes, items)),
    "process-lists": partial(
        _on_engine, lambda engine, items: engine.execute(in_process_lists, items)
    ),
    "thread-map": partial(_on_engine, lambda engine, items: engine.execute(in_threads, items)),
    "calls": partial(_on_engine, _call_each),
    "process-pool": partial(_on_executor, ProcessPoolExecutor),
    "process-chunks": partial(_on_executor, ProcessPoolExecutor, chunk_size=LIST_SIZE),
    "thread-pool": partial(_on_executor, ThreadPoolExecutor),
    "actors": _on_holon_actors,
    "first-free": partial(_on_holon_pool, "first-free"),
    "round-robin": partial(_on_holon_pool, "round-robin"),
    "pykka": _on_pykka,
}


def measure_items(count: int) -> float:
    """Return items per second. With the option `cpu`, return this process's CPU time for one."""
    item_us, way, *flags = options()
    if item_us == "mixed":
        rng = Random(0)
        items = [0.005 * 100 ** rng.random() for _ in range(count)]
    else:
        items = [int(item_us) / 1e6] * count
    if "cpu" in flags:
        return WAYS[way](items, process_time) / count
    return count / WAYS[way](items, perf_counter)


if __name__ == "__main__":
    serve({sys.argv[1]: measure_items})
