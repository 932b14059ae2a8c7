"""Asks with an id, which take effect once."""

import asyncio
from dataclasses import dataclass

import pytest

from holon_actors import (
    Actor,
    ActorStopped,
    AskTimeout,
    ClusterClient,
    CodecError,
    ConfigError,
    DurableEngine,
    HandlerCancelled,
    NodeUnreachable,
    OutcomeUnknown,
    Priority,
    handler,
)
from holon_actors.actors.keyed import send_order
from holon_actors.durable import KeyReused, StoreUnavailable
from holon_actors.stored.core import ids
from holon_actors.stored.writes import key_state
from holon_actors.testing import Simulation
from tests.stored.kit import Account, Bank, Payer, find_outcome, simulated

pytestmark = pytest.mark.slow


@dataclass
class Receipt:
    cents: int


@dataclass
class Unnamed:
    cents: int = 0


UNKNOWN_CLASSES = {"reply": Unnamed}
runs = []  # What handlers have done outside of their state.


class Till(Payer, retention="10m"):
    @handler
    def ring_up(self, cents: int) -> Receipt:
        self.state.cents += cents
        return Receipt(self.state.cents)

    @handler
    async def ring_up_in_a_way(self, way: str) -> object:
        runs.append(way)
        self.state.cents += 1
        if way == "fails once" and runs.count(way) == 1:
            raise PermissionError
        if way == "saves and fails":
            await self.save()
            raise PermissionError
        if way == "replies early":
            self.reply("early")
        if way == "replies early and fails":
            self.reply("early")
            raise PermissionError
        if way == "defers":
            self.defer_reply()
        if way == "passes an error on":
            raise ActorStopped("holon://printer/user/a")
        if way == "leaks a cancellation":
            raise asyncio.CancelledError
        if way == "is slow":
            await asyncio.sleep(2)
        return UNKNOWN_CLASSES["reply"]() if way == "has an unknown reply" else self.state.cents

    @handler
    def ring_up_first_note(self) -> str:
        runs.append("first note")
        self.state.cents += 1
        return next(iter(self.state.notes))

    @handler
    def ring_up_when_open(self) -> int:
        if not self.state.notes:
            return self.stash()
        self.state.cents += 1
        return self.state.cents

    @handler
    def open(self) -> None:
        self.state.notes.append("open")
        self.unstash_all()

    @handler
    async def ask_bob(self, ask_id: str) -> int:
        return await self.ask(Till.ref("bob"), Account.add(1), id=ask_id)


class QuickTill(Till, save_every=600):
    pass


BOTH_MODES = pytest.mark.parametrize("cls", [Till, QuickTill], ids=["default", "save_every"])


@pytest.fixture(autouse=True)
def _forget_runs():
    runs.clear()


@BOTH_MODES
@simulated
async def test_a_duplicate_gets_the_first_reply_also_after_a_crash(bank, cls):
    await bank.host(cls)
    till = bank.ref(cls)
    duplicates = [till.ask(Till.ring_up(5), id="1") for _ in range(3)]
    assert await asyncio.gather(*duplicates) == [Receipt(5)] * 3
    await bank.crash_and_restart()
    assert await till.ask(Account.add(0)) == 5
    assert await bank.ref(cls.__name__).ask(Till.ring_up(5), id="1") == Receipt(5)
    with pytest.raises(KeyReused):
        await till.ask(Till.ring_up(6), id="1")
    assert await till.ask(Account.add(0)) == 5


@BOTH_MODES
@pytest.mark.parametrize(
    ("way", "first", "second", "cents", "run_count"),
    [
        ("fails once", PermissionError, 1, 1, 2),
        ("saves and fails", PermissionError, OutcomeUnknown, 1, 1),
        ("replies early", "early", "early", 1, 1),
        ("replies early and fails", "early", "early", 1, 1),
        ("defers", ConfigError, ConfigError, 0, 2),
        ("has an unknown reply", CodecError, CodecError, 0, 2),
        ("passes an error on", ActorStopped, ActorStopped, 0, 2),
        ("leaks a cancellation", HandlerCancelled, HandlerCancelled, 0, 2),
    ],
)
@simulated
async def test_an_id_is_spent_exactly_if_a_change_is_stored(
    bank, cls, way, first, second, cents, run_count
):
    await bank.host(cls)
    for expected in (first, second):
        outcome = await find_outcome(bank.ref(cls).ask(Till.ring_up_in_a_way(way), id="1"))
        assert isinstance(outcome, expected) if isinstance(expected, type) else outcome == expected
    assert (await bank.ref(cls).ask(Account.add(0)), len(runs)) == (cents, run_count)


