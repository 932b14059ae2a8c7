"""The same promises for all kinds of workers: Holon's, and those of clusters that users have.

Dask and Ray are tried if they are installed.
"""

from __future__ import annotations

import asyncio
import logging
import os
import subprocess
import sys
import threading
import traceback
from collections.abc import AsyncIterator, Iterator
from contextlib import aclosing
from pathlib import Path
from statistics import NormalDist
from typing import Any

import numpy as np
import pandas as pd
import pytest
from holon_transports import CodecError

from holon_actors import FlowInputError, OutcomeUnknown, flow
from holon_actors.distributed import Coordinator, JobCancelled, NoWorkers
from tests.distributed.backend_clusters import CLUSTERS, Foreign, Own, Pool
from tests.distributed.backend_flows import (
    die_for_good,
    die_once,
    doubled,
    draws,
    fail_at,
    labelled,
    models,
    process_id,
    square,
    sum_of_squares,
    talk_and_wait,
    wait_for,
)
from tests.examples.pages import blocks
from tests.examples.shell import commands
from tests.mesh.processes import REPOSITORY
from tests.support.waiting import until

pytestmark = [
    pytest.mark.services("backends"),
    pytest.mark.timeout(300),
    pytest.mark.filterwarnings("ignore"),  # of Dask and Ray
]

PAGES = ("docs/dask-and-ray.md", "docs/how-to/score-a-table.md")
MANUAL = [block for block in blocks() if block.page in PAGES]
SHOWN = [
    command
    for block in MANUAL
    if block.source.startswith("run by ")
    for command in commands(block.text)
]
COMMANDS = [command.line for command in SHOWN]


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


@pytest.mark.matrix("dask", "ray")
async def test_a_map_of_ten_thousand_is_in_order(coordinator: Coordinator) -> None:
    async with aclosing(coordinator.map(square, range(10_000))) as results:
        assert [result async for result in results] == [x * x for x in range(10_000)]


async def test_an_error_names_its_task(coordinator: Coordinator) -> None:
    with pytest.raises(ValueError, match="37 is bad") as caught:
        async with aclosing(coordinator.map(fail_at, range(100))) as results:
            assert [result async for result in results] == []
    assert any("task 37 of flow 'fail_at'" in note for note in caught.value.__notes__)


@pytest.mark.full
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


@pytest.mark.full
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


@pytest.mark.matrix("dask", "ray")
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


@pytest.mark.matrix("dask", "ray")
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


@pytest.mark.full
async def test_a_map_of_results_continues_past_invalid_and_failed_items(
    coordinator: Coordinator,
) -> None:
    async with aclosing(coordinator.map(fail_at.result(), ["x", 37, 1])) as results:
        invalid, failed, fine = [result async for result in results]
    assert (type(invalid.error), type(failed.error), fine.value) == (FlowInputError, ValueError, 1)


@pytest.mark.full
async def test_the_tasks_of_a_key_run_in_one_process(coordinator: Coordinator) -> None:
    await asyncio.gather(*(coordinator.execute(square, x) for x in range(4)))
    jobs = [coordinator.execute(process_id, x, hash_key="ada") for x in range(10)]
    assert len(set(await asyncio.gather(*jobs))) == 1


@pytest.mark.full
async def test_the_log_of_a_job_grows_while_its_task_runs(
    cluster: Any, coordinator: Coordinator, tmp_path: Path
) -> None:
    if isinstance(cluster, Pool):
        pytest.skip("a pool reports no status")

    async def lines() -> list[str]:
        return [line.text for line in (await coordinator.describe(job.id)).log]

    job = await coordinator.submit(talk_and_wait, str(tmp_path / "go"))
    while not await lines():  # noqa: ASYNC110  # a log has no event
        await asyncio.sleep(0.05)
    (tmp_path / "go").touch()
    await job
    assert await lines() == ["printed before", "logged after"]


@pytest.fixture
def foreign(cluster: Any) -> Foreign:
    if not isinstance(cluster, Foreign):
        pytest.skip("only for Dask and Ray")
    return cluster


@pytest.mark.full
@pytest.mark.usefixtures("foreign")
async def test_labels_are_resources_of_the_cluster(coordinator: Coordinator) -> None:
    assert await coordinator.execute(labelled, 0) == {"gpu": 1, "licence": 1}


@pytest.mark.full
async def test_tasks_in_all_slots_can_wait_for_jobs(
    foreign: Foreign, coordinator: Coordinator
) -> None:
    jobs = [coordinator.execute(sum_of_squares, (foreign.url, 4)) for _ in range(2)]
    assert await asyncio.gather(*jobs) == [14, 14]


