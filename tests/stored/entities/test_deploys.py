"""Deploys that add a field to an entity's state, or rename the class of a message."""

import asyncio
from dataclasses import dataclass, field
from itertools import count

import pytest

from holon_actors import flows, message
from holon_actors.durable import Entity
from holon_actors.durable.replay.message_names import MessageNames
from holon_actors.stored.queries import entity_queries
from tests.durable.kit import durable, simulated

# --- new and removed fields ---

_numbers = count()


@dataclass
class Named:
    name: str = ""


@dataclass
class Numbered:
    name: str = ""
    number: int = field(default_factory=lambda: next(_numbers))


class OldCustomer(Entity[Named], name="Customer"):
    def receive(self, name, sender):
        self.state.name = name


class Customer(Entity[Numbered]):
    def receive(self, command, sender):
        if command == "emit":
            self.emit(self.state.number)
        return self.state.number


async def store_customers(world, *names):
    node = await world.start(entities=[OldCustomer])
    for key, name in enumerate(names):
        await world.client.ref("Customer", str(key)).ask(name)
    await world.stop(node)


def check(world, entity):
    return entity_queries.check_states(world.client._jobs.connection, [entity])


@pytest.mark.parametrize("name", ["Ada", "Ada" * 1_000], ids=["small", "large"])
@simulated
async def test_a_new_generated_default_is_stored_with_the_first_reply(world, name):
    await store_customers(world, name)
    customer = world.client.ref("Customer", "0")
    node = await world.start(entities=[Customer])

    number = await customer.ask("read")
    await world.stop(node)
    await world.start(entities=[Customer])
    assert await customer.ask("read") == number


@dataclass
class Titled:
    title: str = ""


@dataclass
class Nameless:
    pass


@simulated
async def test_a_check_counts_the_stored_fields_that_the_class_lacks(world):
    class Renamed(Entity[Nameless], name="Customer"):
        pass

    await store_customers(world, "Ada", "Bob" * 1_000)

    report = await check(world, Renamed)

    (warning,) = report.warnings
    assert (warning.reason, warning.field, warning.count) == ("field-unused", "name", 2)
    assert report.problems == []


@pytest.mark.parametrize(("new_name", "failing"), [("title", []), ("titel", ["titel"])])
@simulated
async def test_a_check_fails_if_an_upgrade_adds_a_field_that_the_class_lacks(
    world, new_name, failing
):
    class Upgraded(Entity[Titled], name="Customer", version=2):
        @classmethod
        def upgrade(cls, state, version):
            return {new_name: state["name"]}

    await store_customers(world, "Ada")

    report = await check(world, Upgraded)

    assert [problem.field for problem in report.problems] == failing
    assert report.warnings == []


# --- renamed message classes ---


@message(name="deploys.top-up.v1")
class TopUp:
    cents: int


@message(name="deploys.Refill")
class Refill:
    cents: int


@message(name="deploys.charge.v2", aliases=("deploys.Charge",))
class Charge:
    cents: int


@pytest.fixture(autouse=True)
def _original_names():
    yield
    for cls in (TopUp, Refill, Charge):
        cls.__name__ = cls.__qualname__


@dataclass
class Credit:
    cents: int = 0


class Card(Entity[Credit]):
    def receive(self, payment, sender):
        self.state.cents += payment.cents
        return self.state.cents


def paying_job(world, cls):
    """Return a job that sends equal messages before, between and after two events."""
    reached = world.step("reached")

    @durable
    async def job():
        totals = []
        for event in ("first", "second"):
            await Card.ref("ada").send(cls(1))
            totals.append(await Card.ref("ada").ask(cls(1)))
            await reached(event)
            await flows.wait_for_event(event)
        return [*totals, await Card.ref("ada").ask(cls(1))]

    return job


@pytest.mark.slow
@pytest.mark.parametrize(
    ("cls", "has_names"), [(TopUp, True), (Refill, True), (Refill, False), (Charge, False)]
)
@simulated
async def test_a_job_continues_after_its_message_class_is_renamed(
    world, monkeypatch, cls, has_names
):
    job = paying_job(world, cls)
    with monkeypatch.context() as patch:
        if not has_names:
            # Holon 0.4.0 has written its records without the names of the class.
            patch.setattr(MessageNames, "class_of", lambda *arguments: None)
        node = await world.start(job, entities=[Card])
        handle = await world.client.submit(job)
        await world.until_ran("reached")
        await world.stop(node)

    cls.__name__ = "Renamed"
    node = await world.start(job, entities=[Card])
    await world.client.send_event(handle.id, "first", None)
    await world.until_ran("reached", 2)
    await world.stop(node)

    cls.__name__ = "RenamedAgain"
    await world.start(job, entities=[Card])
    await world.client.send_event(handle.id, "second", None)
    assert await handle == [2, 4, 5]


@pytest.mark.slow
@simulated
async def test_an_interrupted_ask_is_applied_once_after_its_class_is_renamed(world):
    class CrashingCard(Card, name="Card"):
        def receive(self, payment, sender):
            world.sim.crash(worker)
            return super().receive(payment, sender)

    @durable
    async def job():
        return await Card.ref("ada").ask(TopUp(5))

    host = await world.start(entities=[CrashingCard])
    worker = await world.start(job)
    handle = await world.client.submit(job)
    await asyncio.sleep(1)
    await world.stop(host)

    TopUp.__name__ = "Renamed"
    await world.start(job, entities=[Card])
    assert await handle == 5
    assert await world.client.ref(Card, "ada").ask(TopUp(0)) == 5


@simulated
async def test_a_job_pauses_if_it_now_sends_a_class_with_another_wire_name(world):
    node = await world.start(paying_job(world, TopUp), entities=[Card])
    handle = await world.client.submit("job")
    await world.until_ran("reached")
    await world.stop(node)

    await world.start(paying_job(world, Refill), entities=[Card])
    await world.client.send_event(handle.id, "first", None)
    await world.until(handle, "paused")
    assert await world.client.ref(Card, "ada").ask(TopUp(0)) == 2
