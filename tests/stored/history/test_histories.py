"""The events of stored actors, and their readers."""

import asyncio
from contextlib import aclosing
from dataclasses import dataclass

import pytest
from holon_transports import CodecError
from pydantic import BaseModel, Field

from holon_actors import ActorStopped, AskTimeout, ConfigError, HistoryGap, handler
from holon_actors.stored.queries import entity_queries
from holon_actors.testing import Constant, StoreProfile
from tests.stored.kit import Account, Payer, QuickPayer, find_outcome, simulated

pytestmark = pytest.mark.slow


@dataclass
class Said:
    words: list[str]


class Room(Payer):
    @handler
    def count_to(self, last: int) -> None:
        for number in range(1, last + 1):
            self.emit(number)

    @handler
    def say_words(self) -> None:
        self.state.notes.append("first")
        self.emit(Said(self.state.notes))
        self.state.notes.append("second")

    @handler
    def start_over(self) -> None:
        self.emit("goodbye")
        self.delete()
        self.emit("welcome")

    @handler
    async def recall(self) -> list[list[object]]:
        self.emit("mine")
        before = await read(Room.ref(self.key))
        await self.save()
        return [before, await read(Room.ref(self.key))]

    @handler
    async def trade(self) -> None:
        self.state.cents -= 1
        await asyncio.sleep(5)
        self.state.cents += 1


class Ticker(Room, keep_events=3):
    pass


class QuickRoom(Room, save_every=600):
    pass


async def read(ref, **options):
    return [event async for _, event in ref.history(**options)]


def follow(ref, **options):
    """Return the task of a follower, and the list that it fills."""
    seen = []

    async def keep_following():
        async for numbered_event in ref.history(follow=True, **options):
            seen.append(numbered_event)  # noqa: PERF401  # The test looks while the loop runs.

    return asyncio.ensure_future(keep_following()), seen


@pytest.mark.parametrize(
    ("options", "events"),
    [
        ({}, range(1, 301)),
        ({"after": 297}, [298, 299, 300]),
        ({"last": 2}, [299, 300]),
        ({"after": 299, "last": 5}, [300]),
        ({"last": 0}, []),
        ({"after": 10**30}, []),
    ],
    ids=repr,
)
@simulated
async def test_after_and_last_select_the_events(bank, options, events):
    await bank.host(Room)
    await bank.ref(Room).ask(Room.count_to(300))
    assert [pair async for pair in bank.ref(Room).history(**options)] == [(n, n) for n in events]


@pytest.mark.parametrize("options", [{"after": -1}, {"after": "3"}, {"last": 1.5}, {"follow": 1}])
@simulated
async def test_a_wrong_argument_fails_at_the_call(bank, options):
    with pytest.raises(ConfigError, match=next(iter(options))):
        bank.ref(Room).history(**options)


@simulated
async def test_an_event_is_a_copy_and_an_undone_one_takes_no_number(bank):
    await bank.host(Room)
    await find_outcome(bank.ref(Room).ask(Payer.say(["undone"], fails=True)))
    await bank.ref(Room).ask(Room.say_words())
    assert [pair async for pair in bank.ref(Room).history()] == [(1, Said(["first"]))]


@simulated
async def test_an_object_of_an_unknown_class_is_a_dict_without_hidden_fields(bank):
    class Teller(Room):
        def started(self):
            class Login(BaseModel):
                name: str
                token: str = Field(exclude=True)

            Login.__wire_name__ = "elsewhere.Gone"
            self.emit(Login(name="ada", token="secret"))

    await bank.host(Teller)
    await bank.ref(Teller).ask(Account.add(0))
    with pytest.raises(CodecError, match="Gone"):
        await read(bank.ref(Teller))
    by_name = bank.ref(Teller).system.cluster.ref("Teller", bank.ref(Teller)._key)
    assert await read(by_name) == [{"name": "ada"}]


@simulated
async def test_a_follower_goes_on_through_a_move_and_a_crash_and_keeps_no_actor(bank):
    room = bank.ref(Room)
    following, seen = follow(room)
    old_host = await bank.host(Room, idle_timeout=5)
    await room.ask(Payer.say(["a"]))
    await bank.host(Room, node="b", idle_timeout=5)
    await old_host.shutdown()
    await room.ask(Payer.say(["b"]))
    await bank.crash_and_restart("b")
    await room.ask(Payer.say(["c"]))
    await asyncio.sleep(0.1)
    assert seen == [(1, "a"), (2, "b"), (3, "c")]
    await asyncio.sleep(10)
    (host,) = bank.sim.node("b")._keyed.list_hosts()
    assert (len(host.slots), host.states.histories.count_followers()) == (0, 1)
    await bank.caller.shutdown()
    assert type(await find_outcome(following)) is ActorStopped


