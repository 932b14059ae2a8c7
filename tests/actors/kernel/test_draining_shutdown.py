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
    Supervisor,
    blocking,
    flow,
)
from tests.actors.kernel.couriers import Clerk
from tests.actors.kernel.scene import in_places
from tests.actors.kit import Boom, Collector, Scripted, virtual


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


@virtual
async def test_the_first_call_decides_whether_a_shutdown_drains():
    written = []
    async with ActorSystem() as system:
        tell_all(system.spawn(Writer, written), range(5))
        await asyncio.gather(system.shutdown(), system.shutdown(drain=True))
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
