"""The measurements of `holon bench`: Holon against the plainest code that does the same work.

That code is called the *limit*, as Holon cannot be faster. Holon and the limit are timed
alternately, and the median of each counts. Ratios from one run can be compared, but not figures
from different machines. Comparisons with other libraries are in the repository's benchmarks.
"""

import asyncio
import math
import statistics
import time
from collections import deque
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import Any

from holon_actors.actors import Actor, ActorSystem, Unbounded
from holon_actors.flows import Isolation, flow
from holon_actors.runtime import Engine

# Does some work the given number of times, and returns the seconds that this took.
Timed = Callable[[int], Awaitable[float]]

REPEATS = 3
QUICK_SHARE = 10  # `--quick` divides the work by this


@dataclass(frozen=True, kw_only=True)
class Work:
    """Work that is done `count` times, by Holon and by the plain code it is compared with."""

    name: str
    count: int
    ours: Timed  # does the work with Holon
    limit_name: str
    limit: Timed  # does the work with plain code


@dataclass(frozen=True, kw_only=True)
class Measurement:
    """The result of a measurement, in repetitions per second."""

    name: str
    per_second: float
    limit_name: str
    limit_per_second: float

    @property
    def ratio(self) -> float:
        """Holon's speed divided by that of the plain code: at 1.0 both are as fast."""
        return self.per_second / self.limit_per_second


async def measure(work: Work, *, quick: bool) -> Measurement:
    """Time `work`, with Holon and the plain code in turns."""
    count = work.count // QUICK_SHARE if quick else work.count
    times: list[tuple[float, float]] = []
    for _ in range(REPEATS):
        ours_s = await work.ours(count)
        limit_s = await work.limit(count)
        times.append((ours_s, limit_s))

    ours, limits = zip(*times, strict=True)
    return Measurement(
        name=work.name,
        per_second=count / statistics.median(ours),
        limit_name=work.limit_name,
        limit_per_second=count / statistics.median(limits),
    )


class Countdown(Actor):
    """Counts messages down to zero, then completes `done`."""

    def __init__(self, expected: int, done: asyncio.Future[None]) -> None:
        self.left = expected
        self.done = done

    def receive(self, _message: Any, _sender: Any) -> None:
        self.left -= 1
        if not self.left:
            self.done.set_result(None)


class Echo(Actor):
    """Replies to each message with the message itself."""

    def receive(self, message: Any, _sender: Any) -> Any:
        return message


class PlainObject:
    """A plain object with a method."""

    def __init__(self) -> None:
        self.seen = 0

    def receive(self, _message: Any) -> None:
        self.seen += 1


def nothing() -> None:
    """Do nothing, as the smallest possible flow."""


async def tell(count: int) -> float:
    done = asyncio.get_running_loop().create_future()
    async with ActorSystem("bench") as system:
        # All messages are queued before the first is handled. Raise the size at which the mailbox
        # warns, as that backlog is intended.
        mailbox = Unbounded(high_water=count)
        counter = system.spawn(Countdown, count, done, mailbox=mailbox)
        started = time.perf_counter()
        for number in range(count):
            counter.tell(number)
        await done
        return time.perf_counter() - started


async def queue_and_call(count: int) -> float:
    queue: deque[int] = deque()
    box = PlainObject()
    started = time.perf_counter()
    for number in range(count):
        queue.append(number)
    while queue:
        box.receive(queue.popleft())
    return time.perf_counter() - started


async def ask(count: int) -> float:
    async with ActorSystem("bench") as system:
        echo = system.spawn(Echo)
        started = time.perf_counter()
        for number in range(count):
            await echo.ask(number)
        return time.perf_counter() - started


def resolve(answer: asyncio.Future[int], number: int) -> None:
    if not answer.cancelled():  # cancelled if the user has interrupted the run
        answer.set_result(number)


async def future_and_callback(count: int) -> float:
    loop = asyncio.get_running_loop()
    started = time.perf_counter()
    for number in range(count):
        answer = loop.create_future()
        loop.call_soon(resolve, answer, number)
        await answer
    return time.perf_counter() - started


async def spawn(count: int) -> float:
    async with ActorSystem("bench") as system:
        started = time.perf_counter()
        for number in range(count):
            last = system.spawn(Echo)
            last.tell(number)
        # Actors run in the order in which they got a message, so this waits for all of them.
        await last.ask(0, math.inf)
        return time.perf_counter() - started


async def do_nothing() -> None:
    pass


async def task_each(count: int) -> float:
    started = time.perf_counter()
    async with asyncio.TaskGroup() as group:
        for _ in range(count):
            group.create_task(do_nothing())
    return time.perf_counter() - started


def engine(isolation: Isolation) -> Timed:
    async def run(count: int) -> float:
        async with Engine() as running_engine:
            noop = flow(nothing)
            started = time.perf_counter()
            submitted = [
                running_engine.submit(noop, None, isolation=isolation) for _ in range(count)
            ]
            await asyncio.gather(*submitted)
            return time.perf_counter() - started

    return run


async def thread_pool(count: int) -> float:
    with ThreadPoolExecutor() as pool:
        started = time.perf_counter()
        submitted = [pool.submit(nothing) for _ in range(count)]
        for future in submitted:
            future.result()
        return time.perf_counter() - started


def _works() -> Iterator[Work]:
    yield Work(
        name="tell", count=200_000, ours=tell, limit_name="deque + call", limit=queue_and_call
    )
    yield Work(
        name="ask",
        count=50_000,
        ours=ask,
        limit_name="future + callback",
        limit=future_and_callback,
    )
    yield Work(name="spawn", count=50_000, ours=spawn, limit_name="asyncio task", limit=task_each)
    isolations: tuple[Isolation, ...] = ("inline", "thread")
    for isolation in isolations:
        yield Work(
            name=f"engine, {isolation}",
            count=10_000,
            ours=engine(isolation),
            limit_name="ThreadPoolExecutor",
            limit=thread_pool,
        )


WORKS = tuple(_works())
