"""What the caller of `transact` and its keys see. The caller is on another node than the keys."""

import asyncio
import logging
from unittest import mock

import pytest

from holon_actors import (
    ActorStopped,
    AskDeadlock,
    AskTimeout,
    CodecError,
    ConfigError,
    Rejected,
    transact,
)
from holon_actors.durable import DurableEngine, KeyReused, OutcomeUnknown
from holon_actors.storage.store import StoreFailure, Write
from holon_actors.stored.core.ids import KeyIds
from holon_actors.stored.joint import probes
from holon_actors.stored.turns import hold
from holon_actors.viz import metrics_registry
from tests.stored.joint.wallets import (
    STARTS,
    Card,
    Till,
    Wallet,
    list_asks,
    read_cents,
    transfer,
)
from tests.stored.kit import Account, simulated


async def host_wallets(bank):
    await bank.host(Wallet, "a")
    await bank.host(Wallet, "b")
    STARTS.clear()
    return bank.caller.cluster


@simulated
async def test_the_replies_come_in_the_order_of_the_asks(bank):
    keys = await host_wallets(bank)
    zoe, ada = keys.ref(Wallet, "zoe"), keys.ref(Wallet, "ada")
    asks = (zoe, Wallet.add(1)), (ada, Wallet.add(-50)), (zoe, Wallet.add(10))
    assert await transact(*asks) == (101, 50, 111)
    assert await transact() == ()
    assert [await bank.read_cents(Wallet, key) for key in ("ada", "zoe")] == [50, 111]


@simulated
async def test_a_refusal_quietly_restarts_only_the_keys_that_have_changed(bank, stored_log):
    await bank.host(Wallet)
    STARTS.clear()
    keys = bank.caller.cluster
    changes = {"ada": 0, "bob": 5, "cyd": -500, "dan": 5}
    await read_cents(keys, *changes)
    for _ in range(30):
        with pytest.raises(Rejected, match="cyd is overdrawn"):
            await transact(*((keys.ref(Wallet, key), Wallet.add(n)) for key, n in changes.items()))
    assert await read_cents(keys, *changes) == [100] * 4
    assert STARTS == {"ada": 1, "bob": 31, "cyd": 1, "dan": 1}
    assert [record for record in stored_log.records if record.levelno >= logging.WARNING] == []


@simulated
async def test_a_failure_reaches_the_caller_and_changes_no_key(bank):
    keys = await host_wallets(bank)
    debit = keys.ref(Wallet, "ada"), Wallet.add(-5)
    with pytest.raises(ZeroDivisionError, match="a bug"):
        await transact(debit, (keys.ref(Wallet, "bob"), Wallet.break_down()))
    assert await read_cents(keys, "ada", "bob") == [100, 100]


@pytest.mark.parametrize(("payer", "payee"), [("ada", "bob"), ("bob", "ada")])
@simulated
async def test_replies_that_are_too_large_for_their_id_change_no_key(bank, payer, payee):
    keys = await host_wallets(bank)
    statements = [(keys.ref(Wallet, payer), Wallet.print_statement(9 << 20))] * 2
    with pytest.raises(CodecError):
        await transact(*list_asks(keys, payer, payee, 5), *statements, id="order")
    assert await read_cents(keys, payer, payee) == [100, 100]


@simulated
async def test_a_failure_in_the_middle_of_a_checkpoint_changes_no_key(bank):
    keys = await host_wallets(bank)
    with mock.patch.object(KeyIds, "put", side_effect=MemoryError), pytest.raises(MemoryError):
        await transfer(keys, "ada", "bob", 5, id="order")
    await asyncio.sleep(1)
    assert await read_cents(keys, "ada", "bob") == [100, 100]


@simulated
async def test_a_default_that_a_reply_shows_after_a_delete_is_stored(bank):
    await bank.host(Card)
    card = bank.ref(Card)
    first = await card.ask(Card.read())
    _, second = await transact((card, Card.close()), (card, Card.read()))
    await bank.crash_and_restart()
    assert first != second == await card.ask(Card.read())
    await transact((card, Card.read()), (card, Card.close()))
    assert (await bank.read_stored(Card)).state is None


