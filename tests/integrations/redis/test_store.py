"""What replicas share through a real Redis."""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from itertools import cycle
from typing import Any

import pytest
from holon_transports.codec import dumps, loads
from pydantic import BaseModel
from redis.asyncio import Redis
from redis.exceptions import NoPermissionError

from holon_actors import Actor, ActorSystem, flow
from holon_actors.integrations.consuming.ending import end_tasks
from holon_actors.integrations.redis import (
    ChannelMessage,
    LockLost,
    RedisCache,
    RedisLock,
    RedisPubSub,
    RedisStore,
)
from holon_actors.integrations.redis.scripts import RENEW
from holon_actors.serving import Record
from tests.support.forks import in_fork
from tests.support.loops import results_on_new_loops
from tests.support.waiting import until

ran: Counter[Any] = Counter()


@flow(pure=True)
async def double(x: int) -> int:
    ran[x] += 1
    await asyncio.sleep(0)
    return 2 * x


@pytest.fixture
async def stores(redis_url: str, request: pytest.FixtureRequest) -> AsyncIterator[list[RedisStore]]:
    """Two replicas."""
    ran.clear()
    made = [RedisStore(redis_url, prefix=request.node.name) for _ in range(2)]
    yield made
    for store in made:
        await store.close()


async def test_replicas_compute_a_result_once(stores: list[RedisStore]) -> None:
    replicas = [double.memoize(ttl=60.0, store=store) for store in stores]
    calls = [replica(x) for replica in replicas for x in (1, 2, 1)]
    assert await asyncio.gather(*calls) == [2, 4, 2] * 2
    assert ran == {1: 1, 2: 1}


async def test_a_result_that_is_stored_while_its_lock_is_taken_is_not_computed_again(
    stores: list[RedisStore], client: Redis, monkeypatch: pytest.MonkeyPatch
) -> None:
    one, other = (double.memoize(ttl=60.0, store=store) for store in stores)
    get, looked = Redis.get, [0]

    async def get_late(self: Redis, name: str) -> Any:
        found = await get(self, name)
        looked[0] += 1
        if looked[0] == 1:  # the other replica computes the result, from the look to the lock
            await other(1)
        return found

    monkeypatch.setattr(Redis, "get", get_late)
    assert await one(1) == 2
    assert ran == {1: 1}


async def test_a_result_leaves_nothing_behind_when_it_has_expired(
    stores: list[RedisStore], client: Redis, request: pytest.FixtureRequest
) -> None:
    await double.memoize(ttl=60.0, store=stores[0])(1)
    keys = [key async for key in client.scan_iter(f"{request.node.name}:*")]
    assert keys
    assert [key for key in keys if await client.ttl(key) < 0] == []


async def test_a_cache_wraps_pure_flows(redis_url: str) -> None:
    ran.clear()
    cache = RedisCache(url=redis_url, ttl=60.0)
    cached = cache.wrap(double)
    assert [await cached(21), await cached(21)] == [42, 42]
    assert ran == {21: 1}
    await cache.close()


async def test_replicas_share_a_limit(stores: list[RedisStore]) -> None:
    clock = asyncio.get_running_loop().time
    replicas = [double.rate_limit("5/200ms", store=store) for store in stores]
    began = clock()
    await asyncio.gather(*(replica(1) for replica in replicas for _ in range(5)))
    assert clock() - began > 0.15  # five at once, and five more at their distance


@pytest.mark.parametrize("objects", [5, 1])
async def test_a_lock_has_one_owner_and_its_tokens_grow(redis_url: str, objects: int) -> None:
    locks = cycle([RedisLock(url=redis_url, name="report", ttl=30.0) for _ in range(objects)])
    inside: list[int] = []
    tokens: list[int] = []

    async def work() -> None:
        async with next(locks) as token:
            inside.append(token)
            assert len(inside) == 1
            await asyncio.sleep(0)
            tokens.append(inside.pop())

    await asyncio.gather(*(work() for _ in range(5)))
    assert tokens == sorted(set(tokens))
    assert len(tokens) == 5


