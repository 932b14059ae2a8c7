"""An actor that holds a client across the `yield` of `started`, and loses it or cannot close it."""

from __future__ import annotations

import asyncio
import itertools
import logging
import math
from contextlib import suppress

import anyio
import pytest

from holon_actors import (
    Actor,
    ActorFailed,
    ActorSystem,
    Backoff,
    Child,
    Directive,
    OneForAll,
    OneForOne,
    RestForOne,
    Supervisor,
    handler,
    remotable,
)
from tests.actors.kernel.scene import everywhere, in_places
from tests.actors.kit import PATIENT, Boom, Heard, virtual

anywhere = in_places("loop", "thread", "process", "remote loop", "remote thread", "remote process")


def resume_unless_bug(error):
    return Directive.RESTART if isinstance(error, Boom) else Directive.RESUME


RESUMES = OneForOne(decide=resume_unless_bug)


@remotable
class Server(Actor):
    """Refuses as many connections as it is told to, and numbers those that it accepts."""

    def __init__(self, refusals=0):
        self.refusals = refusals
        self.accepted = 0

    @handler
    def refuse(self, count: int) -> None:
        self.refusals = count

    @handler
    def connect(self) -> int | None:
        if self.refusals:
            self.refusals -= 1
            return None
        self.accepted += 1
        return self.accepted


@remotable
class Careless(Actor):
    """Enters the task group of its reader by hand, and leaves it only after a regular `yield`."""

    def __init__(self, server):
        self.server = server
        self.connection = None

    async def started(self):
        self.connection = await self.server.ask(Server.connect())
        if self.connection is None:
            raise ConnectionRefusedError
        self.is_broken = asyncio.Event()
        self.has_failed = asyncio.Event()
        group = await asyncio.TaskGroup().__aenter__()
        reader = group.create_task(self.read())
        reader.add_done_callback(lambda _: self.has_failed.set())
        yield
        reader.cancel()
        await group.__aexit__(None, None, None)

    async def read(self):
        await self.is_broken.wait()
        raise ConnectionResetError

    @handler
    async def break_client(self) -> None:
        self.is_broken.set()
        await self.has_failed.wait()

    @handler
    def get_connection(self) -> int | None:
        return self.connection


@remotable
class Parent(Actor):
    @handler
    def hold(self, server: object, dispatcher: object) -> object:
        return self.spawn(Careless, server, dispatcher=dispatcher)


@anywhere
@pytest.mark.parametrize("strategy", [OneForOne(), RESUMES], ids=["restart", "resume"])
async def test_an_actor_connects_again_after_a_task_group_that_it_never_leaves_has_failed(
    scene, place, strategy
):
    server = scene.system.spawn(Server)
    parent = scene.system.spawn(Parent, supervision=strategy)
    ref = await parent.ask(Parent.hold(server, place))
    assert await ref.ask(Careless.get_connection()) == 1
    failures = Heard(scene.system, ActorFailed)

    await server.ask(Server.refuse(1))
    ref.tell(Careless.break_client())

    assert await ref.ask(Careless.get_connection()) == 2
    assert [failure.directive for failure in failures] == [Directive.RESTART] * 2
    assert "`async with`, or closing it in a `finally` block" in str(failures[0].error)
    assert isinstance(failures[1].error, ConnectionRefusedError)


@everywhere
async def test_a_resuming_pool_restarts_the_workers_whose_first_connection_is_refused(
    scene, dispatcher
):
    server = scene.system.spawn(Server, refusals=2)
    pool = scene.system.spawn_pool(
        Careless, server, size=2, dispatcher=dispatcher, supervision=RESUMES
    )
    connections = await asyncio.gather(*(pool.ask(Careless.get_connection()) for _ in range(4)))
    assert set(connections) <= {1, 2}


class Account(Careless):
    def __init__(self, key, server):
        super().__init__(server)


@virtual
async def test_a_key_connects_again_after_its_client_has_failed():
    async with ActorSystem("test", **PATIENT) as system:
        server = system.spawn(Server)
        system.cluster.host(Account, server)
        account = system.cluster.ref(Account, "ada")
        assert await account.ask(Account.get_connection()) == 1
        await server.ask(Server.refuse(1))
        await account.ask(Account.break_client())
        assert await account.ask(Account.get_connection()) == 2


