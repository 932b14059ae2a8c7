"""A handler that Holon may run again needs an id for a transaction that changes anything."""

import asyncio

import pytest

from holon_actors import AskDeadlock, ConfigError, Entity, StoredActor, handler, transact
from holon_actors.testing import TestEngine
from tests.stored.joint.wallets import Funds, Wallet, read_cents, transfer
from tests.stored.kit import simulated

OUTCOMES = []


class Subscription(StoredActor[Funds]):
    @handler
    def plan(self, kind: str, cents: int, bill_id: str | None) -> None:
        bill = Subscription.bill(cents, bill_id, failures=2)
        if kind == "reminder":
            self.remind("bill", bill, after=1)
        else:
            self.send(self.ref, bill)

    @handler
    async def bill(self, cents: int, bill_id: str | None, failures: int = 0) -> None:
        paying = transfer(self.system.cluster, "ada", "shop", cents, id=bill_id)
        (outcome,) = await asyncio.gather(paying, return_exceptions=True)
        OUTCOMES.append(outcome)
        if len(OUTCOMES) <= failures:
            raise ConnectionError("the mail server is down")

    @handler
    async def bill_itself(self) -> None:
        await transact((Subscription.ref(self.key), Subscription.plan("message", 1, None)))


async def host_subscriptions(bank):
    OUTCOMES.clear()
    await bank.host_all(Wallet, Subscription)
    return bank.ref(Subscription)


@pytest.mark.parametrize("kind", ["reminder", "message"])
@pytest.mark.parametrize(
    ("cents", "bill_id", "outcome"),
    [(10, None, None), (10, "bill-1", (90, 110)), (0, None, (100, 100))],
    ids=["without an id", "with an id", "a snapshot"],
)
@simulated
async def test_the_retries_of_a_handler_never_pay_again(bank, kind, cents, bill_id, outcome):
    subscription = await host_subscriptions(bank)
    await subscription.ask(Subscription.plan(kind, cents, bill_id))
    await asyncio.sleep(60)
    assert len(OUTCOMES) == 3
    for seen in OUTCOMES:
        assert seen == outcome if outcome else "give the transaction an id=" in str(seen)
    assert await read_cents(bank.caller.cluster, "ada", "shop") == [*(outcome or (100, 100))]


@simulated
async def test_only_an_ask_that_holon_never_repeats_may_pay_without_an_id(bank):
    subscription = await host_subscriptions(bank)
    await subscription.ask(Subscription.bill(10, None), id="1")
    await subscription.ask(Subscription.bill(10, None))
    refused, paid = OUTCOMES
    assert isinstance(refused, ConfigError)
    assert paid == (90, 110)


@simulated
async def test_a_handler_that_names_its_own_key_learns_the_cure(bank):
    subscription = await host_subscriptions(bank)
    with pytest.raises(AskDeadlock, match="call transact outside of it"):
        await subscription.ask(Subscription.bill_itself())


class Contract(Entity[Funds]):
    @handler
    def plan(self, bill_id: str | None) -> None:
        self.remind("bill", Contract.bill(bill_id), after=1)

    @handler
    async def bill(self, bill_id: str | None) -> None:
        paying = transact((Wallet.ref("ada"), Wallet.add(-10)), id=bill_id)
        OUTCOMES.extend(await asyncio.gather(paying, return_exceptions=True))


@pytest.mark.parametrize("bill_id", [None, "bill-1"])
@pytest.mark.parametrize("kind", ["ask", "message", "reminder"])
def test_each_handler_of_an_entity_needs_an_id_to_pay(kind, bill_id):
    OUTCOMES.clear()
    with TestEngine(entities=[Wallet, Contract]) as engine:
        contract = engine.ref(Contract, "ada")
        if kind == "ask":
            contract.ask(Contract.bill(bill_id))
        elif kind == "message":
            contract.send(Contract.bill(bill_id))
        else:
            contract.ask(Contract.plan(bill_id))
        engine.advance(5)
        (outcome,) = OUTCOMES
        assert outcome == (90,) if bill_id else isinstance(outcome, ConfigError)
        assert engine.ref(Wallet, "ada").ask(Wallet.add(0)) == (90 if bill_id else 100)
