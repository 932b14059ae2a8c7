"""The core of Raft under faults of all kinds, over many seeds.

A seed that fails prints the command that shows it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import partial

import pytest

from tests.distributed.consensus.cluster.parallel import processes, sweep_on
from tests.distributed.consensus.cluster.running import Failure, Report, replay, run_seed, sweep
from tests.support.soak import SOAK, runs

SEEDS = runs(20_000, quick=100)
CHUNKS = 20 if SOAK else 2

Sweep = Callable[[range], tuple[Report, list[Failure]]]


@pytest.fixture(scope="module")
def run_seeds() -> Iterator[Sweep]:
    """Runs seeds in this process, or on all CPU cores for `make soak`."""
    if SOAK <= 1:
        yield sweep
        return
    with processes() as pool:
        yield partial(sweep_on, pool)


@pytest.mark.slow
@pytest.mark.parametrize("chunk", range(CHUNKS))
def test_what_raft_promises_holds_at_every_step_of_every_seed(run_seeds: Sweep, chunk: int) -> None:
    size = SEEDS // CHUNKS
    report, failures = run_seeds(range(chunk * size, (chunk + 1) * size))
    assert not failures, "\n".join(map(str, failures))
    # Runs in which nothing happens would find nothing.
    assert report.committed > 5 * size
    assert report.acknowledged > size
    assert report.elections > size
    assert report.faults > size
    assert report.changes > size // 10


@pytest.mark.parametrize("seed", range(0, 40, 7) if SOAK else [7, 14])
def test_a_seed_is_the_same_run_every_time(seed: int) -> None:
    assert run_seed(seed) == run_seed(seed)
    assert replay(seed)[0].lines == replay(seed)[0].lines
