"""Races of a transaction across keys that random faults rarely hit. Each key has its own host."""

import asyncio
from contextlib import suppress
from dataclasses import dataclass
from unittest import mock

from holon_actors import ClusterClient, Rejected, StoredActor, handler, transact
from holon_actors.stored.core import batches
from tests.stored.fleet import EXPECTED_ERRORS


@dataclass
class Count:
    value: int = 0


class A(StoredActor[Count]):
    @handler
    def add(self, amount: int) -> int:
        self.state.value += amount
        return self.state.value

    @handler
    def add_up_to(self, limit: int) -> None:
        if self.state.value >= limit:
            raise Rejected("full")
        self.state.value += 1

    @handler(concurrent=2)
    async def add_later(self, wait_s: float) -> None:
        await asyncio.sleep(wait_s)
        self.state.value += 1


class B(A):
    pass


class C(A):
    pass


class Meter(A, save_every=60):
    pass


def start_host(sim, name, cls):
    async def start(system):
        system.cluster.host(cls, store=sim.store())

    sim.node(name, start=start)


async def start_keys(sim, *classes):
    """Return a key of each class, which has the value 1, and whose host knows all later ones."""
    for cls in classes:
        start_host(sim, cls.__name__.lower(), cls)
    client = ClusterClient(store=sim.store(), system=sim.node("client", bind=None))
    refs = [client.ref(cls, "key") for cls in classes]
    await transact(*((ref, A.add(1)) for ref in refs), timeout=30)
    await transact(*((ref, A.add(0)) for ref in refs[1:]), timeout=30)
    await transact(*((ref, A.add(0)) for ref in refs[::2]), timeout=30)
    await asyncio.sleep(1)
    return refs


def get_refs_of_leader(sim):
    """Calls that a host makes at once form one batch."""
    return [sim.node("a").cluster.ref(cls, "key") for cls in (A, B)]


def kill_actor(sim, host, cls):
    sim.node(host)._keyed_actors.names[cls.__name__].host.slots["key"].cell.kill()


def begin_adding(*refs, timeout_s=20):
    async def add_to_all():
        with suppress(*EXPECTED_ERRORS):
            await transact(*((ref, A.add(1)) for ref in refs), timeout=timeout_s)

    return asyncio.create_task(add_to_all())


def delay_commits(sim, host, seconds):
    sim.network.clog(host, "store", seconds, one_way=True)


async def read(*refs):
    return [await ref.ask(A.add(0), timeout=30) for ref in refs]


async def a_commit_comes_after_the_fence(sim):
    a, b = await start_keys(sim, A, B)
    delay_commits(sim, "a", 3)
    await begin_adding(a, b, timeout_s=1)  # A further attempt would hide a part that is alone.
    assert await read(a, b) == [1, 1]


async def a_commit_comes_after_a_takeover(sim):
    a, b = await start_keys(sim, A, B)
    delay_commits(sim, "a", 3)
    adding = begin_adding(a, b)
    await asyncio.sleep(0.05)
    sim.crash("b")
    start_host(sim, "b2", B)
    await asyncio.sleep(1.5)
    await read(b)
    await adding
    assert await read(a, b) == [2, 2]


async def news_comes_during_the_next_doubt(sim):
    a, b, c = await start_keys(sim, A, B, C)
    delay_commits(sim, "a", 0.2)
    adding = begin_adding(a, c)
    await asyncio.sleep(0.05)
    sim.network.clog("a", "c", 0.8, one_way=True)
    await adding
    await asyncio.sleep(0.2)
    sim.network.cut("b", "store")
    adding = begin_adding(b, c)
    await asyncio.sleep(0.1)
    assert await read(c) == [2]
    adding.cancel()


async def a_concurrent_method_changes_a_key_that_was_read(sim):
    a, b = await start_keys(sim, A, B)

    async def change_in_turn():
        await a.ask(A.add_later(0.1))
        await b.ask(A.add(1))

    changing = asyncio.create_task(change_in_turn())
    await asyncio.sleep(0.05)
    sim.network.clog("a", "b", 0.4, one_way=True)
    assert await transact((a, A.add(0)), (b, A.add(0))) == (1, 1)
    await changing


