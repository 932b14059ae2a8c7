"""The last hosts of some keys let their handlers finish before they stop, and outlive an exit."""

import asyncio
import sys
from contextlib import suppress
from dataclasses import dataclass

import pytest

from holon_actors import DurableEngine, Entity, HolonError, StoredActor, handler
from holon_actors.actors import HandlerExited
from tests.stored.kit import Account, simulated


@dataclass
class Nothing:
    pass


async def move(cents):
    await Account.ref("ada").ask(Account.add(-cents))
    await asyncio.sleep(0.3)
    await Account.ref("bob").ask(Account.add(cents))


class Teller(StoredActor[Nothing]):
    @handler
    async def transfer(self, cents: int) -> None:
        await move(cents)

    @handler(concurrent=2)
    async def transfer_beside(self, cents: int) -> None:
        await move(cents)

    @handler(concurrent=2)
    async def follow(self):
        yield "open"
        await asyncio.Event().wait()


class Console(Entity[Nothing]):
    def receive(self, command, sender):
        return sys.exit(2) if command == "wrong" else command


@pytest.mark.parametrize("make_message", [Teller.transfer, Teller.transfer_beside])
@simulated
async def test_a_shutdown_cuts_no_waiting_transfer_in_half(bank, make_message):
    host = await bank.host_all(Account, Teller)
    desks = [bank.ref(Teller, key) for key in ("left", "left", "left", "left", "right")]
    transfers = asyncio.gather(*(desk.ask(make_message(10)) for desk in desks))
    await asyncio.sleep(0.1)
    await host.shutdown()
    assert await transfers == [None] * 5
    assert [await bank.read_cents(Account, key) for key in ("ada", "bob")] == [-50, 50]


async def start_hosts(bank, nodes):
    return [await bank.host_all(Account, Teller, node=node) for node in nodes]


async def stop_in_turn(hosts, gap_s):
    async with asyncio.TaskGroup() as tasks:
        for host in hosts:
            tasks.create_task(host.shutdown(timeout=20))
            await asyncio.sleep(gap_s)


@pytest.mark.slow
@pytest.mark.matrix
@pytest.mark.parametrize("gap_s", [0, 0.002, 0.1])
@pytest.mark.parametrize("nodes", ["ab", "abc"])
@simulated
async def test_hosts_that_stop_together_cut_no_transfer_in_half(bank, nodes, gap_s):
    hosts = await start_hosts(bank, nodes)
    desks = [bank.ref(Teller, key) for key in "uvwxyz" * 2]
    asks = [desk.ask(Teller.transfer(10), timeout=30) for desk in desks]
    transfers = asyncio.gather(*asks, return_exceptions=True)
    await asyncio.sleep(0.1)
    await stop_in_turn(hosts, gap_s)
    assert await transfers == [None] * 12
    assert [await bank.read_cents(Account, key) for key in ("ada", "bob")] == [-120, 120]


@pytest.mark.slow
@pytest.mark.parametrize(("stopped_count", "limit_s"), [(1, 3), (2, 13)])
@simulated
async def test_endless_traffic_delays_only_the_last_hosts_and_by_half_of_their_timeout(
    bank, stopped_count, limit_s
):
    async def ask_for_ever(key):
        while True:
            with suppress(HolonError):
                await bank.ref(Teller, key).ask(Teller.transfer(1))

    hosts = await start_hosts(bank, "ab")
    callers = [asyncio.ensure_future(ask_for_ever(key)) for key in "uvwxyz" * 2]
    await asyncio.sleep(0.1)
    started_at = bank.sim.time()
    await stop_in_turn(hosts[:stopped_count], 0)
    assert bank.sim.time() - started_at < limit_s
    for caller in callers:
        caller.cancel()


@simulated
async def test_idle_hosts_that_stop_together_do_not_wait_for_each_other(bank):
    hosts = await start_hosts(bank, "ab")
    await bank.ref(Teller).ask(Teller.transfer(10))
    started_at = bank.sim.time()
    await stop_in_turn(hosts, 0)
    assert bank.sim.time() - started_at < 3


@simulated
async def test_a_stream_does_not_keep_the_keys_of_the_last_host(bank):
    host = await bank.host_all(Account, Teller)
    stream = bank.ref(Teller).stream(Teller.follow())
    await anext(stream)
    stopping = asyncio.ensure_future(host.shutdown())
    await asyncio.sleep(1)
    assert not host._keyed.names["Account"].ownership.serving
    await stream.aclose()
    await stopping


@simulated
async def test_an_exit_in_the_handler_of_an_entity_fails_only_its_ask(bank):
    async with DurableEngine(bank.sim.store(), entities=[Console], system=bank.caller) as engine:
        with pytest.raises(HandlerExited):
            await engine.ref(Console, "room").ask("wrong")
        assert await engine.ref(Console, "room").ask("right") == "right"
