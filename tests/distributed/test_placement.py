"""Which workers a job runs on: by label, by code and by the flows of a composition."""

from __future__ import annotations

import asyncio
import logging
from contextvars import ContextVar
from dataclasses import replace

import pytest

from holon_actors import ConfigError, flow, flows
from holon_actors.distributed import Coordinator, CoordinatorClient, NoWorkers
from holon_actors.distributed.client import client_actor
from holon_actors.distributed.coordinator import job_runner
from holon_actors.distributed.coordinator.job_table import JobAccepted
from holon_actors.flows import Err, FlowInputError, Ok
from holon_actors.testing import Simulation
from tests.distributed import cluster_flows
from tests.distributed.kit import run_cluster, this_worker, working


@flow
async def where(seconds: float) -> str:
    await asyncio.sleep(seconds)
    return this_worker()


@flow(requires="gpu")
async def embed(text: str) -> str:
    return f"{text} {this_worker()}"


@flow
async def inverse(x: int) -> float:
    return 1 / x


@flow
async def halve(x: float) -> float:
    return x / 2


@flow(name="price")
async def old_price(x: int) -> int:
    await asyncio.sleep(1)
    return x * 2


@flow(name="price")
async def new_price(x: int) -> int:
    await asyncio.sleep(1)
    return x * 300


def run_with(scenario, workers, **options):
    """Run a scenario with workers that differ. `workers` has what each node does."""

    async def run(sim):
        for name, start in workers.items():
            sim.node(name, start=start)
        urls = [f"sim://{name}" for name in workers]
        async with Coordinator(urls, system=sim.node("client"), **options) as coordinator:
            await asyncio.sleep(0.1)
            await scenario(sim, coordinator)

    Simulation(1).run(run)


async def collect(results):
    return [each async for each in results]


@pytest.fixture(autouse=True)
def _client_log(monkeypatch):
    """A simulation hides the records of Holon's own loggers."""
    monkeypatch.setattr(client_actor, "_log", logging.getLogger("client"))


def warnings(caplog):
    return [each.message for each in caplog.records if each.levelno == logging.WARNING]


def test_a_task_runs_whole_on_a_worker_with_the_labels_of_all_its_stages():
    async def scenario(sim, coordinator):
        assert set(await collect(coordinator.map(where | embed, [0.1] * 10))) == {"big big"}
        assert {await coordinator.execute("embed", "a") for _ in range(10)} == {"a big"}
        assert set(await collect(coordinator.map(where, [1.0] * 10))) == {"big", "small"}

    both = [where, embed]
    run_with(scenario, {"small": working(both), "big": working(both, labels=["gpu"])})


@pytest.mark.parametrize("served", [embed, "embed", embed.retry(2)], ids=["flow", "name", "tree"])
def test_a_label_that_no_worker_has_is_named(served):
    async def scenario(sim, coordinator):
        with pytest.raises(NoWorkers, match="no worker has the label 'gpu'"):
            await coordinator.execute(served, "a")

    run_cluster(scenario, [embed])


def test_a_map_of_a_result_goes_on_past_failed_and_invalid_items():
    async def scenario(sim, coordinator):
        results = await collect(coordinator.map((inverse | halve).result(), [1, 0, "x", 4]))
        assert (results[0], results[3]) == (Ok(0.5), Ok(0.125))
        assert [type(each) for each in results[1:3]] == [Err, Err]
        assert [type(each.error) for each in results[1:3]] == [ZeroDivisionError, FlowInputError]

    run_cluster(scenario, [inverse, halve])


def test_a_submitted_composition_retries_on_the_worker_and_other_clients_read_its_list():
    attempts = []

    @flow
    async def flaky(x: int) -> int:
        attempts.append(x)
        if attempts.count(x) < 3:
            raise ConnectionError("not yet")
        return x

    async def scenario(sim, coordinator):
        job = await coordinator.submit(flaky.retry(3), [1, 2], each=True, id="both")
        assert await job == [1, 2]
        del job
        assert await coordinator.job("both") == [1, 2]

    run_cluster(scenario, [flaky])


@pytest.mark.parametrize("items", [[], [3], [3, 4]])
def test_submitted_items_give_a_list_after_an_older_coordinator_has_stored_them(items, monkeypatch):
    def without_each(opened, *rest):
        return JobAccepted(replace(opened, each=False, reduce="each"), *rest)

    monkeypatch.setattr(job_runner, "JobAccepted", without_each)

    @flow
    async def same(number: int) -> int:
        return number

    async def scenario(sim, coordinator):
        await coordinator.submit(same, items, each=True, id="items")
        async with CoordinatorClient(["sim://client"], system=sim.node("other")) as other:
            assert await other.job("items") == items

    run_cluster(scenario, [same])


