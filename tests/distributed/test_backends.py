"""The same promises for all kinds of workers: Holon's, and those of clusters that users have.

Dask and Ray are tried if they are installed.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing
from pathlib import Path
from typing import Any

import numpy as np
import pytest

from holon_actors import OutcomeUnknown
from holon_actors.distributed import Coordinator, JobCancelled
from tests.distributed.backend_clusters import CLUSTERS, Own
from tests.distributed.backend_flows import (
    die_for_good,
    die_once,
    doubled,
    fail_at,
    models,
    square,
    wait_for,
)
from tests.support.waiting import until

pytestmark = [
    pytest.mark.services("backends"),
    pytest.mark.timeout(120),
    pytest.mark.filterwarnings("ignore"),  # of Dask and Ray
]


@pytest.fixture(scope="module", params=CLUSTERS)
def cluster(request: pytest.FixtureRequest) -> Iterator[Any]:
    cluster = CLUSTERS[request.param]()
    yield cluster
    cluster.end()


@pytest.fixture
async def coordinator(cluster: Any, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Coordinator]:
    async with cluster.coordinator(monkeypatch) as coordinator:
        yield coordinator


async def begun(path: Path) -> None:
    await until(path.with_suffix(".begun").exists, 60.0)


async def test_a_submitted_job_has_a_result(coordinator: Coordinator) -> None:
    job = await coordinator.submit(square, 7)
    assert await job == 49
    assert job.progress.done == 1


async def test_a_map_of_ten_thousand_is_in_order(coordinator: Coordinator) -> None:
    async with aclosing(coordinator.map(square, range(10_000))) as results:
        assert [result async for result in results] == [x * x for x in range(10_000)]


async def test_an_error_names_its_task(coordinator: Coordinator) -> None:
    with pytest.raises(ValueError, match="37 is bad") as caught:
        async with aclosing(coordinator.map(fail_at, range(100))) as results:
            assert [result async for result in results] == []
    assert any("task 37 of flow 'fail_at'" in note for note in caught.value.__notes__)


async def test_a_worker_keeps_its_resources_and_the_process_of_a_stage_between_tasks(
    coordinator: Coordinator,
) -> None:
    found = [await coordinator.execute(models, n) for n in range(8)]
    in_workers, in_stages = ({tuple(pair[at]) for pair in found} for at in (0, 1))
    assert len(in_workers) == len(dict(in_workers)) == len(in_stages) <= 2
    assert dict(in_workers).keys().isdisjoint(dict(in_stages))


class Unloadable:
    def __reduce__(self) -> tuple[Any, ...]:
        return int, ("no number",)


async def test_code_that_cannot_be_loaded_fails_its_job(
    cluster: Any, coordinator: Coordinator
) -> None:
    if isinstance(cluster, Own):
        pytest.skip("Holon's workers are sent no code")
    value = Unloadable()
    with pytest.raises(ValueError, match="no number"):
        await coordinator.execute(lambda x: (value, x), 1)


async def test_large_arrays_come_back_whole(coordinator: Coordinator) -> None:
    data = np.arange(2_000_000, dtype="f8")
    assert np.array_equal(await coordinator.execute(doubled, data), 2 * data)
    result = await coordinator.execute(doubled, data, partition="data")
    assert np.array_equal(result, 2 * data)


async def test_a_cancelled_job_ends_and_others_go_on(
    coordinator: Coordinator, tmp_path: Path
) -> None:
    path = tmp_path / "go"
    job = await coordinator.submit(wait_for, str(path))
    await begun(path)
    job.cancel()
    with pytest.raises(JobCancelled):
        await job
    path.touch()  # a thread cannot be ended, and keeps its slot
    assert await coordinator.execute(square, 3) == 9


async def test_the_task_of_a_dead_worker_runs_elsewhere(
    coordinator: Coordinator, tmp_path: Path
) -> None:
    assert await coordinator.execute(die_once, str(tmp_path / "died")) == "lived"


async def test_a_task_that_may_run_once_does_not_run_again(
    coordinator: Coordinator, tmp_path: Path
) -> None:
    calls = tmp_path / "calls"
    with pytest.raises(OutcomeUnknown):
        await coordinator.execute(die_for_good, str(calls))
    assert calls.read_text() == "called\n"


async def test_a_drain_waits_for_jobs(coordinator: Coordinator, tmp_path: Path) -> None:
    path = tmp_path / "go"
    job = await coordinator.submit(wait_for, str(path))
    await begun(path)
    async with asyncio.TaskGroup() as tasks:
        draining = tasks.create_task(coordinator.drain())
        await until(lambda: not coordinator.ready)
        assert not draining.done()
        path.touch()
    assert draining.result() == 0
    assert await job == str(path)
