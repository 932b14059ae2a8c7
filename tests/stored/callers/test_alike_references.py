"""A reference from an engine has the same calls whether it was made from a class or a name."""

import asyncio
from contextlib import aclosing, closing
from dataclasses import dataclass

import pytest

from holon_actors import (
    AskTimeout,
    ConfigError,
    DurableEngine,
    Entity,
    StoredActor,
    blocking,
    flow,
)
from holon_actors.actors.keyed.stored_messages import HistoryPage
from holon_actors.durable import EntityRef, HistoryGap
from holon_actors.stored.for_engines import calls
from holon_actors.testing import TestEngine

pytestmark = pytest.mark.slow


@dataclass
class Takings:
    cents: int = 0


class Counting:
    def receive(self, message, sender):
        if message == "read":
            return self.state.cents
        if message == "erase":
            return self.delete()
        if message == "introduce":
            return self.emit(EntityRef("Kiosk", "south"))
        self.state.cents += message
        self.emit(message)
        return self.state.cents


class StoredKiosk(Counting, StoredActor[Takings], name="Kiosk"):
    pass


class EntityKiosk(Counting, Entity[Takings], name="Kiosk"):
    pass


class OddKiosk(Counting, Entity[Takings], name="kiosk no. 1"):
    pass


class Forgetful(Counting, StoredActor[Takings], keep_events=100):
    pass


class Courier(Entity[Takings]):
    def receive(self, cents, sender):
        EntityRef("Kiosk", "north").tell(cents)


# The class that is hosted, and what the caller passes to its engine.
SOURCES = {
    "a class": (StoredKiosk, StoredKiosk),
    "a name": (StoredKiosk, "Kiosk"),
    "an entity": (EntityKiosk, EntityKiosk),
    "the name of an entity": (OddKiosk, "kiosk no. 1"),
}


@pytest.fixture(params=SOURCES)
def source(request):
    return SOURCES[request.param]


@pytest.fixture(params=["host", "test", pytest.param("client", marks=pytest.mark.system)])
async def engine(request, source, tmp_path):
    hosted, _ = source
    if request.param == "test":
        async with TestEngine(entities=[hosted]) as engine:
            yield engine
        return
    async with DurableEngine(tmp_path / "kiosks.db", entities=[hosted]) as host:
        if request.param == "host":
            yield host
        else:
            async with DurableEngine(tmp_path / "kiosks.db") as client:
                yield client


@pytest.fixture
def kiosk(engine, source):
    return engine.ref(source[1], "north")


async def collect(items):
    return [item async for item in items]


async def test_tells_arrive_in_order_and_before_a_later_ask(kiosk):
    for cents in (1, 2, 3):
        kiosk.tell(cents)
    assert await kiosk.ask(4) == 10
    assert await collect(kiosk.history()) == [(1, 1), (2, 2), (3, 3), (4, 4)]


async def test_a_history_can_start_at_its_latest_events(kiosk):
    for cents in (10, 20, 30):
        await kiosk.ask(cents)
    assert await collect(kiosk.history(last=2)) == [(2, 20), (3, 30)]
    assert await collect(kiosk.history(after=2, last=2)) == [(3, 30)]
    assert await collect(kiosk.history(last=0)) == []
    assert await collect(kiosk.history(after=7)) == []


async def test_a_follower_of_a_history_gets_the_next_event(kiosk):
    await kiosk.ask(10)
    async with aclosing(kiosk.history(follow=True)) as events:
        assert await anext(events) == (1, 10)
        await kiosk.ask(20)
        assert await anext(events) == (2, 20)


async def test_a_follower_without_an_event_times_out(kiosk):
    with pytest.raises(AskTimeout):
        await anext(kiosk.history(follow=True, timeout=0.01))


async def test_a_browser_continues_behind_its_last_event(kiosk):
    for cents in (10, 20):
        await kiosk.ask(cents)
    async with aclosing(kiosk.server_sent_events("1")) as parts:
        assert (await anext(parts)).startswith(b":")
        assert await anext(parts) == b"id: 2\ndata: 20\n\n"


async def test_a_browser_can_start_from_a_snapshot(kiosk):
    await kiosk.ask(10)
    async with aclosing(kiosk.server_sent_events(snapshot="read")) as parts:
        assert (await anext(parts)).startswith(b":")
        assert await anext(parts) == b"event: snapshot\ndata: 10\n\n"


