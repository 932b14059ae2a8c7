"""Many transactions want one key. Each commit takes 10 ms of the simulation's time."""

import asyncio
from collections import Counter
from unittest import mock

import pytest

from holon_actors import (
    ActorStopped,
    ActorSystem,
    AskTimeout,
    Entity,
    MailboxFull,
    Rejected,
    StoredActor,
    handler,
    transact,
)
from holon_actors.actors.errors import HandlerCancelled
from holon_actors.actors.keyed.stored_messages import Transact
from holon_actors.durable import DurableEngine, KeyReused
from holon_actors.stored.core import batches
from holon_actors.stored.core.joint import Vote
from holon_actors.stored.turns import hold
from holon_actors.testing import Constant, StoreProfile
from holon_actors.viz import metrics_registry
from tests.stored.joint.wallets import Adding, Funds, Wallet
from tests.stored.kit import find_outcome, simulated

ACTORS = []


class Shop(Adding, StoredActor[Funds]):
    """It has no hook, so nothing can observe its restart."""

    @handler
    def add_and_refuse(self, cents: int) -> None:
        ACTORS.append(self)
        self.state.cents += cents
        self.total = self.state.cents
        self.emit("refused")
        self.remind("later", Shop.add(1), after=1)
        raise Rejected("no")

    @handler
    def has_total(self) -> bool:
        return hasattr(self, "total")

    @handler
    def break_down(self) -> None:
        raise ZeroDivisionError("a bug")

    @handler
    def add_and_cancel(self) -> None:
        self.state.cents += 50
        raise asyncio.CancelledError

    @handler
    def freeze(self) -> None:
        self.become(lambda _message, _sender: "frozen")

    @handler
    async def wait(self, seconds: float) -> None:
        await asyncio.sleep(seconds)

    @handler
    def close(self) -> None:
        self.delete()

    @handler
    def print_statement(self, size: int) -> bytes:
        self.state.cents += 1
        return bytes(size)


class Payer(Adding, StoredActor[Funds]):
    @handler
    async def wait(self, seconds: float) -> None:
        await asyncio.sleep(seconds)


class Stock(Adding, Entity[Funds]):
    def started(self):
        pass


async def open_shop(bank, host_count=1):
    """Return the hosts, and the list that gets the size of each joint write."""
    hosts = [await bank.host_all(Shop, Payer, Wallet, node=node) for node in "abc"[:host_count]]
    store = bank.sim.store()
    store.profile = StoreProfile(delay=Constant(0.005))
    commit = store.table.commit
    sizes = []

    def commit_and_count(writes):
        sizes.extend(1 + len(write.joined) for write in writes if write.joined)
        return commit(writes)

    store.table.commit = commit_and_count
    return hosts, sizes


async def call_in_one_batch(bank, *calls):
    """Return the outcomes of calls that get in line at the shop, in their order."""
    with bank.holding_commits():
        tasks = []
        for call in (pay(bank, "first", 0, id="first"), *calls):
            tasks.append(asyncio.create_task(call))
            await asyncio.sleep(0.05)
    return (await asyncio.gather(*tasks, return_exceptions=True))[1:]


def pay(bank, payer, cents=1, shop=Shop, **options):
    debit = bank.ref(Payer, str(payer)), Payer.add(-cents)
    return transact(debit, (bank.ref(shop, "shop"), Shop.add(cents)), **options)


def sum_metric(hosts, name):
    samples = [metrics_registry(host).collect() for host in hosts]
    families = [family for collected in samples for family in collected]
    return sum(each.value for family in families for each in family.samples if each.name == name)


@pytest.mark.parametrize("host_count", [1, 3])
@simulated
async def test_the_payments_that_wait_for_a_shop_share_their_commits(bank, host_count):
    hosts, sizes = await open_shop(bank, host_count)

    async def pay_often(payer):
        return [(await pay(bank, payer, id=f"{payer}/{number}"))[1] for number in range(5)]

    totals = await asyncio.gather(*map(pay_often, range(40)))
    assert sorted(total for each in totals for total in each) == [*range(101, 301)]
    assert await bank.read_cents(Shop, "shop") == 300
    assert sum_metric(hosts, "holon_stored_batches_total") == len(sizes) < 30
    assert sum_metric(hosts, "holon_stored_open_transactions") == 0


@pytest.mark.parametrize("host_count", [1, 3])
@pytest.mark.parametrize("shop", [Shop, Wallet])
@simulated
async def test_each_transaction_of_a_batch_has_its_own_outcome(bank, host_count, shop):
    await open_shop(bank, host_count)
    amounts = [1, 500, 2, -900, 3] * 4
    calls = [pay(bank, payer, cents, shop, timeout=60) for payer, cents in enumerate(amounts)]
    outcomes = await asyncio.gather(*calls, return_exceptions=True)
    assert [*map(type, outcomes)] == [tuple, Rejected, tuple, Rejected, tuple] * 4
    assert await bank.read_cents(shop, "shop") == 124
    balances = [await bank.ref(Payer, str(payer)).ask(Payer.add(0)) for payer in range(20)]
    assert balances == [99, 100, 98, 100, 97] * 4