def test_a_composition_with_a_lambda_or_a_missing_flow_names_it():
    async def scenario(sim, coordinator):
        with pytest.raises(ConfigError, match="lambda"):
            await coordinator.execute(inverse | (lambda x: x), 1)
        assert await coordinator.jobs() == []
        with pytest.raises(NoWorkers, match="no worker serves flow 'halve', which is part of"):
            await coordinator.execute(inverse | halve, 1)
        assert await coordinator.execute(flows.constant(7), None) == 7

    run_cluster(scenario, [inverse])


def test_a_composition_that_is_served_under_the_name_of_its_combinator_still_runs():
    async def scenario(sim, coordinator):
        assert await coordinator.execute(inverse | halve, 1) == 0.5

    run_cluster(scenario, {"pipe": inverse | halve})


@pytest.mark.slow
def test_a_job_stays_with_one_code_and_prefers_that_of_its_client(caplog):
    async def scenario(sim, coordinator):
        assert await collect(coordinator.map(old_price, [1] * 20)) == [2] * 20
        assert await collect(coordinator.map(new_price, [1] * 20)) == [300] * 20
        for _ in range(5):
            assert len(set(await collect(coordinator.map("price", [1] * 20)))) == 1

    run_with(scenario, {"old": working([old_price]), "new": working([new_price])})
    (warning,) = warnings(caplog)
    assert "uses only 1 of 2 workers" in warning


def test_a_job_whose_code_is_gone_continues_with_a_warning(caplog):
    async def scenario(sim, coordinator):
        job = await coordinator.submit(old_price, [1] * 20, each=True)
        await asyncio.sleep(2.5)
        sim.crash("old")
        assert await job == [2] * 4 + [300] * 16
        log = [line.text for line in (await coordinator.describe(job.id)).log]
        assert sum("continues with different code" in text for text in log) == 1

    run_with(scenario, {"old": working([old_price]), "new": working([new_price])})
    assert sum("continues with different code" in text for text in warnings(caplog)) == 1


def test_a_client_is_warned_once_that_the_workers_have_other_code(caplog):
    async def scenario(sim, coordinator):
        await coordinator.submit(new_price, 1)
        assert len(warnings(caplog)) == 1  # before a command that only submits has exited
        assert await coordinator.execute(new_price, 1) == 2
        assert await coordinator.execute(new_price.retry(2), 1) == 2

    run_cluster(scenario, [old_price])
    (text,) = warnings(caplog)
    assert "the workers run different code for flow 'price'" in text


def test_a_client_is_warned_that_the_flow_of_that_name_is_from_another_module(caplog):
    async def scenario(sim, coordinator):
        assert await coordinator.execute(flow(cluster_flows.square, name="halve"), 9) == 4.5

    run_cluster(scenario, [halve])
    (text,) = warnings(caplog)
    assert "cluster_flows' here" in text
    assert "test_placement" in text


def test_a_submitted_job_waits_through_a_slow_restart_of_its_only_worker():
    async def scenario(sim, coordinator):
        running = await coordinator.submit(where, 10.0)
        sim.crash("only")
        await asyncio.sleep(5.0)
        later = await coordinator.submit(where, 0.0)
        await asyncio.sleep(40.0)
        sim.restart("only")
        assert [await running, await later] == ["only", "only"]

    run_with(scenario, {"only": working([where]), "other": working([inverse])})


@pytest.mark.parametrize("given_to", ["job", "coordinator"])
def test_wait_for_workers_is_how_long_a_job_waits(given_to):
    wait = {"wait_for_workers": 100}
    options = wait if given_to == "job" else {}

    async def scenario(sim, coordinator):
        began = sim.time()
        with pytest.raises(NoWorkers):
            await coordinator.execute(inverse, 1, **options)
        assert 100 <= sim.time() - began < 101
        with pytest.raises(ConfigError, match="wait_for_workers=-1"):
            await coordinator.execute(inverse, 1, wait_for_workers=-1)

    run_with(scenario, {"w": working([where])}, **({} if options else wait))


def test_a_warning_has_the_callers_context_by_which_jupyter_chooses_a_cell(caplog, monkeypatch):
    cell = ContextVar("cell", default="connects")
    cells = []

    async def scenario(sim, coordinator):
        cell.set("calls")
        await coordinator.execute(new_price, 1)

    monkeypatch.setattr(caplog.handler, "emit", lambda record: cells.append(cell.get()))
    run_cluster(scenario, [old_price])
    assert cells == ["calls"]
