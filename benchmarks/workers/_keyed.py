"""The work of `keyed-ask` and `stored-*`, which is the same for every system."""

import asyncio
import subprocess
import sys
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import Any

import psutil

from benchmarks.workers._serve import warm_up_size

KEYS = [f"meter-{number}" for number in range(10_000)]
HOST_COUNT = 2
_CALLER_COUNT = 128
# The first host of a new cluster serves all keys, until the second has taken its share.
_SPREAD_S = 2.5

# Adds an amount to the total of the actor behind a reference, and returns the new total.
Add = Callable[[Any, int], Awaitable[int]]


@contextmanager
def run_nodes(worker: str, argument_lists: Sequence[Sequence[str]]) -> Iterator[None]:
    """Start a process for each list of arguments in turn, and wait for its first line."""
    with ExitStack() as stack:
        for arguments in argument_lists:
            command = [sys.executable, "-m", f"benchmarks.workers.{worker}", *arguments]
            process = stack.enter_context(subprocess.Popen(command, stdout=subprocess.PIPE))
            stack.callback(process.kill)
            if process.stdout is None or not process.stdout.readline():
                sys.exit(f"a node of {worker} did not start")
        yield


async def call_concurrently(call: Callable[[int], Awaitable[Any]], count: int) -> list[Any]:
    """Return the results of `call` for each number below `count`, from 128 callers."""
    results: list[Any] = [None] * count
    numbers = iter(range(count))

    async def run_caller() -> None:
        for number in numbers:
            results[number] = await call(number)

    await asyncio.gather(*(run_caller() for _ in range(_CALLER_COUNT)))
    return results


async def measure_asks(
    refs: Sequence[Any], add: Add, count: int, *, amount: int = 1, settle_s: float = 0.0
) -> float:
    """Return the CPU time of all processes for one ask of an actor that runs.

    The time includes `settle_s` after the last reply, for the work that follows it.
    """

    async def ask_in_turn(added: int, ask_count: int) -> list[int]:
        return await call_concurrently(
            lambda number: add(refs[number % len(refs)], added), ask_count
        )

    await ask_in_turn(0, 1)
    await asyncio.sleep(_SPREAD_S)
    await ask_in_turn(0, max(len(refs), warm_up_size(count)))
    await asyncio.sleep(settle_s)
    before_s = _read_cpu_s()
    await ask_in_turn(amount, count)
    await asyncio.sleep(settle_s)
    used_s = _read_cpu_s() - before_s
    if sum(await ask_in_turn(0, len(refs))) != amount * count:
        sys.exit("the totals of the actors differ from the number of asks")
    return used_s / count


def _read_cpu_s() -> float:
    caller = psutil.Process()
    times = [process.cpu_times() for process in (caller, *caller.children(recursive=True))]
    return float(sum(time.user + time.system for time in times))