@simulated
async def test_an_undo_discards_the_object_with_its_attributes_and_effects(bank):
    _, sizes = await open_shop(bank)
    shop = bank.ref(Shop, "shop")
    refused = transact((shop, Shop.add_and_refuse(50)))
    first, refusal, last = await call_in_one_batch(bank, pay(bank, 1), refused, pay(bank, 2))
    assert (first, type(refusal), last) == ((99, 101), Rejected, (99, 102))
    assert sizes == [2, 3]
    await asyncio.sleep(5)
    assert (await shop.ask(Shop.add(0)), await shop.ask(Shop.has_total())) == (102, False)
    assert [event async for event in shop.history()] == []
    with pytest.raises(ActorStopped):
        ACTORS.pop().emit("late")


@simulated
async def test_a_bug_fails_only_its_own_transaction(bank):
    await open_shop(bank)
    broken = transact((bank.ref(Shop, "shop"), Shop.break_down()))
    outcomes = await call_in_one_batch(bank, pay(bank, 1), broken, pay(bank, 2))
    assert [*map(type, outcomes)] == [tuple, ZeroDivisionError, tuple]
    assert await bank.read_cents(Shop, "shop") == 102


@simulated
async def test_a_bug_of_the_first_transaction_costs_a_key_no_later_batch(bank):
    _, sizes = await open_shop(bank)
    broken = transact((bank.ref(Shop, "shop"), Shop.break_down()))
    await call_in_one_batch(bank, broken, *(pay(bank, payer) for payer in range(5)))
    assert sizes == [2, 6]


@simulated
async def test_refusals_end_although_each_unloads_an_entity_of_another_host(bank):
    store = bank.sim.store()
    for name in "ab":
        bank.sim.node(
            name, start=lambda node: DurableEngine(store, system=node, entities=[Stock]).start()
        )
    await asyncio.sleep(8)
    engine = DurableEngine(store, system=bank.caller)
    buyer, *stocks = (engine.ref(Stock, f"key-{number}") for number in range(8))
    for ref in (buyer, *stocks):
        await ref.ask(Stock.add(0))
    store.profile = StoreProfile(delay=Constant(0.005))
    for stock in stocks:
        orders = [((buyer, Stock.add(1)), (stock, Stock.add(cents))) for cents in [1, -500] * 3]
        outcomes = await asyncio.gather(
            *(find_outcome(transact(*each, timeout=2)) for each in orders)
        )
        assert [*map(type, outcomes)] == [tuple, Rejected] * 3


@pytest.mark.parametrize("ask_id", [None, "order"])
@simulated
async def test_a_handler_that_raises_a_cancellation_fails_only_its_transaction(bank, ask_id):
    await open_shop(bank)
    broken = transact((bank.ref(Shop, "shop"), Shop.add_and_cancel()), id=ask_id)
    outcomes = await call_in_one_batch(bank, pay(bank, 1), broken, pay(bank, 2))
    assert [*map(type, outcomes)] == [tuple, HandlerCancelled, tuple]
    assert await bank.ref(Shop, "shop").ask(Shop.add(0)) == 102


async def test_a_handler_that_exits_leaves_no_change_to_be_stored():
    async with ActorSystem("bank") as system:
        system.cluster.host(Shop, store=":memory:")
        shop = system.cluster.ref(Shop, "shop")
        # The cancellation stands for an exit, which would end the test's own event loop.
        with (
            mock.patch.object(hold, "ends_program", return_value=True),
            pytest.raises(ActorStopped),
        ):
            await transact((shop, Shop.add_and_cancel()))
        assert await shop.ask(Shop.add(0)) == 100


@simulated
async def test_a_refusal_undoes_a_become(bank):
    await open_shop(bank)
    shop = bank.ref(Shop, "shop")
    with pytest.raises(Rejected):
        await transact((shop, Shop.freeze()), (bank.ref(Wallet), Wallet.add(-500)))
    assert await shop.ask(Shop.add(0)) == 100


@pytest.mark.parametrize("host_count", [1, 3])
@pytest.mark.parametrize("busy_s", [0.08, 2])
@simulated
async def test_a_crowd_stays_together_while_its_key_is_busy(bank, host_count, busy_s):
    _, sizes = await open_shop(bank, host_count)
    await asyncio.gather(*(pay(bank, payer) for payer in range(60)))
    sizes.clear()
    bank.ref(Shop, "shop").tell(Shop.wait(busy_s))
    await asyncio.sleep(0.01)
    await asyncio.gather(*(pay(bank, payer) for payer in range(60)))
    assert len(sizes) < 8