@pytest.mark.parametrize(
    "error", [CodecError("other classes"), ConfigError("another table"), LookupError("a setting")]
)
@simulated
async def test_a_host_that_refuses_the_repeat_of_a_committed_attempt_gives_no_refusal(bank, error):
    await bank.host(Wallet)
    keys = bank.caller.cluster
    await read_cents(keys, "ada", "bob")
    bank.sim.network.cut("a", "caller", one_way=True)
    paying = asyncio.create_task(transfer(keys, "ada", "bob", 5, id="order", timeout=60))
    await asyncio.sleep(0.5)
    load_ask = mock.Mock(side_effect=error)
    with (
        mock.patch.object(hold, "load_ask", load_ask),
        mock.patch.object(probes, "load_ask", load_ask),
    ):
        bank.sim.crash("a")
        bank.sim.network.heal()
        bank.sim.restart("a")
        with pytest.raises(OutcomeUnknown, match="may be stored"):
            await paying
        with pytest.raises(type(error)):
            await transfer(keys, "ada", "bob", 5, id="another")
    assert await read_cents(keys, "ada", "bob") == [95, 105]


@simulated
async def test_an_unknown_outcome_is_not_described_as_undone(bank):
    await bank.host(Wallet)
    store = bank.sim.store()
    commit = store.commit

    async def lose_answer(writes):
        outcomes = await commit(writes)
        for write in writes:
            if write.joined and outcomes[0]:  # A command changes the head before the retry.
                await commit([Write(write.key, write.stamp, write.stamp + 1, write.value)])
                raise StoreFailure("the answer is lost")
        return outcomes

    with mock.patch.object(store, "commit", lose_answer), pytest.raises(ActorStopped) as raised:
        await transfer(bank.caller.cluster, "ada", "bob", 5)
    assert await read_cents(bank.caller.cluster, "ada", "bob") == [95, 105]
    assert "undone" not in str(raised.value)


@simulated
async def test_an_entity_on_another_host_takes_part_with_the_default_timeout(bank):
    store = bank.sim.store()
    bank.sim.node(
        "a", start=lambda node: DurableEngine(store, system=node, entities=[Till]).start()
    )
    await asyncio.sleep(3)
    engine = DurableEngine(store, system=bank.caller)
    front, back = engine.ref(Till, "front"), engine.ref(Till, "back")
    await front.ask(Till.add(0))  # An ask that waits for its route gets a timeout of its own.
    assert await transact((front, Till.add(-5)), (back, Till.add(5))) == (95, 105)


@simulated
async def test_a_transaction_that_only_reads_writes_nothing(bank):
    keys = await host_wallets(bank)
    assert await transfer(keys, "ada", "bob", 0) == (100, 100)
    assert [await bank.read_cents(Wallet, key) for key in ("ada", "bob")] == [None, None]


@simulated
async def test_a_repeated_id_gets_the_first_replies_also_after_a_crash(bank):
    keys = await host_wallets(bank)
    assert await transfer(keys, "zoe", "ada", 5, id="order") == (95, 105)
    await transfer(keys, "zoe", "ada", 5)
    await bank.crash_and_restart("a")
    await bank.crash_and_restart("b")
    assert await transfer(keys, "zoe", "ada", 5, id="order") == (95, 105)
    assert await read_cents(keys, "zoe", "ada") == [90, 110]


@pytest.mark.parametrize(
    "other", [("bob", "cyd", 6), ("ada", "cyd", 5), ("bob", "dan", 5), ("cyd", "bob", 5)]
)
@simulated
async def test_an_id_that_any_key_has_had_for_something_else_is_refused(bank, other):
    keys = await host_wallets(bank)
    await transfer(keys, "bob", "cyd", 5, id="order")
    with pytest.raises(KeyReused):
        await transfer(keys, *other, id="order")
    assert await read_cents(keys, "ada", "bob", "cyd", "dan") == [100, 95, 105, 100]