@simulated
async def test_a_stashed_ask_keeps_its_id(bank):
    await bank.host(Till, mailbox=Priority(lambda message: type(message).__name__))
    till = bank.ref(Till)
    asks = asyncio.gather(*(till.ask(Till.ring_up_when_open(), id="1") for _ in range(2)))
    await asyncio.sleep(1)
    await till.ask(Till.open())
    assert await asks == [1, 1]


@simulated
async def test_an_ask_is_repeated_when_its_host_crashes(bank):
    await bank.host(Till)
    asking = asyncio.ensure_future(bank.ref(Till).ask(Till.ring_up_in_a_way("is slow"), 60, id="1"))
    await asyncio.sleep(1)
    await bank.crash_and_restart()
    assert (await asking, len(runs)) == (1, 2)


@simulated
async def test_the_second_lost_host_ends_the_ask(bank):
    await bank.host(Till)
    asking = asyncio.ensure_future(
        bank.ref(Till).ask(Till.ring_up_in_a_way("is slow"), 900, id="1")
    )
    while not asking.done():
        run_count = len(runs)
        await asyncio.sleep(0.5)
        if len(runs) > run_count:
            bank.sim.crash("a")
            bank.sim.restart("a")
    assert (type(asking.exception()), len(runs)) == (NodeUnreachable, 2)


@pytest.mark.parametrize("caller", ["member", "client"])
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_repeated_asks_come_before_the_messages_that_were_sent_after_them(caller, seed):
    async def scenario(sim):
        bank = Bank(sim)
        for node in "ab":
            await bank.host_all(Till, node=node)
        keys = bank.caller.cluster
        if caller == "client":
            keys = ClusterClient("sim://caller", system=sim.node("web", bind=None))
        tills = [keys.ref(Till, str(number)) for number in range(4)]
        await asyncio.gather(*(till.ask(Account.add(0)) for till in tills))
        asks = []
        for number in range(60):
            text = str(number)
            asks += [asyncio.ensure_future(till.ask(Account.note(text), id=text)) for till in tills]
            await asyncio.sleep(0.001 if number < 20 else 0.1)
            if number == 10:
                sim.crash("a")
        await asyncio.gather(*asks)
        return [await till.ask(Account.note(None)) for till in tills]

    assert Simulation(seed=seed, steps_max=10**7).run(scenario) == [[*map(str, range(60))]] * 4


@simulated
async def test_an_ask_with_an_id_counts_once_among_the_replies_that_wait(bank, monkeypatch):
    monkeypatch.setattr(key_state, "_OUTPUTS_MAX", 10)
    await bank.host(Till)
    till = bank.ref(Till)
    await till.ask(Account.add(0), id="first")
    with bank.holding_commits():
        asks = [asyncio.ensure_future(till.ask(Account.add(1), id=str(n))) for n in range(11)]
        await asyncio.sleep(1)
    outcomes = await asyncio.gather(*asks, return_exceptions=True)
    assert sum(isinstance(outcome, StoreUnavailable) for outcome in outcomes) == 1


@simulated
async def test_a_new_id_reads_few_of_the_large_replies_of_old_ones(bank, monkeypatch):
    await bank.host(Till)
    till = bank.ref(Till)
    await till.ask(Account.note("x" * 10_000))
    for number in range(40):
        await till.ask(Account.note(None), id=str(number))
    await bank.crash_and_restart()
    store = bank.sim.store()
    read = store.read
    read_ids = []

    async def note_ids(*ranges):
        snapshot = await read(*ranges)
        read_ids.extend(row for rows in snapshot.rows for row in rows if row.key.startswith(b"K"))
        return snapshot

    monkeypatch.setattr(store, "read", note_ids)
    for number in range(40, 50):
        await till.ask(Account.add(1), id=str(number))
    assert len(read_ids) <= 2


@simulated
async def test_a_timeout_names_the_message_and_a_retry_gets_its_reply(bank):
    await bank.host(Till)
    message = Till.ring_up_in_a_way("is slow")
    with pytest.raises(AskTimeout, match=f"did not reply to {type(message).__name__} within 1 s"):
        await bank.ref(Till).ask(message, 1, id="1")
    assert (await bank.ref(Till).ask(message, id="1"), len(runs)) == (1, 1)


@simulated
async def test_a_leaked_cancellation_names_the_message(bank):
    await bank.host(Till)
    message = Till.ring_up_in_a_way("leaks a cancellation")
    with pytest.raises(HandlerCancelled, match=f"the handler of {type(message).__name__} in"):
        await bank.ref(Till).ask(message, id="1")