async def a_key_that_is_read_loses_its_last_change(sim):
    a, b = await start_keys(sim, A, B)
    sim.network.cut("b", "store")
    b.tell(A.add(1))
    await asyncio.sleep(0.01)
    with suppress(*EXPECTED_ERRORS):
        _, value = await transact((a, A.add(0)), (b, A.add(0)), timeout=0.5)
        sim.crash("b")
        start_host(sim, "b2", B)
        await asyncio.sleep(8)
        assert await read(b) == [value]


async def an_actor_is_killed_in_doubt(sim):
    a, meter = await start_keys(sim, A, Meter)
    delay_commits(sim, "a", 3)
    adding = begin_adding(a, meter, timeout_s=1)
    await asyncio.sleep(0.05)
    kill_actor(sim, "meter", Meter)
    await asyncio.sleep(0.05)
    with suppress(*EXPECTED_ERRORS):
        assert await read(meter) == [1], "the next actor has shown a change that is then undone"
    await adding


async def two_batches_want_each_others_key(sim):
    a, b = await start_keys(sim, A, B)
    refs_of_b = [sim.node("b").cluster.ref(cls, "key") for cls in (A, B)]
    await read(*refs_of_b)
    sim.node("b")._keyed_actors.names["B"].router.hot_keys.note_heat("key", 2)
    # Each host leads one. Only their timeouts would end a wait for each other.
    with mock.patch.object(batches, "PATIENCE_S", 10):
        await asyncio.gather(
            begin_adding(*get_refs_of_leader(sim), timeout_s=1),
            begin_adding(*refs_of_b, timeout_s=1),
        )
    assert await read(a, b) == [3, 3]


async def the_commit_of_a_batch_with_a_refusal_fails(sim):
    await start_keys(sim, A, B)
    a, b = get_refs_of_leader(sim)
    delay_commits(sim, "a", 3)
    asks = (a, A.add_up_to(2)), (b, A.add(1))
    # The first has given up when the fence voids its change, which the second has seen.
    calls = [transact(*asks, timeout=timeout_s) for timeout_s in (1, 20)]
    _, second = await asyncio.gather(*calls, return_exceptions=True)
    assert not isinstance(second, Rejected), "it was refused for a change that is not stored"
    assert await read(a, b) == [2, 2]


async def a_leader_is_lost_between_two_rounds(sim):
    _, b = await start_keys(sim, A, B)
    sim.network.cut("b", "a", one_way=True)
    crowd = [begin_adding(*get_refs_of_leader(sim), timeout_s=1) for _ in range(2)]
    await asyncio.sleep(0.1)
    sim.network.cut("a", "b")
    await asyncio.gather(*crowd)
    (value,) = await asyncio.gather(b.ask(A.add(0), timeout=10), return_exceptions=True)
    assert value == 1


async def a_key_of_a_snapshot_is_killed_and_then_changed(sim):
    a, b = await start_keys(sim, A, B)
    sim.network.clog("a", "b", 1, one_way=True)
    reading = asyncio.create_task(transact((a, A.add(0)), (b, A.add(0)), timeout=20))
    await asyncio.sleep(0.1)
    kill_actor(sim, "a", A)
    await asyncio.sleep(0.1)
    await a.ask(A.add(1))
    await b.ask(A.add(1))
    assert await reading == (2, 2)


async def an_id_comes_twice_at_once(sim):
    await start_keys(sim, A, B)
    a, b = get_refs_of_leader(sim)
    asks = (a, A.add(1)), (b, A.add(1))
    replies = await asyncio.gather(*(transact(*asks, id="order", timeout=20) for _ in range(2)))
    assert replies == [(2, 2), (2, 2)]


async def a_caller_leaves_during_a_round(sim):
    await start_keys(sim, A, B)
    a, b = get_refs_of_leader(sim)
    sim.network.clog("a", "b", 1, one_way=True)
    await asyncio.gather(begin_adding(a, b, timeout_s=0.3), begin_adding(a, b))
    assert await read(a, b) == [2, 2]


RACES = (
    a_commit_comes_after_the_fence,
    a_commit_comes_after_a_takeover,
    news_comes_during_the_next_doubt,
    a_concurrent_method_changes_a_key_that_was_read,
    a_key_that_is_read_loses_its_last_change,
    an_actor_is_killed_in_doubt,
    two_batches_want_each_others_key,
    the_commit_of_a_batch_with_a_refusal_fails,
    a_leader_is_lost_between_two_rounds,
    a_key_of_a_snapshot_is_killed_and_then_changed,
    an_id_comes_twice_at_once,
    a_caller_leaves_during_a_round,
)
