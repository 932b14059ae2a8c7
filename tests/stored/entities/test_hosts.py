"""Entities on several hosts: one owner, failover, rebalancing and graceful shutdown."""

import asyncio

import pytest

from holon_actors import ActorSystem, AskTimeout
from holon_actors.durable import DurableEngine
from holon_actors.persistence.rows import EntityHead, Name
from holon_actors.stored.states.class_codecs import make_codec
from tests.durable.bank import Account, Deposit, Read, action
from tests.durable.kit import LEASE_S, active_keys, durable, simulated


def active(world, node):
    return active_keys(world.engines[node])


async def stored_state(world, cls, key):
    (row,) = await world.client._jobs.connection.get([Name(cls.__name__, key).head])
    head = EntityHead.of(row.value)
    return make_codec(cls).load(Name(cls.__name__, key), head.state, head.version).state


async def two_hosts(world):
    """Return the account, the node that owns it and the other one."""
    nodes = [await world.start(entities=[Account]) for _ in range(2)]
    account = world.client.ref(Account, "ada")
    await account.ask(Deposit(1))
    return account, *sorted(nodes, key=lambda node: not active(world, node))


@pytest.mark.parametrize("fault", ["crash", "pause"])
@simulated
async def test_an_ask_waits_for_the_failover(world, fault):
    account, owner, _ = await two_hosts(world)
    getattr(world.sim, fault)(owner)
    began = world.sim.time()
    assert await account.ask(Deposit(1)) == 2
    assert world.sim.time() - began <= LEASE_S + 2


@simulated
async def test_a_host_that_was_frozen_gives_no_stale_reply(world):
    account, owner, _ = await two_hosts(world)
    stale = DurableEngine(world.sim.store()).ref(Account, "ada")
    await stale.ask(Read())
    world.sim.pause(owner)
    await account.ask(Deposit(1))
    world.sim.resume(owner)
    assert (await stale.ask(Read())).amount == 2


@simulated
async def test_stored_messages_and_reminders_go_on_without_a_caller_after_a_crash(world):
    account, owner, other = await two_hosts(world)
    await account.ask(action(lambda self: self.remind("interest", Deposit(10), after=3)))
    world.sim.crash(owner)
    await account.send(Deposit(100))
    await asyncio.sleep(LEASE_S + 2)
    assert active(world, other) == {"ada"}
    assert (await stored_state(world, Account, "ada")).amount == 111


@simulated
async def test_without_the_store_no_change_gets_a_reply_and_nothing_is_lost(world):
    account, *nodes = await two_hosts(world)
    world.sim.network.partition(["store"], nodes)
    with pytest.raises(AskTimeout):
        await account.ask(Deposit(1), timeout=5, id="once")
    world.sim.network.heal()
    assert await account.ask(Deposit(1), id="once") == 2


@simulated
async def test_an_owner_that_is_alive_but_unreachable_fails_asks_and_takes_sends(world):
    owner = await world.start(entities=[Account])
    caller = await world.start()
    account = world.client.ref(Account, "ada")
    await account.ask(Deposit(1))
    cut_off = world.engines[caller].ref(Account, "ada")
    world.sim.network.partition([owner], [caller])
    with pytest.raises(AskTimeout, match="cannot be used"):
        await cut_off.ask(Read())
    await cut_off.send(Deposit(1))
    await asyncio.sleep(1)
    assert (await account.ask(Read())).amount == 2


@pytest.mark.slow
@simulated
async def test_a_job_outlasts_a_short_partition_from_the_owner(world):
    _, owner, _ = await two_hosts(world)

    @durable
    async def job():
        return await Account.ref("ada").ask(Deposit(1))

    world.sim.network.partition([owner], [await world.start(job)])
    submitted = await world.client.submit(job)
    await asyncio.sleep(25)
    world.sim.network.heal()
    assert await submitted == 2


@pytest.mark.slow
@simulated
async def test_a_host_that_joins_gets_its_share(world):
    first = await world.start(entities=[Account])
    accounts = [world.engines[first].ref(Account, str(n)) for n in range(300)]
    await asyncio.gather(*(each.ask(Deposit(1)) for each in accounts))
    second = await world.start(entities=[Account])
    await asyncio.sleep(5)
    assert await asyncio.gather(*(each.ask(Deposit(1)) for each in accounts)) == [2] * 300
    assert 100 < len(active(world, second)) < 200
    assert not active(world, first) & active(world, second)


@pytest.mark.slow
@simulated
async def test_no_ask_fails_during_a_rolling_restart(world):
    nodes, is_over = [await world.start(entities=[Account]) for _ in range(3)], False

    async def call(key):
        account, count = world.client.ref(Account, key), 0
        while not is_over:
            count += 1
            began = world.sim.time()
            assert await account.ask(Deposit(1)) == count
            assert world.sim.time() - began < 1
            await asyncio.sleep(0.05)

    async with asyncio.TaskGroup() as group:
        for n in range(8):
            group.create_task(call(str(n)))
        for node in nodes:
            await asyncio.sleep(0.5)
            await world.stop(node)
            world.sim.crash(node)
            await world.start(entities=[Account])
        is_over = True


@pytest.mark.system
async def test_a_client_without_a_system_asks_each_host_of_its_process(store_url):
    client = DurableEngine(store_url)
    async with (
        ActorSystem(bind="tcp://127.0.0.1:0") as system,
        DurableEngine(store_url, entities=[Account], system=system),
    ):
        assert await client.ref(Account, "ada").ask(Deposit(1)) == 1
    async with DurableEngine(store_url, entities=[Account], lease=1) as engine:
        assert await engine.ref(Account, "ada").ask(Deposit(1)) == 2
        assert await client.ref(Account, "ada").ask(Deposit(1)) == 3
    await client.shutdown()
