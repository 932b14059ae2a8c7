"""No key restarts for ever because its start leads to a refused row."""

import asyncio
from dataclasses import dataclass

import pytest

from holon_actors import ClusterClient, ConfigError, RowRefused, StoredActor, handler
from holon_actors.durable import admin
from holon_actors.persistence.connection import connect
from holon_actors.stored.core.start_loops import StartLoop
from holon_actors.testing import Simulation
from tests.stored.kit import find_outcome
from tests.stored.sql.shops import RUNS, Shop, with_shop

pytestmark = pytest.mark.slow


class Eager(Shop):
    """Its key names the place and the way in which its start gives it some messages."""

    def __init__(self, key):
        super().__init__(key)
        RUNS["starts"] += 1
        self.begin("constructor")

    def started(self):
        self.begin("started")

    def members_changed(self):
        self.begin("hook")

    def begin(self, place):
        if not self.key.startswith(place):
            return
        way = self.key.split()[1]
        if way == "indirectly":
            self.ref.tell(Eager.give("ref"))
        elif way == "timer":
            self.schedule(0, Eager.give("ref"))
        else:
            self.give(way)

    @handler
    def give(self, way: str) -> None:
        for message in (Shop.sell("taken"), Shop.sell("taken"), Shop.note("behind")):
            if way == "send":
                self.send(self.ref, message)
            else:
                (Eager.ref(self.key) if way == "key" else self.ref).tell(message)


async def count_starts_during(seconds):
    starts_before = RUNS["starts"]
    await asyncio.sleep(seconds)
    return RUNS["starts"] - starts_before


@pytest.mark.parametrize("way", ["ref", "key", "indirectly", "timer"])
@pytest.mark.parametrize("place", ["constructor", "started"])
@with_shop(Eager, is_loaded=False)
async def test_a_key_whose_start_tells_it_duplicates_comes_to_rest(market, place, way):
    outcome = await find_outcome(market.ref(f"{place} {way}").ask(Shop.read()))
    assert isinstance(outcome, list | ConfigError)
    await asyncio.sleep(2)
    assert RUNS["taken"] > 0
    assert RUNS["starts"] <= 8
    assert await count_starts_during(60) == 0


@with_shop(Eager, is_loaded=False)
async def test_the_callers_of_a_key_whose_started_tells_it_duplicates_are_served(market):
    ref = market.ref("started ref")
    for number in range(10):
        ref.tell(Shop.note(str(number)))
        assert str(number) in await ref.ask(Shop.read())


@with_shop(Eager, is_loaded=False)
async def test_a_key_whose_start_sends_it_duplicates_rests_for_longer_each_time(market):
    await find_outcome(market.ref("started send").ask(Shop.read()))
    await asyncio.sleep(120)
    assert RUNS["starts"] <= 12
    assert await count_starts_during(120) <= 3


@with_shop(Eager, is_loaded=False)
async def test_the_followers_of_a_key_whose_hook_tells_it_duplicates_get_the_error(market):
    async def follow():
        async for _ in market.ref("hook ref").follow(Shop.read(), member="ada"):
            pass

    async with asyncio.timeout(60):
        with pytest.raises(ConfigError, match="each start leads to a refused row"):
            await follow()


class Doorman(Shop):
    def members_changed(self):
        self.sell("taken")


@with_shop(Doorman)
async def test_a_refused_hook_fails_once_for_each_change_of_the_members(market):
    async def follow(name):
        async for _ in market.ada.follow(Shop.read(), member=name):
            pass

    followers = []
    await asyncio.sleep(5)
    for name in "abcde":
        followers.append(asyncio.create_task(follow(name)))
        await asyncio.sleep(1)
    assert RUNS["taken"] == 5
    assert [follower.cancel() for follower in followers] == [True] * 5


class Squatter(Shop, columns=["address"]):
    def started(self):
        RUNS["starts"] += 1
        self.state.address = "here"


@with_shop(Squatter)
async def test_a_key_whose_started_breaks_a_unique_column_gives_its_callers_the_cause(market):
    market.store.sql("CREATE UNIQUE INDEX addresses ON holon_state_squatter (address)")
    await asyncio.sleep(3)
    bob = market.ref("bob")
    with pytest.raises(ConfigError, match="cannot start") as refusal:
        await bob.ask(Shop.note("a"), id="once")
    assert "UNIQUE" in str(refusal.value)
    assert RUNS["starts"] <= 5

    market.store.sql("DROP INDEX addresses")
    await asyncio.sleep(3)
    await bob.ask(Shop.note("a"), id="once")


