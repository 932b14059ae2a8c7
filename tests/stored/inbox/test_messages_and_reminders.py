"""Stored messages beside the reminders and retries of their key."""

import asyncio

import pytest

from holon_actors import handler
from holon_actors.stored.turns import instance
from holon_actors.testing import StoreProfile
from tests.stored.kit import Account, Payer, find_outcome, simulated

pytestmark = pytest.mark.slow


class Order(Payer):
    @handler
    def expire_after(self, seconds: float) -> None:
        self.remind("expiry", Account.note("expired"), after=seconds)


class Bomb(Order):
    def __init__(self, key, explode):
        self._explode = explode

    @handler
    async def kill_host(self) -> None:
        self._explode()
        await asyncio.Event().wait()


async def send(bank, cls, messages):
    await bank.ref(Payer).ask(Payer.pass_on(cls.ref("ada"), messages))


@pytest.mark.parametrize("is_started_by_ask", [False, True])
@simulated
async def test_an_overdue_reminder_runs_between_earlier_messages_and_asks(bank, is_started_by_ask):
    await bank.host_all(Payer, node="sender")
    old_host = await bank.host_all(Order)
    await bank.ref(Order).ask(Order.expire_after(20))
    await old_host.shutdown()
    await send(bank, Order, [Account.note("paid")])
    await asyncio.sleep(30)
    await asyncio.gather(
        bank.ref(Order).ask(Account.note("asked"), 60) if is_started_by_ask else asyncio.sleep(0),
        bank.host_all(Order, node="b"),
    )
    expected = ["paid", "expired", "asked"] if is_started_by_ask else ["paid", "expired"]
    assert await bank.ref(Order).ask(Account.note(None)) == expected


@simulated
async def test_a_reminder_overtakes_no_backlog_between_its_pages(bank):
    await bank.host_all(Payer, Order)
    await bank.ref(Order).ask(Order.expire_after(1))
    await send(bank, Order, [Payer.note_slowly(str(number), 0.1) for number in range(40)])
    await asyncio.sleep(4.5)
    assert await bank.ref(Order).ask(Account.note(None)) == [*map(str, range(40)), "expired"]


@simulated
async def test_a_retry_that_is_due_in_an_outage_waits_without_spinning(bank, monkeypatch):
    await bank.host_all(Payer, node="sender")
    old_host = await bank.host_all(Order)
    await send(bank, Order, [Payer.refuse(False), Account.add(1)])
    await asyncio.sleep(32)
    await old_host.shutdown()
    await bank.host_all(Order, node="b")
    await bank.ref(Order).ask(Account.add(0))
    wakes = []
    handle_wake = instance.handle_wake

    def count_and_handle(*arguments):
        wakes.append(None)
        if len(wakes) == 1_000:
            bank.sim.crash("b")  # No virtual time passes while a key spins.
        return handle_wake(*arguments)

    monkeypatch.setattr(instance, "handle_wake", count_and_handle)
    bank.sim.store().profile = StoreProfile(loss=1.0)
    await asyncio.sleep(120)
    assert len(wakes) <= 120
    bank.sim.store().profile = StoreProfile()
    await asyncio.sleep(300)
    assert wakes
    assert await bank.read_cents(Order) == 1


@simulated
async def test_a_message_that_kills_hosts_is_found_while_asks_move_a_reminder(bank):
    explosions = asyncio.Queue()
    await bank.host_all(Payer, node="sender")
    await bank.host_all(Bomb, explode=lambda: explosions.put_nowait(None))

    async def keep_alive():
        while True:
            await find_outcome(bank.ref(Bomb).ask(Order.expire_after(86_400), 60))
            await asyncio.sleep(1)

    asking = asyncio.ensure_future(keep_alive())
    await send(bank, Bomb, [Bomb.kill_host()])
    for _ in range(10):
        if await find_outcome(asyncio.wait_for(explosions.get(), 100)) is None:
            await bank.crash_and_restart()
    asking.cancel()
    assert len(await bank.list_dead_letters()) == 1
