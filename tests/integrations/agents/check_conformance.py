"""The conformance suite of pydantic-ai for durable engines. A fork stands for a recovery."""

import pytest
from pydantic_ai.durable_exec import conformance

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine
from holon_actors.integrations.pydantic_ai import HolonDurability


@pytest.fixture
def anyio_backend():
    return "asyncio"


class Holon:
    name = "Holon"
    durability = HolonDurability

    def __init__(self):
        async def job(prompt: str) -> str:
            try:
                return (await self._agent.run(prompt)).output
            finally:
                await flows.record("end", lambda: None)

        self.engine = DurableEngine(":memory:", [flow(job, durable=True)])

    async def run(self, agent, prompt):
        self._agent = agent
        return await self._outcome(await self.engine.submit("job", prompt))

    async def recover(self, run, *, after=None):
        steps = (await self.engine.describe(run.id)).steps
        done = [at for at, each in enumerate(steps) if (each.kind, each.status) == ("step", "done")]
        before = "end" if after is None else done[after]
        return await self._outcome(await self.engine.fork(run.id, before=before))

    async def _outcome(self, job):
        try:
            run = conformance.EngineRun(job.id, await job)
        except Exception as error:  # noqa: BLE001
            run = conformance.EngineRun(job.id, error)
        for step in (await self.engine.describe(job.id)).steps:
            if step.kind == "step" and step.name != "end":
                names = run.units if step.status == "done" else run.failed
                names.append(step.name.removeprefix(f"{self._agent.name}__"))
        return run


class TestHolon(conformance.DurableEngineSuite):
    @pytest.fixture
    async def engine(self):
        holon = Holon()
        async with holon.engine:
            yield holon
