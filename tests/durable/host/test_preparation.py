"""A server or worker opens the resources of steps, and builds its checks, before it takes a job."""

from __future__ import annotations

import pytest

from holon_actors import ActorSystem, Engine, ResourceError, flow, flows, needs, resource
from holon_actors.cli.servers.durable_file import DurableFile
from holon_actors.cli.servers.store_worker import StoreWorker
from holon_actors.durable import DurableEngine
from holon_actors.durable.served import ServedJobs
from holon_actors.durable.worker_engine import WorkerEngine
from holon_actors.flows.catalog import Catalog
from holon_actors.flows.signatures import schema


@resource
def model():
    raise FileNotFoundError("weights.onnx")


@flow
def embed(text, *, model=needs(model)):
    return text


@flow(durable=True)
async def ingest(text):
    return await flows.step(embed, text)


composition = flow(flow(str.strip) | embed.retry(1), name="composition", durable=True)


async def start_worker(store, served):
    await StoreWorker(DurableFile([served], [], []), ActorSystem("worker"), store=store).start()


async def start_server(store, served):
    jobs = ServedJobs(store)
    async with Engine() as engine:
        try:
            await jobs.start(engine, Catalog([served]))
        finally:
            await jobs.stop()


@pytest.mark.parametrize("start", [start_worker, start_server])
@pytest.mark.parametrize("served", [ingest, composition], ids=["function", "composition"])
async def test_a_resource_that_fails_to_open_stops_the_start_and_fails_no_job(
    served, start, tmp_path
):
    store = str(tmp_path / "jobs.db")
    async with DurableEngine(store) as client:
        await client.submit(served.meta.name, "text", id="waiting")
        with pytest.raises(ResourceError, match="resource 'model'"):
            await start(store, served)
        assert (await client.describe("waiting")).info.status == "queued"


def make_worker(tmp_path):
    @flow(durable=True)
    async def double(number: int) -> int:
        return 2 * number

    engine = DurableEngine(str(tmp_path / "jobs.db"), [double])
    WorkerEngine(engine).prepare_at_start()
    return engine


def fail_to_build(*_, **__):
    raise RuntimeError("no check can be built")


@pytest.mark.system
async def test_the_first_job_of_a_worker_builds_no_check(tmp_path, monkeypatch):
    async with make_worker(tmp_path) as engine:
        monkeypatch.setattr(schema, "check_of", fail_to_build)
        async with DurableEngine(str(tmp_path / "jobs.db")) as client:
            await client.submit("double", 21, id="first")
        assert await engine.job("first") == 42


@pytest.mark.system
async def test_a_check_that_cannot_be_built_does_not_stop_the_start(tmp_path, monkeypatch):
    monkeypatch.setattr(schema, "check_of", fail_to_build)
    async with make_worker(tmp_path) as engine:
        monkeypatch.undo()
        assert await engine.execute("double", 21) == 42
