"""Dask's scheduler with workers that pause, are busy, leave or do not exist yet. All of them run in
this process.
"""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass, field
from typing import Any

import pytest

from holon_actors import OutcomeUnknown, flow
from holon_actors.distributed import Coordinator
from tests.support.waiting import until

pytestmark = [
    pytest.mark.services("backends"),
    pytest.mark.timeout(300),
    pytest.mark.filterwarnings("ignore"),  # of Dask
]
distributed = pytest.importorskip("distributed")


@dataclass
class Calls:
    workers: list[str] = field(default_factory=list)  # of each call that has started
    may_finish: threading.Event = field(default_factory=threading.Event)


CALLS = Calls()


@flow(idempotent=False)
def where(_: object) -> str:
    return str(distributed.get_worker().address)


@flow(idempotent=False)
def hold(_: object) -> str:
    CALLS.workers.append(where(None))
    CALLS.may_finish.wait()
    return where(None)


def task_of_a_colleague() -> None:
    CALLS.may_finish.wait()


@pytest.fixture(autouse=True)
def _calls() -> Iterator[None]:
    CALLS.workers.clear()
    CALLS.may_finish.clear()
    yield
    CALLS.may_finish.set()


@pytest.fixture
async def cluster() -> AsyncIterator[Any]:
    import dask

    # Dask's own work stealing helps in some of these situations, which would hide a fault.
    settings = {"scheduler.work-stealing": False, "worker.memory.pause": False}
    with dask.config.set({f"distributed.{name}": value for name, value in settings.items()}):
        async with distributed.LocalCluster(
            n_workers=0,
            threads_per_worker=1,
            processes=False,
            protocol="tcp",
            host="127.0.0.1",
            dashboard_address=None,
            scheduler_kwargs={"dashboard_address": "127.0.0.1:0"},
            worker_dashboard_address="127.0.0.1:0",
            asynchronous=True,
        ) as cluster:
            yield cluster
            CALLS.may_finish.set()


@pytest.fixture
async def coordinator(cluster: Any) -> AsyncIterator[Coordinator]:
    async with Coordinator(backend=cluster.scheduler_address.replace("tcp", "dask")) as coordinator:
        yield coordinator


async def two_workers(cluster: Any) -> dict[str, Any]:
    cluster.scale(2)
    await cluster
    return {worker.address: worker for worker in cluster.workers.values()}


@pytest.mark.full
async def test_an_adaptive_cluster_grows_from_zero_with_the_backlog_and_shrinks_again(
    cluster: Any, coordinator: Coordinator
) -> None:
    cluster.adapt(minimum=0, maximum=3, interval="50ms")
    jobs = [await coordinator.submit(hold, bytes(2**21)) for _ in range(6)]
    await until(lambda: len(set(CALLS.workers)) == 3, 60.0)
    CALLS.may_finish.set()
    assert len([await job for job in jobs]) == len(CALLS.workers) == 6
    await until(lambda: not cluster.scheduler.workers and not cluster.scheduler.tasks, 60.0)


@pytest.mark.full
async def test_batches_do_not_wait_behind_the_task_of_another_client(
    cluster: Any, coordinator: Coordinator
) -> None:
    busy, idle = await two_workers(cluster)
    async with distributed.Client(cluster, asynchronous=True) as colleague:
        theirs = colleague.submit(task_of_a_colleague, workers=[busy])
        await until(lambda: bool(cluster.scheduler.workers[busy].processing))
        jobs = [coordinator.execute(where, data) for data in (1, 2, bytes(2**21), bytes(2**21))]
        assert set(await asyncio.gather(*jobs)) == {idle}
        assert not theirs.done()


@pytest.mark.full
async def test_a_batch_that_has_not_started_leaves_a_paused_worker(
    cluster: Any, coordinator: Coordinator
) -> None:
    workers = await two_workers(cluster)
    home = await coordinator.execute(where, 0, hash_key="ada")
    async with distributed.Client(cluster, asynchronous=True) as colleague:
        theirs = colleague.submit(task_of_a_colleague, workers=[home])
        await until(lambda: bool(workers[home].state.executing))
        job = await coordinator.submit(where, 0, hash_key="ada")
        await until(lambda: len(cluster.scheduler.workers[home].processing) == 2)
        workers[home].status = distributed.Status.paused
        assert await job in workers.keys() - {home}
        assert not theirs.done()


async def test_dask_does_not_run_the_batch_of_a_lost_worker_again(
    cluster: Any, coordinator: Coordinator
) -> None:
    await two_workers(cluster)
    job = await coordinator.submit(hold, 0)
    await until(lambda: bool(CALLS.workers), 60.0)
    await cluster.scheduler.remove_worker(CALLS.workers[0], stimulus_id="lost", close=False)
    with pytest.raises(OutcomeUnknown):
        await job
    assert await coordinator.execute(where, 0) != CALLS.workers[0]
    assert len(CALLS.workers) == 1


@pytest.mark.full
async def test_a_lost_connection_counts_as_one_death(
    cluster: Any, coordinator: Coordinator
) -> None:
    await two_workers(cluster)
    job = await coordinator.submit(flow(lambda x: hold(x), name="repeatable"), 0)
    await until(lambda: bool(CALLS.workers), 60.0)
    (client,) = cluster.scheduler.plugins["holon-claims"]._sessions
    cluster.scheduler.client_comms[client].abort()
    await until(lambda: len(CALLS.workers) == 2, 60.0)
    CALLS.may_finish.set()
    await job
    assert (await coordinator.describe(job.id)).trace.retries == 1


@pytest.mark.full
async def test_a_coordinator_connects_again_and_leaves_nothing_at_the_scheduler(
    cluster: Any, coordinator: Coordinator
) -> None:
    await two_workers(cluster)
    sessions = cluster.scheduler.plugins["holon-claims"]._sessions
    (client,) = sessions
    job = await coordinator.submit(hold, 0)
    await until(lambda: bool(CALLS.workers), 60.0)
    cluster.scheduler.client_comms[client].abort()
    with pytest.raises(OutcomeUnknown):
        await job
    await until(lambda: bool(sessions.keys() - {client}), 60.0)
    CALLS.may_finish.set()
    assert await coordinator.execute(where, 0)
    assert len(CALLS.workers) == 1
    await coordinator.stop()
    await until(lambda: not sessions and not cluster.scheduler.tasks)


@pytest.mark.full
async def test_a_cancelled_job_does_not_take_the_result_of_another(
    cluster: Any, coordinator: Coordinator
) -> None:
    """Dask's client fetches the results that are ready in one request."""
    await two_workers(cluster)
    client = coordinator._cluster._client
    requests = client._gather_semaphore = asyncio.Semaphore(0)
    cancelled, other = [await coordinator.submit(where, number) for number in range(2)]
    await until(lambda: len(client._gather_keys or ()) == 2, 60.0)
    await cancelled.cancel()
    await until(lambda: len(coordinator._cluster._submitted) < 2, 60.0)
    requests.release()
    assert (await other).startswith("tcp://")