async def test_an_engine_lists_the_states_of_a_class(engine, source):
    _, cls = source
    for cents, key in enumerate(["b/2", "a/1", "b/1"], 1):
        await engine.ref(cls, key).ask(cents)
    everything = [("a/1", Takings(2)), ("b/1", Takings(3)), ("b/2", Takings(1))]
    assert await collect(engine.list(cls)) == everything
    assert await collect(engine.list(cls, prefix="b/")) == everything[1:]
    assert await collect(engine.list(cls, prefix="b/", after="b/1")) == everything[2:]


def test_a_blocking_engine_has_the_same_calls(source):
    hosted, cls = source
    with blocking.DurableEngine(":memory:", entities=[hosted]) as engine:
        kiosk = engine.ref(cls, "north")
        kiosk.tell(10)
        assert kiosk.ask(20) == 30
        assert list(kiosk.history(last=1)) == [(2, 20)]
        with closing(kiosk.history(after=2, follow=True)) as events:
            kiosk.tell(5)
            assert next(events) == (3, 5)
        with closing(kiosk.server_sent_events(2)) as parts:
            assert [next(parts), next(parts)][1] == b"id: 3\ndata: 5\n\n"
        assert list(engine.list(cls)) == [("north", Takings(35))]


async def test_the_latest_events_of_a_name_are_read_without_a_host(tmp_path):
    async with DurableEngine(tmp_path / "kiosks.db", entities=[StoredKiosk]) as host:
        for cents in (10, 20):
            await host.ref(StoredKiosk, "north").ask(cents)
    async with DurableEngine(tmp_path / "kiosks.db") as client:
        assert await collect(client.ref("Kiosk", "north").history(last=1)) == [(2, 20)]


@pytest.mark.parametrize("follow", [False, True])
async def test_a_reference_in_an_event_uses_the_engine_of_its_reader(follow):
    async with DurableEngine(":memory:", entities=[StoredKiosk]) as engine:
        north = engine.ref("Kiosk", "north")
        await north.ask("introduce")
        async with aclosing(north.history(follow=follow)) as events:
            _, south = await anext(events)
        assert await south.ask(3) == 3


async def test_a_read_by_name_skips_removed_events_and_a_follower_is_told_of_them():
    async with DurableEngine(":memory:", entities=[Forgetful]) as engine:
        ref = engine.ref("Forgetful", "north")
        await asyncio.gather(*(ref.ask(1) for _ in range(100)))
        events = ref.history()
        assert await anext(events) == (1, 1)
        await asyncio.gather(*(ref.ask(1) for _ in range(80)))
        numbers = [number async for number, _ in events]
        assert numbers[-1] == 100
        assert 80 not in numbers

        with pytest.raises(HistoryGap):
            await anext(ref.history(after=1, follow=True))


async def test_a_read_by_name_ends_if_its_key_is_deleted_meanwhile():
    async with DurableEngine(":memory:", entities=[StoredKiosk]) as engine:
        ref = engine.ref("Kiosk", "north")
        await asyncio.gather(*(ref.ask(1) for _ in range(100)))
        events = ref.history()
        await anext(events)
        await ref.ask("erase")
        assert len(await collect(events)) < 99


async def test_a_read_ends_if_a_restore_cuts_the_history_at_its_position(monkeypatch):
    requests = []

    async def read_cut_history(connection, name, request):
        assert not requests, "the read repeats its request"
        requests.append(request)
        return HistoryPage(request.after, [], request.after)

    async with DurableEngine(":memory:", entities=[StoredKiosk]) as engine:
        ref = engine.ref("Kiosk", "north")
        await asyncio.gather(*(ref.ask(1) for _ in range(100)))
        events = ref.history()
        await anext(events)
        monkeypatch.setattr(calls, "read_page", read_cut_history)
        assert len(await collect(events)) < 99


async def test_a_handler_can_tell_by_name():
    async with DurableEngine(":memory:", entities=[StoredKiosk, Courier]) as engine:
        await engine.ref(Courier, "ada").ask(2)
        async with aclosing(engine.ref("Kiosk", "north").history(follow=True)) as events:
            assert await anext(events) == (1, 2)


@flow(durable=True)
async def tell_in_a_job(kiosk: EntityRef) -> str:
    await kiosk.ask(1)
    try:
        kiosk.tell(1)
    except ConfigError as error:
        return str(error)
    return "told"


async def test_a_durable_function_cannot_tell_as_a_replay_would_repeat_it():
    async with DurableEngine(":memory:", [tell_in_a_job], entities=[StoredKiosk]) as engine:
        refusal = await engine.execute(tell_in_a_job, engine.ref("Kiosk", "north"))
    assert "within a step" in refusal


async def test_an_engine_refuses_to_list_what_is_no_stored_actor():
    async with DurableEngine(":memory:") as engine:
        with pytest.raises(ConfigError, match="StoredActor"):
            engine.list(Takings)