class Base(Actor):
    """Notes the time of each of its starts in a list of the test."""

    def __init__(self, starts):
        self.starts = starts
        starts.append(asyncio.get_running_loop().time())

    def receive(self, message, sender):
        if message == "bug":
            raise Boom
        if message == "bad":
            raise KeyError
        return message


class Refused(Base):
    async def started(self):
        raise ConnectionRefusedError
        yield


class Dropped(Base):
    async def started(self):
        with anyio.move_on_after(0):
            yield


class Holding(Base):
    async def started(self):
        yield


class RefusedAfterBase(Holding):
    async def started(self):
        await super().started()
        raise ConnectionRefusedError
        yield


class Escalating(Actor):
    def __init__(self, cls, starts):
        self.spawn(cls, starts)


def find_pauses(starts):
    return [round(later - earlier, 3) for earlier, later in itertools.pairwise(starts)]


@virtual
@pytest.mark.parametrize("cls", [Refused, Dropped, RefusedAfterBase])
@pytest.mark.parametrize(
    ("backoff", "pauses"),
    [(None, [0, 0, 1, 1, 1]), (Backoff(initial=0.125, jitter=0), [0.125, 0.25, 1, 1, 2])],
)
async def test_reconnects_follow_the_backoff_and_wait_a_second_beyond_the_limit(
    cls, backoff, pauses
):
    strategy = OneForOne(decide=resume_unless_bug, max_restarts=2, window=60, backoff=backoff)
    async with ActorSystem("test", supervision=strategy) as system:
        starts = []
        ref = system.spawn(cls, starts)
        await asyncio.sleep(10)
        assert find_pauses(starts)[:5] == pauses
        assert ref.is_alive


@virtual
async def test_a_child_whose_parent_resumes_after_its_escalation_does_not_reconnect_in_a_hot_loop():
    escalates = OneForOne(max_restarts=1, decide=lambda error: Directive.ESCALATE)
    async with ActorSystem("test", supervision=RESUMES) as system:
        starts = []
        system.spawn(Escalating, Refused, starts, supervision=escalates)
        await asyncio.sleep(3.5)
        assert find_pauses(starts) == [0, 1, 1, 1]


class Counter(Actor):
    def __init__(self, first_ref):
        self.count = 0
        if not first_ref.done():
            first_ref.set_result(self.ref)

    def receive(self, message, sender):
        self.count += 1
        return self.count


async def check_that_the_sibling_serves(system, kind, *, is_later, dispatcher="loop"):
    server = system.spawn(Server, refusals=math.inf)
    first_ref = asyncio.get_running_loop().create_future()
    failures = asyncio.Queue()
    system.events.subscribe(ActorFailed, failures.put_nowait)
    children = [Child(Careless, server, dispatcher=dispatcher), Child(Counter, first_ref)]
    strategy = kind(decide=resume_unless_bug, max_restarts=1)
    system.spawn(Supervisor, children if is_later else children[::-1], strategy, math.inf)

    counter = await asyncio.wait_for(first_ref, 60)
    for count in (1, 2, 3):
        await failures.get()
        assert await counter.ask("count", 60) == count


@virtual
@pytest.mark.parametrize("kind", [OneForOne, OneForAll, RestForOne])
@pytest.mark.parametrize("is_later", [True, False], ids=["later", "earlier"])
async def test_the_sibling_of_a_resuming_actor_that_never_connects_keeps_serving(kind, is_later):
    async with ActorSystem("test") as system:
        await check_that_the_sibling_serves(system, kind, is_later=is_later)


@everywhere
async def test_that_sibling_serves_wherever_the_actor_runs(scene, dispatcher):
    await check_that_the_sibling_serves(
        scene.system, OneForAll, is_later=True, dispatcher=dispatcher
    )


