"""What becomes of an entry that is replayed, abandoned, or sent on to an entity."""

import asyncio
from dataclasses import dataclass
from uuid import uuid4

import pytest

from holon_actors import current_call, flow
from holon_actors.durable import DurableEngine, Entity
from holon_actors.integrations.redis import RedisDeadLetters, RedisStore, RedisStreamConsumer
from tests.integrations.tallies import TALLIES, make_counter
from tests.support.waiting import until


@pytest.fixture
def place(redis_url):
    stream = uuid4().hex
    return {"url": redis_url, "stream": stream, "group": "g", "dlq": f"{stream}.dead"}


async def test_each_replay_has_the_time_of_the_original_entry(client, place):
    times = []

    def update(price: int) -> None:
        times.append(current_call().timestamp.timestamp())
        raise ConnectionError

    await client.xadd(place["stream"], {"data": 1}, id="5000-0")
    consumer = RedisStreamConsumer(flow=update, max_attempts=1, **place)
    async with consumer, RedisDeadLetters(**place) as letters:
        for count in (1, 2):
            await until(lambda count=count: consumer.counts["dead"] == count)
            await letters.replay((await letters.read())[-1:])
        await until(lambda: len(times) == 3)
    assert times == [5, 5, 5]


def read_origin(_):
    call = current_call()
    return f"{call.headers.get('tenant')} {call.timestamp and call.timestamp.second}"


@pytest.mark.parametrize("isolation", ["thread", "process"])
async def test_a_sync_flow_has_the_headers_and_the_time_of_each_entry(client, place, isolation):
    output = f"{place['stream']}-origins"
    for second, tenant in enumerate(["north", "south"], 1):
        await client.xadd(place["stream"], {"data": 1, "tenant": tenant}, id=f"{second}000-0")
    reader = flow(read_origin, isolation=isolation)
    async with RedisStreamConsumer(flow=reader, output=output, **place) as consumer:
        await until(lambda: consumer.counts["done"] == 2)
    origins = [fields[b"data"] for _, fields in await client.xrange(output)]
    assert sorted(origins) == [b'"north 1"', b'"south 2"']


@pytest.mark.parametrize(("options", "outcome"), [({}, "done"), ({"idempotent": False}, "dead")])
async def test_a_keyed_entry_that_a_shutdown_abandons_runs_again_if_it_may(
    client, place, options, outcome
):
    starts = []

    @flow(**options)
    async def ship(order: int) -> None:
        starts.append(order)
        if len(starts) == 1:
            await asyncio.Event().wait()

    await client.xadd(place["stream"], {"data": 1, "idempotency-key": place["stream"]})
    async with RedisStore(place["url"]) as keys:
        async with RedisStreamConsumer(flow=ship, idempotency_store=keys, **place) as first:
            await until(lambda: starts)
            await first.drain(0)
        async with RedisStreamConsumer(flow=ship, idempotency_store=keys, **place) as second:
            await until(lambda: second.counts["done"] or second.counts["dead"])
    assert second.counts[outcome] == 1


@dataclass
class Items:
    count: int = 0


class Basket(Entity[Items]):
    def receive(self, count, sender):
        self.state.count += count


@pytest.mark.parametrize("hosted", [[], [Basket]])
async def test_a_consumer_warns_once_if_no_engine_hosts_an_entity(client, place, hosted, caplog):
    async def add(count: int) -> None:
        await Basket.ref("ada").send(count)

    for count in (1, 2):
        await client.xadd(place["stream"], {"data": count})
    store = DurableEngine(":memory:", entities=hosted)
    async with RedisStreamConsumer(flow=add, store=store, **place) as consumer:
        await until(lambda: consumer.counts["done"] == 2)
    assert caplog.text.count("no running engine hosts the stored actor 'Basket'") == 1 - len(hosted)


@pytest.mark.parametrize("kind", TALLIES)
async def test_a_consumer_sends_to_a_key_and_asks_it(client, place, kind):
    for amount in range(1, 21):
        await client.xadd(place["stream"], {"data": amount})
    engine = DurableEngine(":memory:", entities=[kind])
    async with RedisStreamConsumer(flow=make_counter(kind), store=engine, **place) as consumer:
        await until(lambda: consumer.counts["done"] == 20)
        assert await engine.ref(kind, "all").ask(0, 30) == 420