@simulated
async def test_a_repeat_that_is_shed_does_not_deny_its_first_call(bank):
    await open_shop(bank)
    with bank.holding_commits():
        outcomes = [await find_outcome(pay(bank, 1, id="order", timeout=1)) for _ in range(2)]
    assert "an earlier call with its id may be stored" in str(outcomes[1])
    assert await pay(bank, 1, id="order") == (99, 101)


@simulated
async def test_a_delete_erases_the_replies_of_the_transactions_before_it(bank):
    await open_shop(bank)
    closing = transact((bank.ref(Shop, "shop"), Shop.close()))
    await call_in_one_batch(bank, pay(bank, 1, id="order"), closing)
    assert await bank.read_cents(Shop, "shop") is None
    with pytest.raises(KeyReused):
        await pay(bank, 1, id="order")


@simulated
async def test_large_replies_are_spread_over_several_commits(bank):
    _, sizes = await open_shop(bank)
    statement = bank.ref(Shop, "shop"), Shop.print_statement(1_000)
    calls = [transact(statement, (bank.ref(Payer, str(n)), Payer.add(1))) for n in range(12)]
    with mock.patch.object(batches, "SHARE_BYTES_MAX", 3_000):
        await asyncio.gather(*calls)
    assert sizes == [4] * 4


@simulated
async def test_a_busy_payer_does_not_hold_up_the_others(bank):
    await open_shop(bank)
    bank.ref(Payer, "0").tell(Payer.wait(20))
    late = asyncio.create_task(pay(bank, 0, timeout=60))
    await asyncio.gather(*(pay(bank, payer, timeout=0.5) for payer in range(1, 20)))
    assert await late == (99, 120)


@simulated
async def test_an_overloaded_key_keeps_its_rate_and_sheds_only_the_surplus(bank):
    hosts, _ = await open_shop(bank)
    shop = bank.ref(Shop, "shop")
    numbers = iter(range(10**6))

    async def offer(calls_per_tick):
        calls = []
        for _ in range(100):
            payers = [next(numbers) % 50 for _ in range(calls_per_tick)]
            calls += [asyncio.create_task(pay(bank, payer, timeout=0.5)) for payer in payers]
            await asyncio.sleep(0.01)
        confirmed_in_time = sum(call.done() and call.exception() is None for call in calls)
        await shop.ask(Shop.add(0), timeout=0.1)
        return confirmed_in_time, await asyncio.gather(*calls, return_exceptions=True)

    with mock.patch.object(batches, "BATCH_MAX", 1):  # The key takes 100 in a second at most.
        full_rate, earlier = await offer(1)
        rate, outcomes = await offer(10)
    assert rate >= 0.9 * full_rate
    errors = [each for each in outcomes if type(each) is not tuple]
    assert Counter(map(type, errors)).keys() == {AskTimeout}
    assert all("nothing is stored" in str(error) for error in errors)
    confirmed_count = sum(type(each) is tuple for each in (*earlier, *outcomes))
    assert await bank.read_cents(Shop, "shop") == 100 + confirmed_count
    assert sum_metric(hosts, "holon_stored_shed_transactions_total") >= len(errors) > 700


@simulated
async def test_a_full_line_says_that_nothing_is_stored(bank):
    await open_shop(bank)
    with mock.patch.object(batches, "LINE_MAX", 5):
        calls = [pay(bank, payer) for payer in range(30)]
        outcomes = await asyncio.gather(*calls, return_exceptions=True)
    errors = [each for each in outcomes if type(each) is not tuple]
    assert {type(error) for error in errors} == {MailboxFull}
    assert "nothing is stored" in str(errors[0])
    assert await bank.read_cents(Shop, "shop") == 130 - len(errors)


@simulated
async def test_the_keys_of_a_waiting_transaction_are_loaded_meanwhile(bank):
    (host,), _ = await open_shop(bank)
    await pay(bank, "first")
    with bank.holding_commits():
        paying = [asyncio.create_task(pay(bank, "first"))]
        await asyncio.sleep(0.1)
        paying.append(asyncio.create_task(pay(bank, "second", id="order")))
        await asyncio.sleep(0.1)
        key = host._keyed_actors.names["Payer"].host.slots["second"].state
        assert key.ids.is_known(key.name.id_key("order"))
    assert await asyncio.gather(*paying) == [(98, 102), (99, 103)]


@simulated
async def test_a_graceful_stop_answers_the_transactions_that_its_host_leads(bank):
    hosts, _ = await open_shop(bank, 2)
    calls = [asyncio.create_task(pay(bank, payer, timeout=30)) for payer in range(40)]
    await asyncio.sleep(0.002)
    await hosts[0].shutdown()
    await asyncio.gather(*calls)
    assert await bank.read_cents(Shop, "shop") == 140


@simulated
async def test_a_whole_transaction_that_arrives_as_a_probe_does_not_count_as_committed(bank):
    await open_shop(bank)
    vote = Vote(*await bank.ref(Shop, "shop").ask(Transact([["Shop", "shop", []]])))
    assert "only in batches" in vote.obstacle
