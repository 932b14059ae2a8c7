"""Stored actors on engines: hosting, resources, and the messages that callers store."""

import asyncio
from dataclasses import dataclass, field
from datetime import datetime, timedelta

import pytest

from holon_actors import (
    Actor,
    ActorSystem,
    ClusterClient,
    ConfigError,
    DurableEngine,
    Entity,
    Rejected,
    StoredActor,
    blocking,
    flows,
    handler,
    needs,
    resource,
)
from holon_actors.durable import KeyReused
from holon_actors.stored.queries.dead_letters import list_dead_letters
from holon_actors.testing import Simulation
from tests.durable.kit import durable, simulated


@dataclass
class Notes:
    texts: list[str] = field(default_factory=list)


class Pad(StoredActor[Notes]):
    @handler
    async def write(self, text: str, seconds: float = 0.0) -> None:
        await asyncio.sleep(seconds)
        if text == "refused":
            raise Rejected("no")
        if text == "broken":
            raise OSError("the printer is out of paper")
        self.state.texts.append(text)
        self.emit(text)

    @handler
    def read(self) -> list[str]:
        return self.state.texts

    @handler(concurrent=2)
    async def peek(self) -> int:
        return len(self.state.texts)


# --- sends ---


@simulated
async def test_a_send_needs_no_host_and_counts_once_for_its_id(world):
    pad = world.client.ref(Pad, "p")
    for text, send_id in (("a", "1"), ("a", "1"), ("b", None), ("b", None)):
        await pad.send(Pad.write(text), id=send_id)
    with pytest.raises(KeyReused):
        await pad.send(Pad.write("c"), id="1")
    await world.start(entities=[Pad])
    assert await pad.ask(Pad.read()) == ["a", "b", "b"]


@simulated
async def test_a_history_is_read_without_a_host(world):
    node = await world.start(entities=[Pad])
    pad = world.client.ref(Pad, "p")
    await pad.ask(Pad.write("a"))
    await world.stop(node)
    assert [each async for each in pad.history()] == [(1, "a")]


async def test_a_send_that_would_have_reached_the_mailbox_needs_an_id():
    async with ActorSystem() as system:
        system.cluster.host(Pad, store=":memory:")
        pad = system.cluster.ref(Pad, "p")
        with pytest.raises(ConfigError, match="needs an id="):
            await pad.send(Pad.write("a"))
        with pytest.raises(ConfigError, match="concurrent"):
            await pad.send(Pad.peek(), id="1")
        await pad.send(Pad.write("b"), id="1")
        assert await pad.ask(Pad.read()) == ["b"]


@pytest.mark.system
async def test_a_client_of_the_store_sends_before_any_host_runs(store_url):
    async with DurableEngine(store_url):
        pass  # This creates the store.
    async with ClusterClient(store=store_url) as client:
        await client.ref(Pad, "p").send(Pad.write("a"), id="1")
    async with ActorSystem() as system:
        system.cluster.host(Pad, store=store_url)
        assert await system.cluster.ref(Pad, "p").ask(Pad.read(), timeout=60) == ["a"]


@simulated
async def test_the_send_of_a_job_counts_once_although_the_job_is_replayed(world):
    @durable
    async def job():
        await Pad.ref("p").send(Pad.write("once"))
        await flows.sleep(30)
        return await Pad.ref("p").ask(Pad.read())

    node = await world.start(job, entities=[Pad])
    submitted = await world.client.submit(job)
    await asyncio.sleep(5)
    await world.replace(node, job, entities=[Pad])
    assert await submitted == ["once"]


class Sheet(Entity[Notes]):
    def receive(self, message, sender):
        if message is not None:
            self.state.texts.append(message)
        return self.state.texts


@pytest.mark.parametrize(
    ("cls", "write", "read"), [(Pad, Pad.write("a"), Pad.read()), (Sheet, "a", None)]
)
async def test_a_job_calls_the_store_of_a_references_own_engine(cls, write, read):
    async with DurableEngine(":memory:", entities=[cls]) as other:
        ref = other.ref(cls, "k")

        @durable
        async def job():
            await ref.send(write)
            return await ref.ask(read)

        async with DurableEngine(":memory:", [job], entities=[cls]) as engine:
            assert await engine.execute(job) == ["a"]
            assert await engine.ref(cls, "k").ask(read) == []


# --- the order of sends and asks ---


@simulated
async def test_an_ask_comes_after_the_slow_sends_of_its_task(world):
    await world.start(entities=[Pad])
    pad = world.client.ref(Pad, "p")
    for text in "abcde":
        await pad.send(Pad.write(text, seconds=2))
    assert await pad.ask(Pad.read(), timeout=20) == [*"abcde"]


