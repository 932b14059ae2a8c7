"""While a `TestEngine` is open, the other engines of the process are its clients."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass

import aiohttp
import pytest

from holon_actors import ConfigError, blocking, flow, flows
from holon_actors.durable import DurableEngine, Entity
from holon_actors.integrations.http import HttpServer
from holon_actors.testing import TestEngine


@flow(durable=True)
async def trial(user: str) -> str:
    await flows.sleep("30d")
    return user


@dataclass
class Count:
    value: int = 0


class Counter(Entity[Count]):
    def receive(self, message, sender):
        self.state.value += message
        return self.state.value


def test_blocking_and_async_clients_in_any_thread_never_open_their_address(tmp_path):
    store = tmp_path / "jobs.db"
    sync, other = blocking.DurableEngine(store), DurableEngine(store, [trial])

    async def as_application():
        async with other:
            await other.ref(Counter, "a").send(1)
            return await other.execute(trial, "async"), await other.ref(Counter, "a").ask(1)

    with TestEngine([trial], entities=[Counter]) as engine, ThreadPoolExecutor() as threads:
        assert sync.execute("trial", "sync") == "sync"
        assert threads.submit(sync.execute, "trial", "thread").result() == "thread"
        assert threads.submit(asyncio.run, as_application()).result() == ("async", 2)
        assert sync.ref(Counter, "a").ask(1) == 3
        with blocking.DurableEngine(store, [trial]) as worker:
            worker.submit(trial, "worker")
        assert [each.input for each in engine.submitted] == ["sync", "thread", "async", "worker"]
    assert [*tmp_path.iterdir()] == []
    with sync:
        assert sync.jobs() == []
    assert store.exists()


async def test_an_engine_that_was_running_jobs_keeps_its_store():
    @flow
    async def double(number: int) -> int:
        return 2 * number

    async with DurableEngine(":memory:", [double]) as running, TestEngine() as engine:
        assert await running.execute(double, 2) == 4
        assert engine.submitted == []


async def test_a_sync_client_may_block_the_event_loop_to_submit_but_not_to_wait(monkeypatch):
    monkeypatch.setattr("holon_actors.durable.testing.driver._BLOCKED_S", 0.0)
    client = blocking.DurableEngine(":memory:")
    async with TestEngine([trial]) as engine:
        job = client.submit("trial", "ada")
        with pytest.raises(ConfigError, match="is blocked"):
            job.result()
        assert await engine.job(job.id) == "ada"


@pytest.mark.system
async def test_a_server_with_a_store_submits_to_the_test_and_skips_no_time(tmp_path):
    async with (
        TestEngine([trial]) as engine,
        HttpServer(port=0, flows=[trial], store=tmp_path / "jobs.db") as server,
        aiohttp.ClientSession(server.address) as http,
    ):
        async with http.post("/trial", json="ada", headers={"Prefer": "wait=60"}) as response:
            assert response.status == 202
        await engine.advance("30d")
        async with http.get(response.headers["Location"]) as response:
            assert (await response.json())["result"] == "ada"
    assert [*tmp_path.iterdir()] == []