class Resumer(Shop):
    def started(self):
        self.state.is_open = not self.state.is_open
        self.ref.tell(Shop.read())
        self.send(self.ref, Shop.read())

    @handler
    async def sell_and_save(self, reference: str) -> None:
        self.sell(reference)
        await self.save()

    @handler
    def send_all(self, references: list[str]) -> None:
        for reference in references:
            self.send(self.ref, Shop.sell(reference))

    @handler
    def import_all(self, references: list[str]) -> None:
        if references[1:]:
            self.ref.tell(Resumer.import_all(references[1:]))
        self.sell(references[0])


@with_shop(Resumer)
async def test_many_duplicates_from_outside_put_no_key_to_rest(market):
    for _ in range(20):
        market.ada.tell(Shop.sell("taken"))
    market.ada.tell(Resumer.import_all([*["taken"] * 10, "last"]))
    assert await market.ask_all(Shop.sell("taken")) == [RowRefused]
    assert await market.read_at_rest() == ["last"]


@with_shop(Resumer)
async def test_the_duplicates_that_a_handler_sends_to_its_own_key_put_no_key_to_rest(market):
    await market.ask_all(Resumer.send_all([*["taken"] * 10, "last"]))
    assert await market.read_at_rest() == ["last"]


@with_shop(Resumer)
async def test_each_stored_duplicate_becomes_a_dead_letter_beside_a_start_with_changes(market):
    messages = [Shop.sell("taken"), Resumer.sell_and_save("taken"), Shop.sell("new")]
    for message in messages:
        await market.ada.send(message)
    assert await market.read_at_rest() == ["new"]
    assert len(await admin.dead_letters.list_dead_letters(connect(market.store), None)) == 2


class Mover(Resumer, columns=["address"]):
    @handler
    async def sell_and_move(self, reference: str) -> None:
        self.sell(reference)
        self.pipe_to_self(self.move())
        await asyncio.sleep(0.1)

    async def move(self):
        self.state.address = "there"
        return Shop.read()


@with_shop(Mover)
async def test_a_stored_duplicate_ends_although_its_pipe_changes_a_column_in_each_attempt(market):
    for reference in ("taken", "new"):
        await market.ada.send(Mover.sell_and_move(reference))
    assert await market.read_at_rest() == ["new"]
    assert RUNS["taken"] == 2


def test_only_quick_refusals_without_progress_in_a_row_make_a_key_rest():
    loop = StartLoop()
    refusal = RowRefused("taken")
    for now, lasts_s in [(0, 1), (1, 1), (2, 11), (13, 1), (14, 1)]:
        loop.begin_load("ada", now)
        loop.note_refusal(refusal, now + lasts_s)
    loop.begin_load("ada", 15)
    loop.note_refusal(refusal, 15)
    with pytest.raises(ConfigError):
        loop.begin_load("ada", 15.9)
    loop.begin_load("ada", 16)
    loop.note_refusal(refusal, 16)
    with pytest.raises(ConfigError):
        loop.begin_load("ada", 17.9)


@dataclass
class Visits:
    starts: int = 0
    count: int = 0


class Gate(StoredActor[Visits], columns=["starts"]):
    on_start = None

    def started(self):
        if Gate.on_start is not None:
            Gate.on_start()
        self.state.starts += 1

    @handler
    def visit(self, is_last: bool = False) -> int:
        self.state.count += 1
        if is_last:
            self.stop()
        return self.state.count


def test_the_messages_of_a_key_outlast_a_conflict_in_the_write_of_its_start(monkeypatch):
    async def scenario(sim):
        store = sim.store(sql=True)
        sim.node("host", start=lambda system: system.cluster.host(Gate, store=store))
        gate = ClusterClient(store=store, system=sim.node("web", bind=None)).ref(Gate, "north")
        await gate.ask(Gate.visit())
        store.sql("CREATE UNIQUE INDEX starts ON holon_state_gate (starts)")
        await asyncio.sleep(3)
        earlier_rows = dict(store.table.rows)
        await gate.ask(Gate.visit(is_last=True))
        await asyncio.sleep(1)

        def fail_over():
            monkeypatch.setattr(Gate, "on_start", None)
            store.table.rows.update(earlier_rows)

        monkeypatch.setattr(Gate, "on_start", fail_over)
        assert await asyncio.gather(*(gate.ask(Gate.visit()) for _ in range(3))) == [2, 3, 4]

    Simulation(seed=0, strategy="fifo").run(scenario)
