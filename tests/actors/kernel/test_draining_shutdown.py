"""`shutdown(drain=True)`: the user's actors handle their backlog, the newest actor first."""

import asyncio

import pytest

from holon_actors import (
    Actor,
    ActorSystem,
    Child,
    DurableEngine,
    Engine,
    OneForAll,
    Remote,
    Supervisor,
    blocking,
    flow,
    handler,
    remotable,
)
from holon_actors.actors.kernel.inspection.log import KernelLog
from holon_actors.testing import Simulation
from tests.actors.kernel.couriers import Clerk
from tests.actors.kernel.scene import in_places, start_ask
from tests.actors.kit import Boom, Collector, Scripted, virtual
from tests.actors.placement.kit import Scene


class Writer(Actor):
    """Takes a second for each line. With `depth`, a child writes it instead."""

    def __init__(self, written, depth=0):
        self.written = written
        self.child = self.spawn(Writer, written, depth - 1) if depth else None

    async def receive(self, line, sender):
        if self.child is not None:
            self.child.tell(line)
            return
        await asyncio.sleep(10_000 if line == "hang" else 1)
        if line == "bad":
            raise Boom
        self.written.append(line)


@remotable
class Napper(Actor):
    @handler(concurrent=3)
    async def nap(self) -> None:
        await asyncio.sleep(10_000)


def tell_all(ref, messages):
    for message in messages:
        ref.tell(message)


@in_places("loop", "thread", "process", "remote loop")
async def test_an_older_actor_gets_all_that_a_newer_one_has_left_to_send(place, scene):
    tell_all(scene.spawn("clerk", place, Clerk), map(Clerk.deliver, "abc"))
    report = await scene.system.shutdown(60, drain=True)
    assert scene.notes == ["ended a", "ended b", "ended c", "last hook"]
    assert "/user/clerk" in report.stopped


@virtual
async def test_only_the_timeout_limits_the_backlog_of_a_supervised_tree():
    written = []
    async with ActorSystem() as system:
        system.spawn(Supervisor, [Child(Writer, written, 2, name="writer")], name="app")
        await asyncio.sleep(0)
        tell_all(system.lookup("/user/app/writer"), ["bad", *range(30)])
        assert (await system.shutdown(60, drain=True)).abandoned == ()
    assert written == list(range(30))


@virtual
async def test_a_handler_that_hangs_holds_up_a_restart_no_longer_than_usual():
    written = []
    async with ActorSystem(supervision=OneForAll()) as system:
        system.spawn(Writer, written).tell("hang")
        tell_all(system.spawn(Writer, written), ["bad", "good"])
        await system.shutdown(60, drain=True)
    assert written == ["good"]


@pytest.mark.parametrize("routing", ["round-robin", "first-free"])
@virtual
async def test_the_workers_of_a_pool_drain_at_once_and_with_their_children(routing):
    written = []
    async with ActorSystem() as system:
        tell_all(system.spawn_pool(Writer, written, 1, size=4, routing=routing), range(12))
        await system.shutdown(4, drain=True)
    assert sorted(written) == list(range(12))


@virtual
async def test_at_the_timeout_one_warning_counts_the_lost_messages(caplog):
    written = []
    async with ActorSystem() as system:
        for name in ("old", "new"):
            tell_all(system.spawn(Writer, written, name=name), range(20))
        report = await system.shutdown(12.5, drain=True)
    assert report.abandoned == ("/user/new", "/user/old")
    assert len(written) == 24
    (warning,) = caplog.messages
    assert warning.endswith("messages lost: 16")


class Batcher(Actor):
    """Sends its lines to the writer only when it stops."""

    def __init__(self, writer):
        self.writer = writer
        self.lines = []

    def receive(self, line, sender):
        self.lines.append(line)

    def stopped(self):
        tell_all(self.system.ref(f"holon://app{self.writer}"), self.lines)


@pytest.mark.parametrize("parent", ["/user", "/user/top"])
@virtual
async def test_after_the_timeout_the_idle_actors_still_stop_in_order(parent, caplog):
    written = []
    actors = {
        "writer": (Collector, written),
        "batcher": (Batcher, f"{parent}/writer"),
        "stuck": (Writer, []),
    }
    async with ActorSystem("app") as system:
        if parent == "/user":
            for name, arguments in actors.items():
                system.spawn(*arguments, name=name)
        else:
            children = [Child(*arguments, name=name) for name, arguments in actors.items()]
            system.spawn(Supervisor, children, name="top")
            await asyncio.sleep(1)
        tell_all(system.lookup(f"{parent}/batcher"), range(5))
        tell_all(system.lookup(f"{parent}/stuck"), ["hang", "unread"])
        report = await system.shutdown(3, drain=True)
    assert written == list(range(5))
    assert report.abandoned == (f"{parent}/stuck",)
    (warning,) = caplog.messages
    assert warning.endswith("messages lost: 2")


