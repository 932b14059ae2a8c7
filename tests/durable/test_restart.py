"""An engine starts again, as it does under each test client of a web application."""

from contextlib import asynccontextmanager
from dataclasses import dataclass

import pytest
from fastapi import FastAPI
from fastapi.testclient import TestClient

from holon_actors import blocking, flow
from holon_actors.durable import DurableEngine, Entity
from holon_actors.runtime import EngineClosed


@dataclass
class Visits:
    count: int = 0


class Page(Entity[Visits]):
    def receive(self, visits, sender):
        self.state.count += visits
        return self.state.count


@flow(durable=True)
async def visit(page: str) -> int:
    return await Page.ref(page).ask(1)


@pytest.mark.system
@pytest.mark.parametrize("is_in_memory", [True, False])
def test_an_engine_in_a_lifespan_is_entered_again_on_another_event_loop(is_in_memory, tmp_path):
    store = ":memory:" if is_in_memory else tmp_path / "jobs.db"
    engine = DurableEngine(store, [visit], entities=[Page])

    @asynccontextmanager
    async def lifespan(app):
        async with engine:
            yield

    app = FastAPI(lifespan=lifespan)

    @app.post("/visit")
    async def route() -> int:
        return await engine.execute(visit, "home")

    for count in (1, 2, 3):
        with TestClient(app) as client:
            assert client.post("/visit").json() == count
        assert engine.state == "closed"


async def test_a_running_engine_cannot_start():
    async with DurableEngine(":memory:", [visit]) as engine:
        with pytest.raises(EngineClosed):
            await engine.start()


def test_a_blocking_engine_runs_jobs_in_a_second_block():
    engine = blocking.DurableEngine(":memory:", [visit], entities=[Page])
    for count in (1, 2):
        with engine:
            assert engine.state == "running"
            assert engine.execute(visit, "home") == count