@pytest.mark.parametrize("deleted", ["ada", "bob"])
@simulated
async def test_a_repeat_after_the_delete_of_one_key_charges_nobody_again(bank, deleted):
    keys = await host_wallets(bank)
    await transfer(keys, "ada", "bob", 5, id="order")
    await keys.ref(Wallet, deleted).ask(Wallet.close())
    before = await read_cents(keys, "ada", "bob")
    with pytest.raises(KeyReused):
        await transfer(keys, "ada", "bob", 5, id="order")
    assert await read_cents(keys, "ada", "bob") == before


@simulated
async def test_a_refusal_leaves_the_id_free(bank):
    keys = await host_wallets(bank)
    with pytest.raises(Rejected):
        await transfer(keys, "bob", "ada", 500, id="order")
    assert await transfer(keys, "bob", "ada", 50, id="order") == (50, 150)


@simulated
async def test_a_busy_key_holds_up_another_one_for_two_seconds(bank):
    keys = await host_wallets(bank)
    await read_cents(keys, "ada", "bob")
    keys.ref(Wallet, "bob").tell(Wallet.wait(20))
    paying = asyncio.create_task(transfer(keys, "ada", "bob", 5, timeout=60))
    await asyncio.sleep(0.1)
    assert await keys.ref(Wallet, "ada").ask(Wallet.add(0), timeout=2.5) == 100
    assert await paying == (95, 105)


@simulated
async def test_a_timeout_names_the_users_messages_and_the_late_attempt_does_not_begin(bank):
    keys = await host_wallets(bank)
    keys.ref(Wallet, "ada").tell(Wallet.wait(20))
    with pytest.raises(AskTimeout, match=r"the transaction of Adding\.add"):
        await transfer(keys, "ada", "bob", 5, timeout=3)
    await asyncio.sleep(30)
    assert await read_cents(keys, "ada", "bob") == [100, 100]


@pytest.mark.parametrize("message", [Wallet.wait(0), Wallet.answer_early()])
@simulated
async def test_a_handler_that_does_not_return_its_reply_at_once_is_refused(bank, message):
    keys = await host_wallets(bank)
    with pytest.raises(ConfigError):
        await transact((keys.ref(Wallet, "ada"), Wallet.add(1)), (keys.ref(Wallet, "bob"), message))
    assert await read_cents(keys, "ada", "bob") == [100, 100]


@simulated
async def test_keys_of_two_stores_are_refused(bank):
    keys = await host_wallets(bank)
    await bank.host(Account, "c", store=":memory:")
    debit = keys.ref(Wallet, "ada"), Wallet.add(-5)
    with pytest.raises(ConfigError, match="another store"):
        await transact(debit, (keys.ref(Account, "ada"), Account.add(5)), timeout=30)
    assert await read_cents(keys, "ada") == [100]


@simulated
async def test_wrong_arguments_are_named(bank):
    ada = (await host_wallets(bank)).ref(Wallet, "ada")
    with pytest.raises(ConfigError, match="expected pairs"):
        await transact(ada, Wallet.add(1))
    with pytest.raises(ConfigError, match="up to 100"):
        await transact(*[(ada, Wallet.add(1))] * 101)
    with pytest.raises(ConfigError, match=r"Wallet\.debit\(5\)"):
        await transact((ada, Wallet.add))


@simulated
async def test_a_handler_may_transact_with_other_keys_but_not_with_its_own(bank):
    ada = (await host_wallets(bank)).ref(Wallet, "ada")
    assert await ada.ask(Wallet.arrange("bob", "cyd")) == (95, 105)
    with pytest.raises(AskDeadlock):
        await ada.ask(Wallet.arrange("bob", "ada"))


@simulated
async def test_a_metric_counts_the_parts_that_are_committed_and_undone(bank):
    host = await bank.host(Wallet)
    await transfer(bank.caller.cluster, "ada", "bob", 5)
    with pytest.raises(Rejected):
        await transfer(bank.caller.cluster, "bob", "ada", 500)
    for outcome in ("committed", "undone"):
        labels = {"name": "Wallet", "outcome": outcome}
        assert (
            metrics_registry(host).get_sample_value("holon_stored_transactions_total", labels) == 2
        )
