"""An operator's `drop` and `prune` beside running hosts, and a store that goes back in time."""

import asyncio

import pytest

from holon_actors import DurableEngine, handler
from holon_actors.durable.admin import drop_messages
from holon_actors.stored.queries import pruning
from holon_actors.testing import StoreProfile
from tests.stored.kit import Account, Payer, QuickPayer, find_outcome, simulated

pytestmark = pytest.mark.slow


class Subscriber(Payer):
    @handler
    def plan_bill(self, wait_s: float) -> None:
        self.remind("bill", Subscriber.bill(wait_s), after=1)

    @handler
    async def bill(self, wait_s: float) -> None:
        await asyncio.sleep(wait_s)
        self.state.cents += 100
        await self.save()

    @handler
    def visit(self) -> None:
        self.state.cents += 1
        self.remind("expiry", Account.close(), after="1d")
        self.emit("visit")
        self.send(Payer.ref("bob"), Account.add(1))


class QuickSubscriber(Subscriber, save_every=600):
    pass


BOTH_MODES = pytest.mark.parametrize(
    "cls", [Subscriber, QuickSubscriber], ids=["default", "save_every"]
)


async def drop(bank, cls, key="ada", **selection):
    await drop_messages(bank.connect(), cls.__name__, key, **selection)


async def save_all(bank):
    await bank.sim.node("a").shutdown()


@BOTH_MODES
@simulated
async def test_a_drop_costs_no_change_and_no_effect(bank, cls):
    await bank.host_all(cls, Payer)
    subscriber = bank.ref(cls)
    await subscriber.ask(Account.plan("survey", 1_000, after=30), id="saved")
    await subscriber.ask(Account.add(5))
    await drop(bank, cls, reminders=["survey"])
    await asyncio.gather(*(subscriber.ask(Subscriber.visit()) for _ in range(3)))
    await asyncio.sleep(60)
    assert [event async for _, event in subscriber.history()] == ["visit"] * 3
    await save_all(bank)
    stored = await bank.read_stored(cls)
    assert (stored.state["cents"], [reminder.name for reminder in stored.reminders]) == (
        8,
        ["expiry"],
    )
    assert (await bank.read_cents(Payer, "bob"), bank.count_rows(b"W")) == (3, 1)


@BOTH_MODES
@pytest.mark.parametrize(("dropped", "cents"), [("survey", 100), ("bill", 0)])
@simulated
async def test_a_running_reminder_counts_unless_it_is_the_dropped_one(bank, cls, dropped, cents):
    await bank.host_all(cls)
    await bank.ref(cls).ask(Account.plan("survey", 1_000, after=3_600), id="saved")
    await bank.ref(cls).ask(Subscriber.plan_bill(10), id="saved too")
    await asyncio.sleep(5)
    await drop(bank, cls, reminders=[dropped])
    await asyncio.sleep(60)
    assert await bank.ref(cls).ask(Account.add(0)) == cents


@pytest.mark.parametrize(("position", "notes"), [(0, ["2", "3"]), (1, ["1", "3"])])
@simulated
async def test_a_message_of_a_new_key_is_handled_or_dropped_and_never_both(bank, position, notes):
    await bank.host_all(Payer)
    messages = [Payer.note_slowly(text, 10) for text in "123"]
    await bank.ref(Payer).ask(Payer.pass_on(Payer.ref("bob"), messages))
    await asyncio.sleep(5)
    waiting = (await bank.read_stored(Payer, "bob")).messages
    await drop(bank, Payer, "bob", ids=[waiting[position].id])
    await find_outcome(drop(bank, Payer, "bob", ids=["00"]))  # A typo removes no row.
    await asyncio.sleep(60)
    assert await bank.ref(Payer, "bob").ask(Account.note(None)) == notes


class Doorman(Payer):
    @handler
    def wait_for_ever(self) -> None:
        self.stash()


async def stash_at_doorman(bank, *later_messages):
    await bank.host_all(Doorman, Payer, idle_timeout=600)
    messages = [Doorman.wait_for_ever(), *later_messages]
    await bank.ref(Payer).ask(Payer.pass_on(Doorman.ref("ada"), messages))
    await asyncio.sleep(20)
    stashed, *_ = (await bank.read_stored(Doorman)).messages
    return stashed.id


@simulated
async def test_the_drop_of_a_stashed_message_frees_the_others_at_once(bank):
    await drop(bank, Doorman, ids=[await stash_at_doorman(bank, Account.add(1))])
    await asyncio.sleep(3)
    assert await bank.read_cents(Doorman) == 1


@simulated
async def test_the_first_poll_after_the_drop_of_a_stashed_message_delivers_a_send(bank):
    await drop(bank, Doorman, ids=[await stash_at_doorman(bank)])
    await bank.ref(Doorman).ask(Account.add(10))  # This write shows the key the drop.
    await asyncio.sleep(0.1)
    async with DurableEngine(bank.sim.store()) as sender:
        await sender.ref(Doorman, "ada").send(Account.add(1))
    await asyncio.sleep(1)
    assert await bank.read_cents(Doorman) == 11


@simulated
async def test_the_drop_of_a_failing_message_frees_the_others_at_once(bank):
    await bank.host_all(QuickPayer, idle_timeout=600)
    messages = [Payer.refuse(is_final=False), Account.add(1)]
    await bank.ref(QuickPayer, "bob").ask(Payer.pass_on(QuickPayer.ref("ada"), messages))
    await asyncio.sleep(130)
    await bank.ref(QuickPayer).ask(Account.add(10))
    await drop(bank, QuickPayer)
    await asyncio.sleep(3)
    assert await bank.read_cents(QuickPayer) == 11


@BOTH_MODES
@simulated
async def test_a_prune_costs_a_loaded_key_no_change(bank, cls):
    await bank.host_all(cls, Payer, idle_timeout=10_000)
    await bank.ref(cls).ask(Account.add(1), id="saved")
    await bank.ref(cls).ask(Account.close(), id="saved too")
    await asyncio.sleep(3_700)
    assert await pruning.prune_deleted_keys(bank.connect(), cls.__name__) == 1
    await bank.ref(cls).ask(Subscriber.visit())
    await save_all(bank)
    assert (await bank.read_cents(cls), bank.count_rows(b"T")) == (1, 0)


@BOTH_MODES
@simulated
async def test_a_reminder_that_saves_counts_once_through_a_long_outage(bank, cls):
    await bank.host_all(cls)
    await bank.ref(cls).ask(Subscriber.plan_bill(0), id="saved")
    bank.sim.store().profile = StoreProfile(loss=1.0)
    await asyncio.sleep(100)
    bank.sim.store().profile = StoreProfile()
    await asyncio.sleep(30)
    assert await bank.read_cents(cls) == 100


@simulated
async def test_a_reminder_that_the_store_has_again_is_handled_again(bank):
    await bank.host_all(Account, idle_timeout=600)
    await bank.ref(Account).ask(Account.plan("trial", 7, after=5))
    table = bank.sim.store().table
    replica = dict(table.rows)
    await asyncio.sleep(10)
    table.rows = replica
    table._keys = sorted(replica)
    await asyncio.sleep(40)
    stored = await bank.read_stored(Account)
    assert (stored.state["cents"], stored.reminders) == (7, [])