@simulated
async def test_an_ask_does_not_wait_for_a_send_that_keeps_failing(world):
    await world.start(entities=[Pad])
    pad = world.client.ref(Pad, "p")
    for text in ("a", "broken", "b"):
        await pad.send(Pad.write(text))
    assert await pad.ask(Pad.read(), timeout=5) == ["a"]


@simulated
async def test_a_rejected_send_is_a_dead_letter_at_once(world):
    await world.start(entities=[Pad])
    pad = world.client.ref(Pad, "p")
    for text in ("refused", "b"):
        await pad.send(Pad.write(text))
    assert await pad.ask(Pad.read(), timeout=5) == ["b"]
    (letter,) = await list_dead_letters(world.client._jobs.connection)
    assert letter.attempts == 1


# --- hosting ---


@pytest.mark.system
async def test_a_system_goes_on_after_its_engine_and_hosts_the_name_again(tmp_path):
    class Echo(Actor):
        def receive(self, message, sender):
            return message

    async with ActorSystem() as system:
        for text in "ab":
            async with DurableEngine(tmp_path / "s.db", entities=[Pad], system=system) as engine:
                await engine.ref(Pad, "p").ask(Pad.write(text))
                texts = await system.cluster.ref(Pad, "p").ask(Pad.read())
            assert await system.spawn(Echo).ask(1) == 1
    assert texts == ["a", "b"]


async def test_only_an_engine_hosts_an_entity():
    async with ActorSystem() as system:
        with pytest.raises(TypeError, match="DurableEngine"):
            system.cluster.host(Sheet, store=":memory:")


@simulated
async def test_a_failure_of_started_reaches_the_caller(world):
    class Fragile(Pad):
        def started(self):
            raise ValueError("no connection")

    await world.start(entities=[Fragile])
    with pytest.raises(Exception, match="no connection"):
        await world.client.ref(Fragile, "p").ask(Pad.read(), timeout=5)


@simulated
async def test_a_handler_has_the_time_of_its_reminders(world):
    class Clock(Pad):
        @handler
        def begin(self) -> None:
            self.remind("ring", Clock.ring(flows.now().isoformat()), at=flows.now() + minute)

        @handler
        def ring(self, began: str) -> None:
            self.state.texts += [began, (flows.now() - minute).isoformat()]

    minute = timedelta(minutes=1)
    await world.start(entities=[Clock])
    clock = world.client.ref(Clock, "c")
    await clock.ask(Clock.begin())
    await asyncio.sleep(62)
    began, rang = await clock.ask(Pad.read())
    assert abs(datetime.fromisoformat(rang) - datetime.fromisoformat(began)) < timedelta(seconds=1)


# --- resources ---


def define_user(events):
    @resource
    def printer():
        events.append("open")
        yield "printer"
        events.append("close")

    class User(StoredActor[Notes]):
        def __init__(self, key, device=needs(printer)):
            events.append(f"constructor has {device}")

        def started(self, device=needs(printer)):
            events.append(f"started has {device}")

        @handler
        def use(self, device: str = needs(printer)) -> str:
            return device

        def stopped(self):
            events.append("stopped")

    return User


async def test_a_resource_serves_constructor_hook_and_handler_and_closes_last():
    cls = define_user(events := [])
    async with DurableEngine(":memory:", entities=[cls]) as engine:
        assert await engine.ref(cls, "u").ask(cls.use()) == "printer"
    expected = ["open", "constructor has printer", "started has printer", "stopped", "close"]
    assert events == expected


async def test_a_cluster_refuses_a_class_with_resources_at_once():
    async with ActorSystem() as system:
        with pytest.raises(ConfigError, match="DurableEngine"):
            system.cluster.host(define_user([]), store=":memory:")


# --- hosts that cannot reach each other ---


@simulated
async def test_one_of_two_hosts_without_a_link_keeps_the_name_and_the_other_takes_over(world):
    world.sim.network.partition(["node-0"], ["node-1"])
    first, second = [await world.start(entities=[Pad]) for _ in range(2)]
    await asyncio.sleep(30)
    keys = [str(number) for number in range(8)]
    for key in keys:
        await world.engines[second].ref(Pad, key).send(Pad.write("a"))
    await asyncio.sleep(5)
    await world.stop(first)
    for key in keys:
        assert await world.engines[second].ref(Pad, key).ask(Pad.read(), timeout=60) == ["a"]


# --- simulations ---


def test_a_simulation_does_not_depend_on_the_earlier_sends_of_its_process():
    async def scenario(sim):
        async with DurableEngine(sim.store(), entities=[Pad]) as engine:
            await engine.ref(Pad, "0").ask(Pad.read())
        return sim.time()

    before = Simulation(seed=1).run(scenario)
    with blocking.DurableEngine(":memory:", entities=[Pad]) as engine:
        for key in range(40):
            engine.ref(Pad, str(key)).send(Pad.write("a"))
    assert Simulation(seed=1).run(scenario) == before
