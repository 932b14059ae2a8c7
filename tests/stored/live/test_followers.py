"""What a follower gets, and when."""

import asyncio
from contextlib import aclosing
from dataclasses import dataclass
from unittest import mock

import pytest
from holon_transports import CodecError

from holon_actors import (
    ActorStopped,
    ConfigError,
    MessageUnhandled,
    Rejected,
    handler,
    transact,
)
from holon_actors.actors.keyed.router import KeyRef
from holon_actors.actors.keyed.stored_messages import PollFeed, TakeSnapshot
from holon_actors.stored.core.feeds import KEPT_ITEMS_MAX
from holon_actors.stored.live.items import Item
from tests.stored.kit import find_outcome, simulated
from tests.stored.live.rooms import Room, Watcher, watch

pytestmark = pytest.mark.slow


@dataclass(frozen=True)
class Cursor:
    position: list[int]


class Studio(Room):
    @handler
    def point(self) -> None:
        self.show([1, Cursor([1]), 2])

    @handler
    async def think(self) -> None:
        self.broadcast(1)
        await asyncio.sleep(5)
        self.say("line")
        self.broadcast(2)
        await asyncio.sleep(5)

    @handler
    async def close_slowly(self) -> None:
        self.delete()
        await asyncio.sleep(1)
        self.broadcast(1)

    @handler(concurrent=2)
    async def close_beside(self) -> None:
        self.delete()
        self.broadcast(1)

    @handler
    def show_a_lock(self) -> None:
        self.broadcast(asyncio.Lock())

    @handler
    def read_and_stop(self, user: str) -> list[str]:
        self.stop()
        return self.read(user)

    @handler
    def reply_early(self) -> None:
        self.reply(5)


class LazyStudio(Studio, save_every=600):
    pass


class Greeter(Room):
    def started(self):
        self.broadcast(1)


def record_asks(request_class):
    """Return a patch, and the list that it fills with Holon's own requests of a class."""
    requests = []
    ask = KeyRef.ask

    def note_ask(ref, request, *args, **kwargs):
        if type(request) is request_class:
            requests.append(request)
        return ask(ref, request, *args, **kwargs)

    return mock.patch.object(KeyRef, "ask", note_ask), requests


async def open_room(bank, cls=Room, **options):
    await bank.host(cls, **options)
    return bank.ref(cls)


@simulated
async def test_a_snapshot_is_followed_by_events_and_broadcasts_in_their_order(bank):
    room = await open_room(bank)
    await room.ask(Room.say("before"))
    watcher = await watch(room)
    for call in (Room.show([1]), Room.say("after"), Room.show([2, None])):
        room.tell(call)
    await asyncio.sleep(1)
    assert watcher.seen == [["before"], 1, "after", 2, None]
    assert [event async for _, event in room.history()] == ["before", "after"]


@simulated
async def test_a_broadcast_causes_no_write_and_waits_only_for_earlier_changes(bank):
    room = await open_room(bank)
    watcher = await watch(room)
    rows = bank.copy_rows()
    await room.ask(Room.show([1]))
    assert bank.count_rows(b"") == len(rows)
    with bank.holding_commits():
        for call in (Room.show([2]), Room.say("line"), Room.show([3])):
            room.tell(call)
        await asyncio.sleep(0.2)
        assert watcher.seen == [[], 1, 2]
    await asyncio.sleep(1)
    assert watcher.seen == [[], 1, 2, "line", 3]


@simulated
async def test_items_that_wait_for_the_store_are_bounded_and_refuse_no_ask(bank):
    room = await open_room(bank)
    watcher = await watch(room)
    with bank.holding_commits():
        room.tell(Room.say("line"))
        room.tell(Room.show([1] * 11_000))
        reading = asyncio.ensure_future(room.ask(Room.read()))
        await asyncio.sleep(0.2)
    assert await reading == ["line"]
    await asyncio.sleep(1)
    assert watcher.seen == [[], ["line"]]


@pytest.mark.parametrize(("cls", "count_in_turn"), [(Studio, 2), (LazyStudio, 4)])
@simulated
async def test_a_waiting_handler_holds_items_only_behind_its_changes(bank, cls, count_in_turn):
    room = await open_room(bank, cls)
    watcher = await watch(room)
    room.tell(Studio.think())
    for wait_s, count in [(1, 2), (5, count_in_turn), (5, 4)]:
        await asyncio.sleep(wait_s)
        assert watcher.seen == [[], 1, "line", 2][:count]


@simulated
async def test_an_undo_drops_items_and_a_refusal_without_changes_does_not(bank):
    room = await open_room(bank)
    watcher = await watch(room)
    await find_outcome(room.ask(Room.show([1], fails=True)))
    await find_outcome(room.ask(Room.say("undone", fails=True)))
    await asyncio.sleep(2)
    assert watcher.seen == [[], 1, []]


@simulated
async def test_a_broadcast_shares_the_fate_of_its_transaction(bank):
    room = await open_room(bank)
    first, last = bank.ref(Room, "a"), bank.ref(Room, "z")
    watcher = await watch(room)
    for other in (first, last):
        await find_outcome(transact((room, Room.show([1])), (other, Room.show([], fails=True))))
        await asyncio.sleep(1)
    await room.ask(Room.say("line"))
    with bank.holding_commits():
        committing = asyncio.ensure_future(transact((room, Room.show([2])), (last, Room.say("x"))))
        await asyncio.sleep(0.2)
        assert watcher.seen[-1] == "line"
    await committing
    await asyncio.sleep(1)
    assert [item for item in watcher.seen if item != []] == ["line", 2]