@pytest.mark.full
async def test_a_coordinator_that_stops_leaves_the_others_connected(
    foreign: Foreign, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second = foreign.coordinator(monkeypatch), foreign.coordinator(monkeypatch)
    await first.start()
    async with second:
        await first.stop()
        assert await second.execute(square, 3) == 9
    if foreign.kind == "ray":
        import ray

        assert not ray.is_initialized()
        with ray.init(address="auto"):
            async with foreign.coordinator(monkeypatch):
                with pytest.raises(NoWorkers, match="already connected"):
                    await Coordinator(backend="ray://127.0.0.1:1").start()
            assert ray.is_initialized()


@pytest.mark.matrix("dask", "ray")
@pytest.mark.parametrize("through_ray_client", [False, True])
async def test_a_script_brings_its_classes_and_modules(
    foreign: Foreign, tmp_path: Path, through_ray_client: bool
) -> None:
    if through_ray_client and foreign.kind != "ray":
        pytest.skip("only for Ray")
    url = f"ray://{foreign.client_address[0]}" if through_ray_client else foreign.url
    script = tmp_path / "script.py"
    script.write_text(Path(__file__).with_name("backend_script.py").read_text())
    (tmp_path / "tax_rates.py").write_text("PERCENT = 20\n")
    paths = {"PYTHONPATH": f"{REPOSITORY}:{REPOSITORY / 'transports'}"}
    done = await asyncio.to_thread(
        subprocess.run,
        [sys.executable, str(script), url],
        env=os.environ | foreign.environment | paths,
        capture_output=True,
        text=True,
    )
    assert done.returncode == 0, done.stderr


@pytest.mark.full
async def test_workers_share_no_random_state_identity_or_jitter(coordinator: Coordinator) -> None:
    drawn: list[Any] = []
    while len({each[0] for each in drawn}) < 2:
        drawn += [each async for each in coordinator.map(draws, range(8))]
    for values in list(zip(*drawn, strict=True))[1:]:
        assert len(set(values)) == len(drawn)


@pytest.mark.full
@pytest.mark.usefixtures("foreign")
async def test_values_that_the_codec_rejects_are_pickled(coordinator: Coordinator) -> None:
    items = [1, NormalDist(1), [2], {"model": NormalDist(2)}] * 20
    assert await coordinator.execute(lambda item: item, items, each=True) == items
    assert await (await coordinator.submit(lambda item: item, items)) == items

    def shift(rows: Any, by: NormalDist) -> Any:
        return rows.assign(model=[model + by.mean for model in rows["model"]])

    arguments = {"rows": pd.DataFrame({"model": [NormalDist(1)] * 5}), "by": NormalDist(2)}
    shifted = await coordinator.execute(shift, arguments, partition="rows")
    assert list(shifted["model"]) == [NormalDist(3)] * 5
    with pytest.raises(CodecError, match="pickling failed too"):
        await coordinator.execute(lambda _: threading.Lock(), 0)


@pytest.mark.full
@pytest.mark.usefixtures("foreign")
async def test_a_failed_job_has_its_source_line_and_its_info_records(
    coordinator: Coordinator,
) -> None:
    def invert(x: int) -> float:
        logging.getLogger("app").info("inverting")
        return 1 / x

    job = await coordinator.submit(invert, 0)
    with pytest.raises(ZeroDivisionError) as caught:
        await job
    assert "return 1 / x" in "".join(traceback.format_exception(caught.value))
    assert "inverting" in [line.text for line in (await coordinator.describe(job.id)).log]


@pytest.mark.full
async def test_a_flow_frees_its_slot_for_the_tasks_that_it_waits_for(
    foreign: Foreign, coordinator: Coordinator
) -> None:
    """Each inner task needs the very slot of its flow."""

    def with_get(x: int) -> Any:
        import ray

        return ray.get(ray.remote(num_cpus=2)(lambda: -x).remote())

    def with_wait(x: int) -> Any:
        import ray

        ready, _ = ray.wait([ray.remote(num_cpus=2)(lambda: -x).remote()])
        return ray.get(ready[0])

    def with_worker_client(x: int) -> Any:
        from distributed import get_worker, worker_client

        with worker_client() as client:
            return client.submit(lambda: -x, workers=get_worker().address, pure=False).result()

    def with_secede(x: int) -> Any:
        from distributed import get_client, get_worker, secede

        future = get_client().submit(lambda: -x, workers=get_worker().address, pure=False)
        secede()
        return future.result()

    functions = {"ray": [with_get, with_wait], "dask": [with_worker_client, with_secede]}
    for function in functions[foreign.kind]:
        for served in (flow(function), flow(function).timeout(120)):
            assert await coordinator.execute(served, [1, 2], each=True, timeout=120) == [-1, -2]


@pytest.mark.full
@pytest.mark.parametrize("shown", SHOWN, ids=COMMANDS)
def test_a_command_of_the_manual_prints_what_it_shows(
    foreign: Foreign, tmp_path: Path, shown: Any
) -> None:
    if "$CLUSTER" not in shown.line and foreign.kind != "ray":
        pytest.skip("only for Ray")
    for block in MANUAL:
        if block.saved_as:
            (tmp_path / block.saved_as).write_text(block.text)
    program, *arguments = shown.line.replace("$CLUSTER", foreign.url).split()
    if program == "holon":
        arguments = ["-m", "holon_actors", *arguments]
    paths = {"PYTHONPATH": f"{REPOSITORY}:{REPOSITORY / 'transports'}"}
    environment = os.environ | foreign.environment | paths
    printed = subprocess.check_output(
        [sys.executable, *arguments], cwd=tmp_path, env=environment, text=True
    )
    assert shown.output.strip() in printed