@virtual
async def test_the_actors_that_an_overdue_drain_has_not_reached_save_their_state_at_once():
    saved = []

    class Saver(Actor):
        async def stopped(self):
            await asyncio.sleep(0.8)
            saved.append(self.address.name)

    async with ActorSystem() as system:
        system.spawn(Supervisor, [Child(Saver, name=name) for name in "abcd"])
        for name in "ef":
            system.spawn(Saver, name=name)
        system.spawn(Writer, []).tell("hang")
        await system.shutdown(3, drain=True)
    assert sorted(saved) == list("abcdef")


@virtual
async def test_the_warning_at_the_timeout_counts_stashes_and_what_last_hooks_send(caplog):
    async with ActorSystem("app") as system:
        system.spawn(Writer, [], name="stuck").tell("hang")
        hoarder = system.spawn(Scripted, lambda me, message, sender: me.stash())
        tell_all(hoarder, range(10))
        hoarded_ask = start_ask(hoarder, "question")
        tell_all(system.spawn(Batcher, "/user/stuck"), range(100))
        system.spawn(Writer, []).tell("hang")
        await system.shutdown(3, drain=True)
        await asyncio.gather(hoarded_ask, return_exceptions=True)
    (warning,) = caplog.messages
    assert warning.endswith("messages lost: 113")


@pytest.mark.parametrize("is_remote", [False, True])
def test_the_warning_at_the_timeout_counts_calls_wherever_they_run(is_remote, monkeypatch):
    counts = []
    # A simulation writes no log.
    monkeypatch.setattr(KernelLog, "drain_overdue", lambda log, lost: counts.append(lost))

    async def main(sim):
        home = await Scene(sim).start("host")
        napper = home.spawn(Napper, dispatcher=Remote() if is_remote else "loop")
        ask = start_ask(napper, Napper.nap())
        tell_all(napper, [Napper.nap()] * 9)
        await home.shutdown(4, drain=True)
        await asyncio.gather(ask, return_exceptions=True)

    Simulation(seed=1).run(main)
    assert counts == [10]


@virtual
async def test_a_drain_that_ends_in_time_warns_of_messages_for_stopped_actors(caplog):
    async with ActorSystem("app") as system:
        tell_all(system.spawn(Batcher, "/user/writer"), range(7))
        system.spawn(Writer, [], name="writer")
        assert (await system.shutdown(60, drain=True)).abandoned == ()
    (warning,) = caplog.messages
    assert warning.endswith("beginning with int to /user/writer; messages lost: 7")


@virtual
async def test_ticks_loops_and_notifications_of_groups_are_no_loss(caplog):
    async def keep_busy(me, message, sender):
        await asyncio.sleep(1)
        me.tell(me.ref, "again")

    class Lobby(Actor):
        def started(self):
            self.schedule(0.1, "tick", every=0.1)
            self.system.groups.subscribe("players", self.ref)
            self.system.groups.join("players", self.spawn(Collector, []))

        async def receive(self, message, sender):
            await asyncio.sleep(1)

    async with ActorSystem() as system:
        system.spawn(Lobby)
        system.spawn(Scripted, keep_busy).tell("start")
        await asyncio.sleep(3)
        await system.shutdown(60, drain=True)
    assert not caplog.messages


@virtual
async def test_the_first_call_decides_whether_a_shutdown_drains():
    written = []
    async with ActorSystem() as system:
        tell_all(system.spawn(Writer, written), range(5))
        await asyncio.gather(system.shutdown(drain=False), system.shutdown(drain=True))
    assert written == [0]


@flow
async def double(number: int) -> int:
    return 2 * number


@pytest.mark.parametrize("is_durable", [False, True])
async def test_an_engine_that_is_newer_than_its_user_serves_until_the_end(system, is_durable):
    results = []

    async def handle(me, number, sender):
        results.append(await engine.execute(double, number))

    user = system.spawn(Scripted, handle)
    engine = (
        DurableEngine(":memory:", flows=[double], system=system)
        if is_durable
        else Engine(system=system)
    )
    async with engine:
        tell_all(user, range(3))
        await system.shutdown(60, drain=True)
    assert results == [0, 2, 4]


def test_the_blocking_api_drains_too():
    seen = []
    with blocking.ActorSystem() as system:
        tell_all(system.spawn(Collector, seen, dispatcher="thread"), range(500))
        system.shutdown(60, drain=True)
    assert seen == list(range(500))


@virtual
async def test_a_subclass_keeps_its_own_flag_for_draining():
    class Server(ActorSystem):
        async def shutdown(self, timeout=10.0):
            self._is_draining = True
            return await super().shutdown(timeout)

    async with Server() as server:
        server.spawn(Actor)
    assert server._is_draining