@virtual
async def test_an_outage_does_not_use_up_the_restarts_for_bugs():
    class Recovering(Base):
        async def started(self):
            if len(self.starts) < 6:
                raise ConnectionRefusedError
            yield

    async with ActorSystem("test", supervision=RESUMES, **PATIENT) as system:
        starts = []
        ref = system.spawn(Recovering, starts)
        for _ in range(RESUMES.max_restarts):
            ref.tell("bug")
        assert await ref.ask("ping") == "ping"
        assert len(starts) == 6 + RESUMES.max_restarts


class FailsWithoutYield(Base):
    async def started(self):
        raise ConnectionRefusedError


class CatchesRefusal(Base):
    async def started(self):
        with suppress(ConnectionRefusedError):
            raise ConnectionRefusedError
        yield


class FailsAfterBase(Holding):
    async def started(self):
        await super().started()
        raise KeyError


class CatchesRefusalOfBase(Refused):
    async def started(self):
        with suppress(ConnectionRefusedError):
            await super().started()


@virtual
@pytest.mark.parametrize(
    "cls", [Base, Holding, FailsWithoutYield, CatchesRefusal, FailsAfterBase, CatchesRefusalOfBase]
)
async def test_resume_keeps_an_instance_that_lacks_no_client(cls):
    async with ActorSystem("test", supervision=RESUMES) as system:
        starts = []
        ref = system.spawn(cls, starts)
        ref.tell("bad")
        assert await ref.ask("ping") == "ping"
        assert len(starts) == 1


class Borrower(Actor):
    def __init__(self, connection):
        self.connection = connection

    async def started(self):
        async with self.connection:
            yield


class Lender(Base, shutdown=20):
    """Its close waits for a connection, which a pipe or a child holds."""

    def __init__(self, holder, is_released):
        self.holder = holder
        self.is_released = is_released
        self.connection = asyncio.Lock()

    async def started(self):
        if self.holder == "pipe":
            listening = asyncio.create_task(self.listen())
            self.pipe_to_self(listening)
            release = listening.cancel
        else:
            release = self.spawn(Borrower, self.connection, name="borrower").stop
        await asyncio.sleep(0.1)  # The holder takes the connection meanwhile.
        yield
        if self.is_released:
            release()
        await self.connection.acquire()

    async def listen(self):
        async with self.connection:
            await asyncio.Event().wait()


def find_warnings(caplog):
    return [record.message for record in caplog.records if record.levelno == logging.WARNING]


@virtual
@pytest.mark.parametrize(
    ("holder", "name"),
    [("pipe", "pipes still run: Lender.listen;"), ("child", "/lender/borrower;")],
)
async def test_a_warning_names_what_may_keep_a_client_from_closing(caplog, holder, name):
    async with ActorSystem("test") as system:
        ref = system.spawn(Lender, holder, is_released=False, name="lender")
        await ref.ask("ping")
        ref.tell("bug")
        await asyncio.sleep(4.9)
        assert find_warnings(caplog) == []
        await asyncio.sleep(10)
        [warning] = find_warnings(caplog)
        assert name in warning
        assert "after the `yield`" in warning


@virtual
@pytest.mark.parametrize("holder", ["pipe", "child"])
async def test_the_remedy_of_that_warning_closes_the_client_at_once(caplog, holder):
    async with ActorSystem("test") as system:
        ref = system.spawn(Lender, holder, is_released=True)
        ref.tell("bug")
        assert await ref.ask("ping", timeout=1) == "ping"
        await asyncio.sleep(10)
    assert find_warnings(caplog) == []


@virtual
async def test_the_rest_may_wait_for_a_pipe_beyond_that_warning():
    class Flushing(Base):
        async def started(self):
            is_flushed = asyncio.Event()
            self.pipe_to_self(self.flush(is_flushed))
            yield
            await is_flushed.wait()

        async def flush(self, is_flushed):
            await asyncio.sleep(8)
            self.starts.append("flushed")
            is_flushed.set()

    async with ActorSystem("test") as system:
        notes = []
        ref = system.spawn(Flushing, notes)
        await ref.ask("ping")
        ref.stop()
        await ref.wait_stopped()
        assert notes[-1] == "flushed"
