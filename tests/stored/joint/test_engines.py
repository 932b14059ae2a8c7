"""`transact` with jobs, entities and blocking references, in a `TestEngine`."""

from unittest import mock

import pytest

from holon_actors import (
    CodecError,
    ConfigError,
    DurableEngine,
    HolonError,
    Rejected,
    blocking,
    flow,
    flows,
    transact,
)
from holon_actors.durable import OutcomeUnknown
from holon_actors.persistence.codec import values
from holon_actors.testing import crash_test
from tests.stored.joint.wallets import (
    SHIPPED,
    Basket,
    Receipt,
    Till,
    Wallet,
    Yard,
    list_asks,
    ship,
)


@flow(durable=True)
async def pay_twice(cents: int) -> list:
    outcomes = []
    for _ in range(2):
        try:
            debit = Wallet.ref("bob"), Wallet.add(-cents)
            outcomes.append([*await transact(debit, (Wallet.ref("ada"), Wallet.add(cents)))])
        except Rejected:
            outcomes.append("refused")
    await flows.sleep("1h")
    return outcomes


def read_cents(engine, *keys):
    return [engine.ref(Wallet, key).ask(Wallet.add(0)) for key in keys]


@pytest.fixture
def engine(holon_engine):
    SHIPPED.clear()
    return holon_engine(flows=[ship, pay_twice], entities=[Basket, Till, Wallet, Yard])


def check_out(engine, cents):
    baskets = engine.ref(Basket, "basket"), engine.ref(Yard, "yard")
    orders = [(basket, Basket.place("tea")) for basket in baskets]
    try:
        blocking.transact(*orders, (engine.ref(Wallet, "ada"), Wallet.add(-cents)))
    finally:
        engine.advance("2h")
    return baskets


def test_entries_messages_jobs_events_and_reminders_are_stored_together(engine):
    for basket in check_out(engine, 30):
        assert basket.ask(Basket.read()) == ["gift", "tea"]
        assert [event for _, event in basket.history()] == ["tea"]
    assert read_cents(engine, "ada", "fees") == [70, 102]
    assert sorted(SHIPPED) == ["basket", "yard"]
    assert sorted(call.input for call in engine.submitted) == ["basket", "yard"]


def test_a_refusal_undoes_entries_messages_jobs_events_and_reminders(engine):
    with pytest.raises(Rejected):
        check_out(engine, 300)
    basket = engine.ref(Basket, "basket")
    assert (basket.ask(Basket.read()), [*basket.history()], SHIPPED) == ([], [], [])
    assert read_cents(engine, "ada", "fees") == [100, 100]


def test_an_entity_takes_part(engine):
    till, ada = engine.ref(Till, "front"), engine.ref(Wallet, "ada")
    assert blocking.transact((ada, Wallet.add(-5)), (till, Till.add(5))) == (95, 105)
    with pytest.raises(Rejected):
        blocking.transact((ada, Wallet.add(-500)), (till, Till.add(500)))
    assert till.ask(Till.add(0)) == 105


def test_a_blocking_transaction_learns_that_no_engine_hosts_its_entity(tmp_path):
    till = blocking.EntityRef.of(DurableEngine(tmp_path / "shop.db").ref(Till, "front"))
    with pytest.raises(HolonError, match="no running engine hosts the stored actor"):
        blocking.transact((till, Till.add(5)))


def test_the_delete_of_an_entity_does_not_erase_a_later_ask_of_the_transaction(engine):
    till = engine.ref(Till, "front")
    till.ask(Till.add(1))
    assert blocking.transact((till, Till.close()), (till, Till.add(5))) == (None, 105)
    assert till.ask(Till.add(0)) == 105


def test_an_entity_may_reply_with_a_class_that_no_hint_names(engine):
    till = engine.ref(Till, "front")
    assert blocking.transact((till, Till.print_receipt())) == (Receipt(101),)


def test_a_reply_that_the_caller_cannot_read_is_no_refusal(engine):
    till = engine.ref(Till, "front")
    lacking_class = mock.patch.object(values, "load_reply", side_effect=CodecError("no class"))
    with lacking_class, pytest.raises(OutcomeUnknown, match="has taken effect"):
        blocking.transact((till, Till.print_receipt()))
    assert till.ask(Till.add(0)) == 101


def test_a_transaction_comes_after_its_callers_earlier_sends(engine):
    engine.ref(Wallet, "bob").send(Wallet.add(100))
    assert blocking.transact(*list_asks(engine, "bob", "ada", 200)) == (0, 300)


def test_a_blocking_call_needs_blocking_references():
    with pytest.raises(ConfigError, match="blocking reference"):
        blocking.transact((Wallet.ref("ada"), Wallet.add(1)))


@pytest.mark.slow
def test_a_job_records_its_transaction_and_its_refusal_whatever_crashes():
    def scenario(engine):
        job = engine.submit(pay_twice, 60, id="payment")
        engine.advance("30m")
        # After this, a replay of the second transaction would be accepted.
        engine.ref(Wallet, "bob").send(Wallet.add(1_000), id="gift")
        engine.advance("1h")
        assert job.result() == [[40, 160], "refused"]

    def invariant(engine):
        assert read_cents(engine, "bob", "ada") == [1_040, 160]

    faults = ["crash", "duplicate"]  # An injected error or a cancel rightly ends the job.
    crash_test(scenario, invariant, faults=faults, flows=[pay_twice], entities=[Wallet])
