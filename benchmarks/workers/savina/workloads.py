"""What all systems share: the size and the right result of each workload, and its measurement."""

import sys
from collections.abc import Callable
from functools import partial
from random import Random
from time import process_time
from typing import NamedTuple

from benchmarks.workers._serve import serve, warm_up_size

NUMBERS = 20_000
LINKS = 100
HOPS = 20_017
PEERS = 120
PINGS = 100
ACCOUNTS = 200
FIBONACCI_INDEX = 18
_FIBONACCI_NUMBER = 2_584
LEAVES = 10_000

_rng = Random(0)
# For each peer of "big", the peers that it pings.
PING_TARGETS = [_rng.choices(range(PEERS), k=PINGS) for _ in range(PEERS)]
# The source and the target of each transfer of one cent. Money goes only to later accounts, so that
# no two accounts wait for each other.
TRANSFERS = [sorted(_rng.sample(range(ACCOUNTS), 2)) for _ in range(5_000)]


class Workload(NamedTuple):
    """One run of a program."""

    units: int  # Its messages, transfers or actors.
    result: int


WORKLOADS = {
    "counting": Workload(NUMBERS, sum(range(NUMBERS))),
    "ring": Workload(HOPS, HOPS % LINKS),
    "ring-async": Workload(HOPS, HOPS % LINKS),
    "big": Workload(2 * PEERS * PINGS, PEERS * PINGS),
    # The result is the sum of all balances, each multiplied by the number of its account.
    "banking": Workload(len(TRANSFERS), sum(target - source for source, target in TRANSFERS)),
    "fibonacci": Workload(2 * _FIBONACCI_NUMBER - 1, _FIBONACCI_NUMBER),
    "skynet": Workload((10 * LEAVES - 1) // 9, sum(range(LEAVES))),
}


def measure_unit(run: Callable[[str], int], name: str, run_count: int) -> float:
    """Return the CPU seconds of all threads for one unit of a workload. Exit at a wrong result."""
    workload = WORKLOADS[name]
    for _ in range(warm_up_size(run_count)):
        run(name)
    started_at = process_time()
    for _ in range(run_count):
        result = run(name)
        if result != workload.result:
            sys.exit(f"{name} has returned {result}, and not {workload.result}")
    return (process_time() - started_at) / (run_count * workload.units)


def serve_workloads(run: Callable[[str], int]) -> None:
    """Measure the workload on the command line. `run` starts and ends all of its actors."""
    serve({f"savina-{name}": partial(measure_unit, run, name) for name in WORKLOADS})