@simulated
async def test_a_banned_user_gets_the_items_of_the_ban_and_none_of_the_next_handler(bank):
    room = await open_room(bank)
    ada = await watch(room, Room.read("ada"), "ada")
    eve = await watch(room, Room.read("eve"), "eve")
    await transact((room, Room.ban("eve")), (room, Room.say("secret")))
    await asyncio.sleep(1)
    assert (ada.seen, eve.seen) == ([[], -1, ["secret"]], [[], -1])
    assert isinstance(eve.error, PermissionError)
    assert await room.ask(Room.list_members()) == ["ada"]


@pytest.mark.parametrize("cls", [Studio, LazyStudio])
@pytest.mark.parametrize("call", [Studio.close_slowly(), Studio.close_beside()])
@simulated
async def test_the_gap_of_a_delete_comes_behind_the_items_of_its_handler(bank, cls, call):
    room = await open_room(bank, cls)
    await room.ask(Room.say("line"))
    watcher = await watch(room)
    await room.ask(call)
    await asyncio.sleep(1)
    assert watcher.seen == [["line"], 1, []]


@simulated
async def test_a_stopped_actor_stays_stopped_and_its_next_start_is_a_gap(bank):
    room = await open_room(bank, Greeter)
    watcher = await watch(room)
    await room.ask(Room.rest())
    await asyncio.sleep(200)
    assert watcher.seen == [[]]
    await room.ask(Room.say("line"))
    await asyncio.sleep(1)
    assert watcher.seen == [[], ["line"]]


@simulated
async def test_snapshots_that_stop_their_actor_end_their_followers(bank):
    room = await open_room(bank, Studio)
    watchers = [await watch(room, Studio.read_and_stop(user)) for user in ("ada", "eve")]
    for watcher in watchers:
        assert watcher.seen == []
        assert "must not stop the actor" in str(watcher.error)


@simulated
async def test_a_key_has_no_idle_timeout_while_it_is_followed(bank):
    host = await bank.host(Room)
    slots = host._keyed_actors.names["Room"].host.slots
    watcher = await watch(bank.ref(Room))
    await asyncio.sleep(300)
    assert (list(slots), watcher.seen) == (["ada"], [[]])
    watcher.task.cancel()
    await asyncio.sleep(30)
    assert not slots
    assert not host._keyed_actors.names["Room"].host.states.feeds.by_key


@simulated
async def test_a_follower_that_lags_gets_a_snapshot_and_delays_no_other(bank):
    room = await open_room(bank)
    watcher = await watch(room)
    async with aclosing(room.follow(Room.read(), member="slow")) as items:
        await anext(items)
        for _ in range(2):
            await room.ask(Room.show([1] * (KEPT_ITEMS_MAX - 1)))
            await asyncio.sleep(50)
        assert await room.ask(Room.list_members()) == ["slow"]
        assert await anext(items) == []
    assert len(watcher.seen) == 2 * KEPT_ITEMS_MAX - 1


@simulated
async def test_the_followers_of_a_process_share_a_poll_and_equal_snapshots(bank):
    room = await open_room(bank, Studio)
    await room.ask(Room.read())
    patch, snapshots = record_asks(TakeSnapshot)
    with patch:
        watchers = [Watcher(room, Room.read(f"user-{number % 2}")) for number in range(100)]
        await asyncio.sleep(2)
    patch, polls = record_asks(PollFeed)
    with patch:
        await room.ask(Studio.point())
        await asyncio.sleep(1)
    assert len(snapshots) <= 4  # Some followers come too late for the first ask.
    assert len(polls) == 1
    watchers[0].seen[0].append("changed")
    watchers[0].seen[2].position.append(2)
    assert all(watcher.seen == [[], 1, Cursor([1]), 2] for watcher in watchers[1:])


@simulated
async def test_a_snapshot_replaces_an_item_that_the_follower_cannot_read(bank):
    room = await open_room(bank, Studio)
    watcher = await watch(room)
    load = Item.load

    def load_no_cursor(item, *args, **kwargs):
        if b"Cursor" in item.data:
            raise CodecError("its class is unknown")
        return load(item, *args, **kwargs)

    with mock.patch.object(Item, "load", load_no_cursor):
        await room.ask(Studio.point())
        await asyncio.sleep(1)
    assert watcher.seen == [[], 1, []]


@simulated
async def test_a_follower_waits_through_a_crash_and_ends_with_its_own_system(bank):
    room = await open_room(bank)
    watcher = await watch(room)
    await room.ask(Room.say("line"))
    await bank.crash_and_restart(down_s=200)
    assert watcher.seen == [[], "line", ["line"]]
    await bank.caller.shutdown()
    await watcher.task
    assert isinstance(watcher.error, ActorStopped)


@simulated
async def test_wrong_calls_are_refused_with_their_cure(bank):
    room = await open_room(bank, Studio)
    for call in (Studio.think(), Studio.close_beside()):
        with pytest.raises(Rejected, match="has to be a plain def"):
            await anext(room.follow(call))
    with pytest.raises(ConfigError, match="has to return its reply"):
        await anext(room.follow(Studio.reply_early()))
    with pytest.raises(MessageUnhandled):
        await anext(room.follow("unknown", member="ada"))
    with pytest.raises(ConfigError, match="is no message"):
        room.follow(Room.read)
    with pytest.raises(ConfigError, match="a string of 1 to 512"):
        room.follow(Room.read(), member=7)
    assert await room.ask(Room.list_members()) == []
    with pytest.raises(CodecError):
        await room.ask(Studio.show_a_lock())