@simulated
async def test_a_follower_sees_no_event_before_the_store_has_it(bank):
    await bank.host(Room)
    await bank.ref(Room).ask(Account.add(0))
    following, seen = follow(bank.ref(Room))
    await asyncio.sleep(1)
    bank.sim.network.cut("a", "store")
    bank.ref(Room).tell(Payer.say(["lost"]))
    await asyncio.sleep(1)
    bank.sim.network.mend("a", "store")
    bank.sim.crash("a")
    bank.sim.restart("a")
    await bank.ref(Room).ask(Payer.say(["kept"]), 60, id="1")
    await asyncio.sleep(2)
    assert seen == [(1, "kept")]
    following.cancel()


@simulated
async def test_many_followers_share_one_ask_and_no_read(bank, monkeypatch):
    system = await bank.host(Room)
    followers = [follow(bank.ref(Room)) for _ in range(50)]
    await bank.ref(Room).ask(Account.add(0))
    await asyncio.sleep(1)
    store = bank.sim.store()
    event_reads = []

    async def read_and_count(ranges, counted=(), read=store.read):
        event_reads.extend(part for part in ranges if part.start.startswith(b"E"))
        return await read(ranges, counted)

    monkeypatch.setattr(store, "read", read_and_count)
    for number in range(20):
        await bank.ref(Room).ask(Payer.say([number]))
    await asyncio.sleep(0.1)
    (host,) = system._keyed.list_hosts()
    assert (event_reads, host.states.histories.count_followers()) == ([], 1)
    for following, seen in followers:
        assert seen == list(enumerate(range(20), 1))
        following.cancel()


@simulated
async def test_the_timeout_of_a_follower_is_the_longest_wait_for_an_event(bank):
    await bank.host(Room)
    await bank.ref(Room).ask(Payer.say(["a"]))
    async with aclosing(bank.ref(Room).history(follow=True, timeout="15s")) as events:
        assert await anext(events) == (1, "a")
        with pytest.raises(AskTimeout, match="within 15 s"):
            await anext(events)


@pytest.mark.parametrize("count", [10, 2_500], ids=["short", "long"])
@simulated
async def test_keep_events_removes_old_rows_and_a_reader_notices_the_gap(bank, count):
    await bank.host(Room)
    await bank.ref(Room).ask(Room.count_to(count))
    await bank.sim.node("a").shutdown()

    class ShortRoom(Room, name="Room", keep_events=3):
        pass

    await bank.host(ShortRoom, node="b")
    room = bank.ref("Room")
    await room.ask(Payer.say(["new"]))
    assert await read(room) == await read(room, after=1, last=9) == [count - 1, count, "new"]
    with pytest.raises(HistoryGap) as raised:
        await read(room, after=1)
    assert (raised.value.after, raised.value.first) == (1, count - 1)
    stored_events = await entity_queries.read_history(bank.connect(), "Room", "ada", 0, 100)
    assert [event.number for event in stored_events] == [count - 1, count, count + 1]
    await asyncio.sleep(1)
    assert (bank.count_rows(b"E"), bank.count_rows(b"C")) == (3, 0)


@simulated
async def test_following_from_a_number_that_the_key_never_had_is_a_gap(bank):
    await bank.host(Room)
    with pytest.raises(HistoryGap, match="there is no event 7"):
        await read(bank.ref(Room), after=7, follow=True)


@simulated
async def test_delete_erases_the_history_and_its_numbers_go_on(bank):
    await bank.host(Room)
    room = bank.ref(Room)
    following, seen = follow(room)
    await room.ask(Payer.say(["a"]))
    await asyncio.sleep(1)
    await room.ask(Room.start_over())
    await asyncio.sleep(1)
    assert (seen, await read(room)) == ([(1, "a"), (2, "goodbye"), (3, "welcome")], ["welcome"])
    await room.ask(Account.close())
    await bank.crash_and_restart()
    await room.ask(Payer.say(["again"]))
    assert [pair async for pair in room.history()] == [(4, "again")]
    following.cancel()


@simulated
async def test_a_handler_reads_the_events_of_earlier_handlers_and_its_own_after_save(bank):
    await bank.host(Room)
    bank.sim.store().profile = StoreProfile(delay=Constant(0.2))
    bank.ref(Room).tell(Payer.say(["earlier"]))
    assert await bank.ref(Room).ask(Room.recall(), 30) == [["earlier"], ["earlier", "mine"]]


@simulated
async def test_with_save_every_a_read_saves_and_a_follower_waits_for_that(bank):
    await bank.host(QuickPayer)
    device = bank.ref(QuickPayer)
    following, seen = follow(device)
    await asyncio.sleep(3)
    await device.ask(Payer.say(["reading"]))
    await asyncio.sleep(30)
    assert seen == []
    assert await read(device) == ["reading"]
    await asyncio.sleep(0.1)
    assert seen == [(1, "reading")]
    following.cancel()


@simulated
async def test_with_save_every_a_read_stores_no_half_of_another_handler(bank):
    await bank.host(QuickRoom)
    room = bank.ref(QuickRoom)
    await room.ask(Payer.say(["move"]))
    room.tell(Room.trade())
    await asyncio.sleep(1)
    assert await read(room) == []
    assert not await bank.read_cents(QuickRoom)
    await asyncio.sleep(5)
    assert await read(room) == ["move"]