async def test_an_owner_that_gets_no_answer_loses_the_lock_when_its_time_is_over(
    redis_url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    lock = RedisLock(url=redis_url, name="cut-off", ttl=0.3)
    register = Redis.register_script

    async def wait(*_: object) -> None:
        await asyncio.Event().wait()

    def cut_off(self: Redis, script: str) -> Any:
        return wait if script is RENEW else register(self, script)

    monkeypatch.setattr(Redis, "register_script", cut_off)
    with pytest.raises(LockLost):
        async with asyncio.timeout(30.0), lock:
            await asyncio.Event().wait()


async def test_a_key_is_taken_once_and_its_record_is_kept(stores: list[RedisStore]) -> None:
    one, other = stores
    assert await one.begin("k", "print", 10.0, again=False) is None
    found = await other.begin("k", "print", 10.0, again=False)
    assert found is not None
    assert (found.state, found.fingerprint) == ("running", "print")
    await one.finish("k", b"answer", 60.0)
    found = await other.begin("k", "print", 10.0, again=False)
    assert found is not None
    assert (found.state, found.answer) == ("done", b"answer")
    assert await one.begin("lost", "print", 0.0, again=False) is None
    found = await other.begin("lost", "print", 10.0, again=False)
    assert found is not None
    assert found.state == "lost"
    assert await other.begin("lost", "print", 10.0, again=True) is None


@pytest.mark.parametrize("step", ["renew", "release", "finish", "forget"])
async def test_a_server_that_has_lost_a_key_leaves_the_hold_of_the_next_one_alone(
    stores: list[RedisStore], step: str
) -> None:
    lost, other = stores
    assert await lost.begin("k", "print", 0.0, again=True) is None
    hold, state = (0.0, "lost") if step == "renew" else (3600.0, "running")
    assert await other.begin("k", "print", hold, again=True) is None
    if step == "finish":
        await lost.finish("k", b"late", 3600.0)
    elif step == "forget":
        await lost.forget("k")
    else:
        await lost.renew("k", 3600.0 - hold)
    assert await lost.begin("k", "print", 0.0, again=False) == Record("print", state)
    await other.finish("k", b"answer", 3600.0)
    await lost.finish("k", b"late", 3600.0)
    assert await lost.begin("k", "print", 0.0, again=True) == Record("print", "done", b"answer")


async def test_the_owner_of_a_key_renews_releases_and_frees_it(
    stores: list[RedisStore], client: Redis, request: pytest.FixtureRequest
) -> None:
    owner, other = stores
    assert await owner.begin("k", "print", 0.0, again=False) is None
    await owner.renew("k", 3600.0)  # late, but nobody has taken it over
    assert await other.begin("k", "print", 0.0, again=True) == Record("print", "running")
    await owner.renew("k", 0.0)
    assert await other.begin("k", "print", 0.0, again=False) == Record("print", "lost")
    await owner.forget("k")
    await owner.renew("k", 3600.0)
    assert not await client.keys(f"{request.node.name}:*")


class Listener(Actor):
    def __init__(self, heard: list[Any]) -> None:
        self._heard = heard

    def receive(self, message: ChannelMessage, sender: object) -> None:
        self._heard.append((message.channel, message.value))


async def test_actors_hear_what_is_published(redis_url: str) -> None:
    heard: list[Any] = []
    async with ActorSystem("radio") as system, RedisPubSub(url=redis_url) as channels:
        await channels.subscribe("news", system.spawn(Listener, heard))
        assert await channels.publish("news", {"x": 1}) == 1
        await until(lambda: heard)
    assert heard == [("news", {"x": 1})]


async def test_an_actor_that_has_stopped_is_told_nothing_more(redis_url: str) -> None:
    async with ActorSystem("radio") as system, RedisPubSub(url=redis_url) as channels:
        listener = system.spawn(Listener, [])
        await channels.subscribe("old news", listener)
        listener.stop()
        await listener.wait_stopped()
        async with asyncio.timeout(30.0):
            while await channels.publish("old news", 1):  # noqa: ASYNC110  # nobody tells
                await asyncio.sleep(0.01)
            await channels.subscribe("old news", listener)


async def test_an_actor_that_subscribes_twice_hears_each_message_once(redis_url: str) -> None:
    heard: list[Any] = []
    async with ActorSystem("radio") as system, RedisPubSub(url=redis_url) as channels:
        listener = system.spawn(Listener, heard)
        await channels.subscribe("twice", listener)
        await channels.subscribe("twice", listener)
        assert await channels.publish("twice", 1) == 1


async def test_a_repeated_subscription_waits_for_redis_like_the_first() -> None:
    async with ActorSystem("radio") as system, RedisPubSub(url="redis://127.0.0.1:1") as channels:
        listener = system.spawn(Listener, [])
        for _ in range(2):
            with pytest.raises(TimeoutError):
                async with asyncio.timeout(0):
                    await channels.subscribe("unreachable", listener)


async def test_a_channel_that_may_not_be_read_is_an_error(redis_url: str, client: Redis) -> None:
    await client.acl_setuser("deaf", enabled=True, nopass=True, commands=["+@all"], channels=[])
    async with ActorSystem("radio") as system:
        place = redis_url.replace("redis://", "redis://deaf:any@")
        async with asyncio.timeout(30.0), RedisPubSub(url=place) as channels:
            with pytest.raises(NoPermissionError):
                await channels.subscribe("secrets", system.spawn(Listener, []))


async def test_compositions_and_lambdas_get_their_own_results(stores: list[RedisStore]) -> None:
    made = double | double, double | str, flow(lambda x: x + 1), flow(lambda x: x + 2)
    assert [await each.memoize(store=stores[0])(1) for each in made] == [4, "2", 2, 3]
    ran.clear()
    assert await (double | double).memoize(store=stores[1])(1) == 4
    assert not ran


async def test_compositions_have_their_own_limits(stores: list[RedisStore]) -> None:
    made = double | double, double | str
    assert [await each.rate_limit("1/h", store=stores[0])(1) for each in made] == [4, "2"]


async def test_who_gives_up_waiting_for_a_lock_leaves_no_connection(
    redis_url: str, client: Redis
) -> None:
    async def wait_for_connections(count: int) -> None:
        while [each["name"] for each in await client.client_list()].count("late") != count:  # noqa: ASYNC110
            await asyncio.sleep(0.01)

    late = RedisLock(url=f"{redis_url}?client_name=late", name="taken")
    async with RedisLock(url=redis_url, name="taken"):
        waiting = asyncio.ensure_future(late.__aenter__())
        await wait_for_connections(1)
        await end_tasks(waiting)
        await wait_for_connections(0)
    async with late as token:
        assert token > 1


def test_messages_of_channels_can_travel_to_actors_elsewhere() -> None:
    found = loads(dumps(ChannelMessage("news", {"x": 1})))
    assert (type(found), found.channel, found.value) == (ChannelMessage, "news", {"x": 1})


def test_a_client_serves_one_event_loop_after_another_and_keeps_none(redis_url: str) -> None:
    news = RedisPubSub(url=redis_url)
    assert results_on_new_loops(lambda number: news.publish("unheard", number)) == [0, 0, 0]


@dataclass
class Basket:
    total: int = field(init=False, default=0)


class Account(BaseModel):
    _tenant: str = ""


async def test_inputs_that_differ_outside_of_their_constructor_have_results_of_their_own(
    stores: list[RedisStore],
) -> None:
    @flow(pure=True)
    def describe(basket: Basket, account: Account) -> str:
        return f"{basket.total}{account._tenant}"

    cached, full, other = describe.memoize(store=stores[0]), Basket(), Account()
    full.total, other._tenant = 5, "b"
    inputs = (Basket(), Account()), (full, Account()), (Basket(), other)
    assert [await cached(*each) for each in inputs] == ["0", "5", "0b"]


async def test_a_list_that_looks_like_arguments_has_a_result_of_its_own(
    stores: list[RedisStore],
) -> None:
    cached = flow(lambda x=None: repr(x)).memoize(store=stores[0])
    assert [await cached(), await cached([(), {}])] == ["None", "[(), {}]"]


@dataclass
class Quote:
    cents: int


async def test_a_class_in_the_hints_of_a_flow_that_is_not_served_can_be_cached(
    stores: list[RedisStore],
) -> None:
    @flow(pure=True)
    def quote(x: int) -> Quote:
        ran[x] += 1
        return Quote(x)

    assert [await quote.memoize(store=store)(3) for store in stores] == [Quote(3)] * 2
    assert ran == {3: 1}


async def test_a_cached_result_that_this_code_cannot_read_is_replaced(
    stores: list[RedisStore], client: Redis, request: pytest.FixtureRequest
) -> None:
    cached = double.memoize(store=stores[0])
    assert await cached(1) == 2
    (key,) = await client.keys(f"{request.node.name}:result:*")
    await client.set(key, b"")
    assert [await cached(1), await cached(1)] == [2, 2]
    assert ran == {1: 2}


async def test_a_raised_rate_limit_does_not_wait_for_the_permits_of_the_rate_before(
    stores: list[RedisStore],
) -> None:
    before, after = stores
    hour, day = 3_600.0, 86_400.0
    assert await before.take_turn("limit", day, 0.0) == 0
    assert await after.take_turn("limit", hour, 0.0) == 0
    assert 0 < await after.take_turn("limit", hour, 0.0) <= hour
    assert hour < await before.take_turn("limit", day, 0.0) <= day


async def test_a_cancelled_call_ends_after_the_cleanup_of_its_cached_flow(stores) -> None:
    events = []

    @flow(name="reserve")
    async def reserve(x: int) -> None:
        try:
            events.append("started")
            await asyncio.Event().wait()
        finally:
            for _ in range(20):
                await stores[1].take_turn("cleanup", 0.001, 60.0)
            events.append("cleaned up")

    call = asyncio.ensure_future(reserve.memoize(ttl=60.0, store=stores[0])(1))
    await until(lambda: events)
    call.cancel()
    await asyncio.wait([call])
    assert events == ["started", "cleaned up"]


async def test_a_forked_process_has_connections_of_its_own(stores) -> None:
    cached = double.memoize(ttl=60.0, store=stores[0])
    assert await cached(1) == 2
    assert in_fork(lambda: asyncio.run(cached(2))) == "4"
    assert await cached(2) == 4
    assert ran == {1: 1}
