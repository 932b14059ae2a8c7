"""Who the members of a key are, and when its hook runs."""

import asyncio
from unittest import mock

import pytest

from holon_actors import ClusterClient, Rejected, StoredActor, handler
from tests.stored.kit import find_outcome, simulated
from tests.stored.live.rooms import Room, Talk, Watcher, watch

pytestmark = pytest.mark.slow


class Lobby(Room):
    calls = None  # Each test has its own list.

    def members_changed(self):
        self.calls.append(self.members)
        if "bug" in self.members:
            raise RuntimeError("a bug")

    @handler
    def take_seat(self, user: str) -> list[str]:
        if user not in self.members and len(self.members) >= 2:
            raise Rejected("full")
        return []


class SlowLobby(Lobby):
    async def members_changed(self):
        await asyncio.sleep(0.1)
        super().members_changed()


class Hall(Room):
    def members_changed(self):
        self.broadcast(self.members)

    @handler
    async def work(self) -> None:
        await asyncio.sleep(2)


class BrokenLobby(Lobby):
    starts = None

    def started(self):
        self.starts.append(self.key)
        if len(self.starts) > 1:
            raise RuntimeError("no database")


@pytest.fixture
def calls():
    with mock.patch.object(Lobby, "calls", []):
        yield Lobby.calls


async def open_lobby(bank, cls=Lobby):
    await bank.host(cls)
    await asyncio.sleep(5)
    return bank.ref(cls)


def open_client(bank):
    return ClusterClient(store=bank.sim.store(), system=bank.sim.node("web", bind=None))


@pytest.mark.parametrize("cls", [Lobby, SlowLobby])
@simulated
async def test_two_tabs_are_one_member_that_leaves_with_the_last(bank, calls, cls):
    lobby = await open_lobby(bank, cls)
    tabs = [await watch(lobby, member=name) for name in ("bob", "ada", None, "ada")]
    for tab in reversed(tabs):
        tab.task.cancel()
        await asyncio.sleep(0.5)
    assert calls == [["bob"], ["ada", "bob"], ["bob"], []]


@simulated
async def test_a_member_with_two_tabs_in_one_process_outlasts_the_first(bank):
    room = await open_lobby(bank, Room)
    first_tab = await watch(room, member="ada")
    await watch(room, member="ada")
    first_tab.task.cancel()
    await asyncio.sleep(0.5)
    assert await room.ask(Room.list_members()) == ["ada"]


@simulated
async def test_a_refused_follower_never_joins(bank, calls):
    lobby = await open_lobby(bank)
    players = [await watch(lobby, Lobby.take_seat(name), name) for name in ("ada", "bob", "eve")]
    assert isinstance(players[2].error, Rejected)
    assert calls == [["ada"], ["ada", "bob"]]


@simulated
async def test_a_rush_takes_only_the_free_seats_and_keeps_them_at_a_gap(bank, calls):
    lobby = await open_lobby(bank)
    players = {name: Watcher(lobby, Lobby.take_seat(name), name) for name in "abcde"}
    await asyncio.sleep(2)
    await lobby.ask(Room.ban("nobody"))
    await asyncio.sleep(2)
    seated = [name for name, player in players.items() if player.error is None]
    assert len(seated) == 2
    assert calls[-1] == seated


@simulated
async def test_the_hook_corrects_a_snapshot_between_the_two_tabs_of_a_reload(bank):
    host = await bank.host(Hall)
    await asyncio.sleep(5)
    hall = bank.ref(Hall)
    old_tab = await watch(host.cluster.ref(Hall, "ada"), Room.list_members(), "bob")
    hall.tell(Hall.work())
    new_tab = Watcher(hall, Room.list_members(), "bob")
    await asyncio.sleep(0.5)
    old_tab.task.cancel()
    await asyncio.sleep(5)
    assert new_tab.seen == [[], ["bob"]]


@simulated
async def test_a_follower_that_ends_during_its_first_snapshot_does_not_stay(bank, calls):
    lobby = await open_lobby(bank)
    await watch(lobby)
    with bank.holding_commits():
        lobby.tell(Room.say("line"))
        hasty = Watcher(lobby, member="ada")
        await asyncio.sleep(0.2)
        hasty.task.cancel()
    await asyncio.sleep(1)
    assert calls == [["ada"], []]


@pytest.mark.parametrize("cls", [Lobby, SlowLobby])
@simulated
async def test_the_hook_runs_for_each_new_object_unless_it_has_failed(bank, calls, cls):
    lobby = await open_lobby(bank, cls)
    await watch(lobby, member="ada")
    await find_outcome(lobby.ask(Room.say("undone", fails=True)))
    await watch(lobby, member="bug")
    await asyncio.sleep(30)
    assert calls == [["ada"], ["ada"], ["ada", "bug"]]


@simulated
async def test_a_crash_of_the_host_makes_nobody_leave(bank, calls):
    lobby = await open_lobby(bank)
    await watch(lobby, member="ada")
    await watch(open_client(bank).ref(Lobby, "ada"), member="bob")
    calls.clear()
    await bank.crash_and_restart()
    assert calls == [["ada", "bob"]]


@pytest.mark.parametrize(("fault", "within_s"), [("crash", 10), ("pause", 40)])
@simulated
async def test_the_members_of_a_silent_process_leave(bank, calls, fault, within_s):
    await open_lobby(bank)
    await watch(open_client(bank).ref(Lobby, "ada"), member="ada")
    getattr(bank.sim, fault)("web")
    await asyncio.sleep(within_s)
    assert calls == [["ada"], []]
    if fault == "pause":
        bank.sim.resume("web")
        await asyncio.sleep(10)
        assert calls[-1] == ["ada"]


@simulated
async def test_the_members_of_a_client_leave_when_it_closes(bank, calls):
    await open_lobby(bank)
    client = open_client(bank)
    watcher = await watch(client.ref(Lobby, "ada"), member="ada")
    await client.close()
    await watcher.task
    await asyncio.sleep(0.5)
    assert calls == [["ada"], []]


@simulated
async def test_the_hook_starts_an_actor_that_keeps_failing_ever_more_rarely(bank, calls):
    with mock.patch.object(BrokenLobby, "starts", []) as starts:
        lobby = await open_lobby(bank, BrokenLobby)
        watcher = await watch(lobby, member="ada")
        await lobby.ask(Room.rest())
        watcher.task.cancel()
        await asyncio.sleep(300)
        assert 3 < len(starts) < 15
        starts.clear()
        await asyncio.sleep(61)
    assert calls == [["ada"], []]


def test_a_class_may_use_the_names_for_something_else():
    class Mailing:
        def broadcast(self, text):
            return [f"{name}: {text}" for name in self.members]

    class Club(StoredActor[Talk], Mailing):
        def __init__(self, key):
            self.members = ["ada"]

    assert Club("chess").broadcast("hi") == ["ada: hi"]
