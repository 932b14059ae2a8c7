"""Jobs, steps and the turns of entities share no context variables."""

import asyncio
from dataclasses import dataclass, field

import pytest

from holon_actors import flow, flows
from holon_actors.durable import DurableEngine, Entity, Schedule
from tests.durable.kit import durable, simulated
from tests.support.visits import VISITS, Order, visit, visit_and_wait, visitors


@dataclass
class Visits:
    seen: list[str] = field(default_factory=list)


class SyncGuest(Entity[Visits]):
    def started(self):
        visit("started")

    def receive(self, message, sender):
        self.state.seen.append(visit(message))
        return self.state.seen


class AsyncGuest(Entity[Visits]):
    async def started(self):
        visit("started")

    async def receive(self, message, sender):
        self.state.seen.append(visit(message))
        return self.state.seen


class WaitingGuest(Entity[Visits]):
    async def receive(self, message, sender):
        self.state.seen.append(await visit_and_wait(message))
        return self.state.seen


@pytest.mark.parametrize("guest", [SyncGuest, AsyncGuest, WaitingGuest])
@pytest.mark.system
async def test_a_turn_sees_no_variables_of_other_turns_hooks_or_callers(guest, tmp_path):
    async with DurableEngine(f"sqlite:///{tmp_path}/store.db", entities=[guest]) as engine:
        visit("caller")
        for key in ("ada", "bob"):
            ref = engine.ref(guest, key)
            await asyncio.gather(ref.ask("a"), ref.ask("b"))
            await ref.send("c")
            await ref.send("d")
            assert sorted(await ref.ask("e")) == ["a", "b", "c", "d", "e"]
    assert visitors.get() == "caller"


@simulated
async def test_the_hooks_of_an_entity_share_no_variables_with_its_turns(world):
    seen = []

    class Deleting(Entity[Visits]):
        def started(self):
            seen.append(visit("started"))

        async def receive(self, message, sender):
            seen.append(visit("turn"))
            self.delete()

        def stopped(self):
            seen.append(visit("stopped"))

    await world.start(entities=[Deleting])
    for _ in range(2):
        await world.client.ref(Deleting, "ada").ask("delete")
    assert seen[:5] == ["started", "turn", "stopped", "started", "turn"]


@simulated
async def test_a_decorator_of_a_handler_can_reset_its_variable_after_a_wait(world):
    class Decorated(Entity[Visits]):
        def receive(self, message, sender):
            token = visitors.set(message)

            async def finish():
                await asyncio.sleep(1)
                seen = visitors.get()
                visitors.reset(token)
                return seen

            return finish()

    await world.start(entities=[Decorated])
    ref = world.client.ref(Decorated, "ada")
    assert [await ref.ask(name) for name in "ab"] == ["a", "b"]


@pytest.mark.parametrize("function", VISITS)
@simulated
async def test_a_step_sees_the_variables_of_its_job_and_of_no_other_step_or_job(world, function):
    step = flow(function)

    @durable
    async def job(name: str) -> list[str]:
        visit(name)
        seen = [await flows.step(step, each) for each in ("first", "second")]
        return [*seen, visitors.get()]

    await world.start(job)
    for name in "ab":
        assert await world.client.execute(job, name) == [f"{name} first", f"{name} second", name]


@simulated
async def test_the_validators_of_inputs_and_events_set_no_variables_for_other_jobs(world):
    @durable
    async def job(order: Order) -> str:
        seen = visit(order.name)
        await flows.wait_for_event("changed", Order)
        return seen

    await world.start(job)
    seen = []
    for name in "ab":
        submitted = await world.client.submit(job, Order(name=name), id=name)
        await world.client.send_event(name, "changed", {"name": name})
        seen.append(await submitted)
    assert seen == ["a", "b"]


@simulated
async def test_the_jobs_of_a_schedule_share_no_variables(world):
    seen = []

    @flow
    async def tick() -> None:
        seen.append(visit("tick"))

    await world.start(schedules=[Schedule(tick, every="10s")])
    await asyncio.sleep(35)
    assert seen[:3] == ["tick", "tick", "tick"]
