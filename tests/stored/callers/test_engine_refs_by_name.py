"""`engine.ref("Name", key)` keeps the promises of an `EntityRef`, whichever class has the name."""

from dataclasses import dataclass

import pytest

from holon_actors import ActorNotFound, DurableEngine, Entity, StoredActor, flow
from holon_actors.durable import EntityRef
from holon_actors.persistence.codec import values, wire_digest

pytestmark = pytest.mark.slow


class DrawerJammed(Exception):
    pass


@dataclass
class Takings:
    cents: int = 0


class Counting:
    def receive(self, cents, sender):
        if cents < 0:
            raise DrawerJammed(cents)
        self.state.cents += cents
        self.emit(cents)
        return self.state.cents


class EntityKiosk(Counting, Entity[Takings], name="Kiosk", keep_events=2):
    pass


class StoredKiosk(Counting, StoredActor[Takings], name="Kiosk", keep_events=2, raises=DrawerJammed):
    pass


@flow(durable=True)
async def pay_twice(kiosk: EntityRef) -> int:
    await kiosk.send(1)
    return await kiosk.ask(2)


@pytest.fixture(params=[EntityKiosk, StoredKiosk])
async def engine(request):
    async with DurableEngine(":memory:", [pay_twice], entities=[request.param]) as engine:
        yield engine


async def test_an_id_is_optional_and_may_be_passed_by_position(engine):
    kiosk = engine.ref("Kiosk", "north")
    await kiosk.send(1)
    for _ in range(2):
        await kiosk.send(10, "sent")
        assert await kiosk.ask(100, 30, "asked") == 111


async def test_an_error_keeps_its_class(engine):
    with pytest.raises(DrawerJammed):
        await engine.ref("Kiosk", "north").ask(-1)


async def test_a_history_skips_the_events_that_were_removed(engine):
    kiosk = engine.ref("Kiosk", "north")
    for cents in (10, 20, 30, 40):
        await kiosk.ask(cents)
    assert [event async for event in kiosk.history(after=1)] == [(3, 30), (4, 40)]


async def test_the_reference_can_be_the_input_of_a_job_whose_calls_are_steps(engine):
    job = await engine.submit(pay_twice, engine.ref("Kiosk", "north"))
    assert await job == 3
    assert [step.name for step in (await engine.describe(job.id)).steps] == [
        "Kiosk.send",
        "Kiosk.ask",
    ]


async def test_the_reference_has_the_bytes_and_the_digest_of_its_name_and_key(engine):
    kiosk = engine.ref("Kiosk", "north")
    plain = EntityRef("Kiosk", "north")
    assert kiosk == plain
    assert values.dump_command(kiosk) == values.dump_command(plain)
    assert wire_digest(kiosk) == wire_digest(plain)


async def test_an_ask_of_a_name_without_a_host_fails_at_once(engine):
    with pytest.raises(ActorNotFound):
        await engine.ref("Stall", "north").ask(1)