@simulated
async def test_a_handler_that_exhausts_an_iterator_is_not_repeated(bank):
    await bank.host(Till)
    with pytest.raises(RuntimeError, match="StopIteration"):
        await bank.ref(Till).ask(Till.ring_up_first_note(), id="1")
    assert (await bank.ref(Till).ask(Account.add(0)), len(runs)) == (0, 1)


@simulated
async def test_an_id_ends_with_its_retention(bank):
    await bank.host(Till, idle_timeout=3_600)
    await bank.ref(Till).ask(Till.ring_up(1), id="1")
    await asyncio.sleep(590)
    assert await bank.ref(Till).ask(Till.ring_up(1), id="1") == Receipt(1)
    await asyncio.sleep(40)
    assert bank.count_rows(b"K") == bank.count_rows(b"X") == 0
    assert await bank.ref(Till).ask(Till.ring_up(1), id="1") == Receipt(2)


@pytest.mark.parametrize("hashes_max", [10, 1_000], ids=["looked up", "scanned"])
@simulated
async def test_a_new_host_knows_all_ids(bank, monkeypatch, hashes_max):
    monkeypatch.setattr(ids, "_HASHES_MAX", hashes_max)
    monkeypatch.setattr(ids, "_SCAN_PAGE", 4)
    await bank.host(Till)
    numbers = [str(number) for number in range(30)]
    replies = [await bank.ref(Till).ask(Account.add(1), id=number) for number in numbers]
    await bank.crash_and_restart()
    asks = [bank.ref(Till).ask(Account.add(1), id=number) for number in [*numbers, "new"]]
    assert await asyncio.gather(*asks) == [*replies, 31]


@pytest.mark.parametrize("wait_s", [0, 3], ids=["the ask comes first", "the send comes first"])
@simulated
async def test_a_send_and_an_ask_with_one_id_count_once(bank, wait_s):
    async def send(engine):
        await engine.ref("Till", "ada").send(Account.add(1), id="1")

    await bank.host(Till)
    await bank.ref(Till).ask(Account.add(0), id="the key has read its ids")
    async with DurableEngine(bank.sim.store()) as engine:
        # The ask must not know of the send, as if another process had made that.
        await asyncio.create_task(send(engine))
        send_order._recent.clear()
        await asyncio.sleep(wait_s)
        outcome = await find_outcome(bank.ref(Till).ask(Account.add(1), id="1"))
    assert isinstance(outcome, KeyReused) if wait_s else outcome == 1
    await asyncio.sleep(3)
    assert (await bank.read_cents(Till), bank.count_rows(b"I")) == (1, 0)


@simulated
async def test_a_handler_asks_with_an_id(bank):
    await bank.host(Till)
    assert [await bank.ref(Till).ask(Till.ask_bob(ask_id)) for ask_id in "aab"] == [1, 1, 2]


class Plain(Actor):
    def __init__(self, key):
        pass

    def receive(self, message, sender):
        runs.append(message)


@simulated
async def test_an_id_that_cannot_count_is_rejected_before_any_handler(bank):
    system = await bank.host(Till)
    system.cluster.host(Plain)
    for ref, message, ask_id, text in [
        (bank.ref(Till), Account.add(1), "", "1 to 512 characters"),
        (bank.ref(Till), Account.add(1), 17, "must be a string"),
        (bank.ref(Till), Payer.read_beside(), "1", "is concurrent"),
        (bank.ref("Plain"), "hello", "1", "stores nothing"),
        (system.cluster.ref(Plain, "ada"), "hello", "1", "stores nothing"),
    ]:
        with pytest.raises(ConfigError, match=text):
            await ref.ask(message, id=ask_id)
    assert (runs, await bank.read_cents(Till)) == ([], None)


@simulated
async def test_a_late_stored_message_finds_the_id_that_an_ask_has_just_used(bank):
    await bank.host_all(Payer)
    payer = bank.ref(Payer)
    await payer.ask(Account.add(0), id="0")
    payer.tell(Payer.note_slowly("busy", 8))
    asking = asyncio.ensure_future(payer.ask(Account.add(1), 60, id="1"))
    await asyncio.sleep(0.2)
    async with DurableEngine(bank.sim.store()) as engine:
        await engine.ref("Payer", "ada").send(Account.add(1), id="1")
    await asking
    await asyncio.sleep(10)
    assert await bank.read_cents(Payer) == 1
