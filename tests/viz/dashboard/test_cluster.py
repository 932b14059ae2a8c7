"""The jobs and workers of a real coordinator, as the routes of the dashboard give them."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import pytest

from holon_actors import flow
from holon_actors.actors import DeadLetter
from holon_actors.cli.attach.following import followed
from holon_actors.cli.attach.targets import Access
from holon_actors.distributed import Coordinator, CoordinatorClient, Worker
from holon_actors.distributed.coordinator import job_reports, stored_jobs
from holon_actors.distributed.messages import OpenJob
from holon_actors.errors import HolonError
from holon_actors.flows.combinators.keep_going import keep_going
from holon_actors.viz.dashboard import cluster_api
from holon_actors.viz.dashboard.cluster_api import Cluster, code_differences
from holon_actors.viz.dashboard.routes import OwnSystem, Request
from tests.distributed.processes import Started
from tests.support.last_release import Release

pytestmark = pytest.mark.system


@flow
async def invert(number: int) -> float:
    await asyncio.sleep(0)
    return 1 / number


@pytest.fixture
async def coordinator(tmp_path: Path) -> AsyncIterator[Coordinator]:
    address = f"ipc://{tmp_path}/c.sock"
    async with (
        Coordinator(bind=address) as coordinator,
        Worker(join=[address], flows=[invert], name="ada", labels=["gpu"], max_concurrency=2),
    ):
        yield coordinator


@pytest.fixture
async def cluster(coordinator: Coordinator) -> Cluster:
    return Cluster({"main": OwnSystem(coordinator.system)}, asyncio.get_running_loop().time)


async def ids(cluster: Cluster, **query: str) -> tuple[list[str], bool]:
    page = await cluster.jobs(Request(query))
    return [job["id"] for job in page["jobs"]], page["has_more"]


async def test_jobs_are_searched_and_paged_the_newest_first(
    coordinator: Coordinator, cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cluster_api, "PAGE_SIZE", 2)
    monkeypatch.setattr(stored_jobs, "_RECENT", 1)  # so that most are encoded
    monkeypatch.setattr(stored_jobs, "_NEWEST", 1)
    monkeypatch.setattr(job_reports, "_SEARCHED_MAX", 1)
    with pytest.raises(ZeroDivisionError):
        await (await coordinator.submit(invert, 0, id="Zero"))
    for number in (1, 2, 3):
        await (await coordinator.submit(invert, number, id=f"job-{number}"))
    assert await ids(cluster) == (["job-3", "job-2"], True)
    assert await ids(cluster, page="2") == (["job-1", "Zero"], False)
    assert await ids(cluster, q="zER") == (["Zero"], False)
    assert await ids(cluster, q="invert", status="done", page="2") == (["job-1"], False)
    assert await ids(cluster, status="failed") == (["Zero"], False)
    with pytest.raises(ValueError, match="page must be an integer from 1"):
        await ids(cluster, page="0")
    with pytest.raises(HolonError, match="has no job 'other'"):
        await cluster.job(Request({"id": "other"}))


async def test_only_the_last_jobs_that_were_not_submitted_are_kept(
    coordinator: Coordinator, cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(cluster_api, "PAGE_SIZE", 200)
    with pytest.raises(ZeroDivisionError):
        await coordinator.execute(invert, 0)
    for _ in range(110):
        await coordinator.execute(invert, 1)

    done, _ = await ids(cluster, status="done")
    failed, _ = await ids(cluster, status="failed")

    assert (len(done), len(failed)) == (100, 1)


def test_a_search_for_failed_jobs_skips_those_that_are_done_and_jobs_may_change_meanwhile() -> None:
    jobs = stored_jobs.StoredJobs()
    for name, status in {"a": "failed", "b": "failed", "c": "done", "d": "failed"}.items():
        job = jobs[name] = stored_jobs.StoredJob(OpenJob(id=name, flow="f"), [], 0.0, 0)
        job.status = status
        jobs.note_finished(name)
    found = (summary[1] for summary in jobs.summaries("failed"))
    assert next(found) == "d"
    del jobs["b"]
    assert list(found) == ["a"]


async def test_the_failed_item_of_a_map_is_kept_after_many_other_jobs(
    coordinator: Coordinator, cluster: Cluster
) -> None:
    with pytest.raises(ZeroDivisionError):
        _ = [each async for each in coordinator.map(invert, [1, 2, 0])]
    await asyncio.gather(*(coordinator.execute(invert, 1) for _ in range(120)))
    (failed,) = (await cluster.facts())["cluster"]["failed"]
    job = await cluster.job(Request({"id": failed["id"]}))
    assert (job["failed_task"], job["failed_worker"]) == (2, "ada")
    assert "return 1 / number" in job["traceback"]


@pytest.mark.parametrize("tolerant", [keep_going(invert), invert.result()])
async def test_the_log_of_a_job_that_continues_past_failed_items_names_them(
    coordinator: Coordinator, cluster: Cluster, tolerant: Any
) -> None:
    assert len([each async for each in coordinator.map(tolerant, [1, 0, 2, 0])]) == 4
    while not (jobs := (await ids(cluster, status="done"))[0]):
        pass
    log = (await cluster.job(Request({"id": jobs[0]})))["log"]
    assert {line["text"].splitlines()[0] for line in log} == {
        f"item {index} failed: ZeroDivisionError: division by zero" for index in (1, 3)
    }


async def test_a_worker_is_described(coordinator: Coordinator, cluster: Cluster) -> None:
    await coordinator.execute(invert, 1)
    (worker,) = (await cluster.workers(Request()))["workers"]
    assert (worker["name"], worker["labels"], worker["slots"]) == ("ada", ["gpu"], 2)
    assert worker["flows"][0]["code"].startswith("test_cluster:")


@pytest.mark.parametrize(
    ("state", "version", "code", "differs"),
    [
        ("ready", None, "m:2", True),
        ("ready", None, "m:1", False),
        ("ready", None, "", False),
        ("ready", "2", "m:2", False),
        ("draining", None, "m:2", False),
    ],
)
def test_code_differs_only_between_active_workers_of_one_version(
    state: str, version: str | None, code: str, differs: bool
) -> None:
    workers = [
        {"name": "a", "state": "ready", "flows": [{"name": "f", "version": None, "code": "m:1"}]},
        {"name": "b", "state": state, "flows": [{"name": "f", "version": version, "code": code}]},
    ]
    assert bool(code_differences(workers)) == differs


async def test_clients_that_leave_while_results_arrive_cause_no_dead_letter(
    coordinator: Coordinator,
) -> None:
    letters: list[DeadLetter] = []
    coordinator.system.events.subscribe(DeadLetter, letters.append)
    assert coordinator.endpoint is not None
    for _ in range(10):
        async with CoordinatorClient([coordinator.endpoint]) as client:
            async for _ in client.map(invert, [1] * 300):
                break
    await coordinator.execute(invert, 1)
    assert letters == []


async def test_a_coordinator_of_the_previous_release_is_shown(
    previous_release: Release,
) -> None:
    started = Started("coordinator", "--bind=tcp://127.0.0.1:0", version=previous_release)
    address = started.said["address"]
    try:
        async with (
            Worker(join=[address], flows=[invert]),
            CoordinatorClient([address]) as client,
            followed(address, Access(timeout_s=30)) as source,
        ):
            for name in ("first", "second"):
                await (await client.submit(invert, 1, id=name))
            cluster = Cluster({"main": source}, asyncio.get_running_loop().time)
            assert await ids(cluster, q="FIR") == (["first"], False)
            assert (await cluster.job(Request({"id": "first"})))["info"]["status"] == "done"
            assert len((await cluster.workers(Request()))["workers"]) == 1
    finally:
        started.end()
