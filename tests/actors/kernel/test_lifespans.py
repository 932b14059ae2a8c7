"""A `started` that yields: when its two parts run, and what becomes of their errors."""

from __future__ import annotations

import asyncio
import functools
import itertools
import logging
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass

import anyio
import pytest

from holon_actors import (
    Actor,
    ActorFailed,
    ActorStopped,
    ActorSystem,
    ActorTerminated,
    ConfigError,
    Directive,
    OneForOne,
    handler,
    remotable,
)
from tests.actors.kernel.scene import everywhere, in_places
from tests.actors.kit import PATIENT, Boom, Heard, virtual
from tests.support.waiting import until

anywhere = in_places("loop", "thread", "process", "remote loop", "remote thread", "remote process")
RESUMES = OneForOne(decide=lambda error: Directive.RESUME)
NEVER_RESTARTS = OneForOne(max_restarts=0)

tenant: ContextVar[str] = ContextVar("tenant", default="nobody")


@remotable
class Holder(Actor):
    """Holds a client whose reader runs in a task group, and notes each step at a probe."""

    def __init__(self, probe):
        self.probe = probe
        self.is_open = False

    async def note(self, text):
        await self.probe.ask(text)

    async def started(self):
        self.is_broken = asyncio.Event()
        self.is_closing = asyncio.Event()
        token = tenant.set("ada")
        try:
            async with anyio.create_task_group() as group:
                group.start_soon(self.read)
                await self.note("open")
                self.is_open = True
                yield
                group.cancel_scope.cancel()
            await self.note("commit")
        except BaseException:
            self.is_closing.set()
            await self.note("rollback")
            raise
        finally:
            self.is_open = False
            tenant.reset(token)

    async def read(self):
        await self.is_broken.wait()
        raise Boom("the server has gone")

    async def stopped(self):
        await self.note("stopped")

    @handler
    def check(self) -> list[object]:
        return [self.is_open, tenant.get()]

    @handler
    def fail(self) -> None:
        raise Boom

    @handler
    async def break_client(self, then_fails: bool = False) -> None:
        self.is_broken.set()
        await self.is_closing.wait()
        if then_fails:
            raise Boom("the client is closed")


@remotable
class ResumingParent(Actor):
    @handler
    def hold(self, probe: object, dispatcher: object) -> object:
        return self.spawn(Holder, probe, dispatcher=dispatcher)


@anywhere
async def test_each_instance_closes_what_it_has_opened_before_the_next_one_starts(scene, place):
    ref = scene.spawn("holder", place, Holder)
    assert await ref.ask(Holder.check()) == [True, "ada"]
    ref.tell(Holder.fail())
    assert await ref.ask(Holder.check()) == [True, "ada"]
    ref.stop()
    await ref.wait_stopped()
    assert await scene.take_notes() == ["open", "stopped", "commit"] * 2


@everywhere
async def test_each_worker_of_a_pool_holds_its_own_client(scene, dispatcher):
    pool = scene.system.spawn_pool(Holder, scene.probe, size=2, dispatcher=dispatcher)
    await scene.noted("open", times=2)
    assert await pool.ask(Holder.check()) == [True, "ada"]
    pool.stop()
    await pool.wait_stopped()
    assert sorted(await scene.take_notes()) == sorted(["open", "stopped", "commit"] * 2)


@everywhere
@pytest.mark.parametrize("way", ["stop at once", "drain", "kill"])
async def test_the_rest_runs_after_each_kind_of_stop(scene, dispatcher, way):
    ref = scene.spawn("holder", dispatcher, Holder)
    if way == "kill":
        await ref.ask(Holder.check())
        ref.kill()
    else:
        ref.stop(drain=way == "drain")
    await ref.wait_stopped()
    notes = await scene.take_notes()
    if way == "kill" and dispatcher == "process":  # The signal may come before the last hook.
        assert notes == ["open", "stopped", "commit"][: len(notes)]
    else:
        assert notes == ["open", "stopped", "commit"]


@anywhere
@pytest.mark.parametrize("then_fails", [False, True], ids=["alone", "with its handler"])
async def test_a_failed_task_group_restarts_even_an_actor_that_would_resume(
    scene, place, then_fails
):
    parent = scene.system.spawn(ResumingParent, supervision=RESUMES)
    ref = await parent.ask(ResumingParent.hold(scene.probe, place))
    failures = Heard(scene.system, ActorFailed)
    ref.tell(Holder.break_client(then_fails))
    assert await ref.ask(Holder.check()) == [True, "ada"]
    assert await scene.take_notes() == ["open", "rollback", "stopped", "open"]
    assert [failure.directive for failure in failures][-1] is Directive.RESTART
    assert sum("TaskGroup" in str(failure.error) for failure in failures) == 1


class Base(Actor):
    """Runs on the loop, and keeps its notes in a list of the test."""

    def __init__(self, notes):
        self.notes = notes

    @asynccontextmanager
    async def transaction(self, name=""):
        self.notes.append(f"open{name}")
        try:
            yield
        except BaseException as error:
            self.notes.append(f"{type(error).__name__}{name}")
            raise
        await asyncio.sleep(0)
        self.notes.append(f"commit{name}")

    async def receive(self, message, sender):
        if message == "fail":
            raise Boom
        if message == "hang":
            await asyncio.Event().wait()
        return message


class Plain(Base):
    async def started(self):
        async with self.transaction():
            yield


class AwaitsSuper(Plain):
    async def started(self):
        await super().started()

    async def restarted(self, error):
        await super().restarted(error)


class ReturnsSuper(Plain):
    def started(self):
        return super().started()


class Managed(Base):
    @asynccontextmanager
    async def started(self):
        async with self.transaction():
            yield


def passed_through(function):
    @functools.wraps(function)
    async def wrapper(self):
        return function(self)

    return wrapper


class Decorated(Base):
    @passed_through
    async def started(self):
        async with self.transaction():
            yield


class Mixin:
    async def started(self):
        async with self.transaction():
            yield


class Mixed(Mixin, Base):
    pass


@dataclass(slots=True)
class Slotted(Base):
    notes: list[str]

    async def started(self):
        async with self.transaction():
            yield


class Nested(Plain):
    async def started(self):
        await super().started()
        async with self.transaction(" inner"):
            yield


async def live_twice(system, cls):
    """Let an actor restart and stop, and return its notes."""
    notes = []
    ref = system.spawn(cls, notes)
    ref.tell("fail")
    await ref.ask("ping")
    ref.stop()
    await ref.wait_stopped()
    return notes


@pytest.mark.parametrize(
    "cls", [Plain, AwaitsSuper, ReturnsSuper, Managed, Decorated, Mixed, Slotted]
)
async def test_each_spelling_opens_and_commits_once_for_each_instance(system, cls):
    assert await live_twice(system, cls) == ["open", "commit"] * 2


async def test_what_has_yielded_last_ends_first(system):
    assert await live_twice(system, Nested) == ["open", "open inner", "commit inner", "commit"] * 2


async def test_a_loop_with_eager_tasks_runs_both_parts(system):
    asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)
    assert await live_twice(system, Nested) == ["open", "open inner", "commit inner", "commit"] * 2


async def end_of(cls, act=lambda ref: ref.stop()):
    """Spawn an actor that is never restarted, call `act`, and return its notes and its end."""
    notes = []
    async with ActorSystem("test", supervision=NEVER_RESTARTS, **PATIENT) as system:
        ends = Heard(system, ActorTerminated)
        ref = system.spawn(cls, notes)
        with suppress(ActorStopped):
            await ref.ask("ping")
        act(ref)
        await ref.wait_stopped()
        return notes, ends[0]


async def test_an_error_of_the_first_part_fails_the_start_and_closes_what_a_base_has_opened():
    class Failing(Plain):
        async def started(self):
            await super().started()
            async with self.transaction(" inner"):
                raise Boom
                yield

    notes, end = await end_of(Failing)
    assert notes == ["open", "open inner", "Boom inner", "commit"]
    assert (end.reason, type(end.error)) == ("failed", Boom)


async def test_an_error_of_the_rest_is_reported_with_that_of_stopped():
    class Failing(Plain):
        async def started(self):
            await super().started()
            yield
            raise KeyError("the rest")

        def stopped(self):
            raise Boom

    notes, end = await end_of(Failing)
    assert notes == ["open", "commit"]
    assert [type(end.error), type(end.error.__context__)] == [KeyError, Boom]


@pytest.mark.parametrize("count", [0, 2])
async def test_a_started_that_yields_never_or_twice_gets_an_error_that_says_so(count):
    class Miscounting(Base):
        async def started(self):
            for _ in range(count):
                yield

    _, end = await end_of(Miscounting)
    assert "must yield exactly once" in end.error.__notes__[0]


@virtual
async def test_a_stopped_that_is_cancelled_cancels_the_yield():
    class Stuck(Nested, shutdown=5):
        async def stopped(self):
            await asyncio.Event().wait()

    notes, end = await end_of(Stuck)
    assert notes == ["open", "open inner", "CancelledError inner", "CancelledError"]
    assert end.reason == "killed"


@virtual
async def test_the_rest_shares_the_time_of_stopped_and_then_gets_a_second_to_clean_up():
    class Slow(Base, shutdown=5):
        async def started(self):
            yield
            try:
                await asyncio.sleep(3)
            finally:
                await asyncio.sleep(0.5)
                self.notes.append(asyncio.get_running_loop().time() - self.stopped_at)

        async def stopped(self):
            self.stopped_at = asyncio.get_running_loop().time()
            await asyncio.sleep(3)

    notes, end = await end_of(Slow)
    assert (notes, end.reason) == ([pytest.approx(5.5)], "killed")


async def test_a_kill_cancels_the_first_part(system):
    class Connecting(Base):
        async def started(self):
            async with self.transaction():
                await asyncio.Event().wait()
                yield

    notes = []
    ref = system.spawn(Connecting, notes)
    await until(lambda: notes)
    ref.kill()
    await ref.wait_stopped()
    assert notes == ["open", "CancelledError"]


class Expiring(Base, shutdown=5):
    """Its block ends by itself after a second, without an error."""

    async def started(self):
        with anyio.move_on_after(1):
            yield
        await self.clean_up()

    async def clean_up(self):
        await asyncio.sleep(2)
        self.notes.append("closed")


@virtual
async def test_a_block_that_ends_quietly_fails_the_actor_and_no_message_starts_meanwhile():
    async with ActorSystem("test", supervision=NEVER_RESTARTS) as system:
        failures = Heard(system, ActorFailed)
        notes = []
        ref = system.spawn(Expiring, notes)
        await asyncio.sleep(2)
        with pytest.raises(ActorStopped):
            await ref.ask("ping")
        assert notes == ["closed"]
        assert "has ended before its actor" in str(failures[0].error)


@virtual
async def test_a_handler_that_waits_for_a_closed_client_gets_the_shutdown_time():
    async with ActorSystem("test", ask_timeout=60) as system:
        began_at = system.loop.time()
        with pytest.raises(ActorStopped):
            await system.spawn(Expiring, []).ask("hang")
        assert system.loop.time() - began_at == pytest.approx(1 + 5)


@virtual
async def test_a_cleanup_that_ignores_its_cancellation_does_not_keep_the_actor_alive():
    may_end = asyncio.Event()

    class Stubborn(Expiring):
        async def clean_up(self):
            while not may_end.is_set():
                with suppress(asyncio.CancelledError):
                    await may_end.wait()

    async with ActorSystem("test", supervision=NEVER_RESTARTS, ask_timeout=60) as system:
        ref = system.spawn(Stubborn, [])
        await asyncio.sleep(2)
        with pytest.raises(ActorStopped):
            await ref.ask("ping")
        may_end.set()


def test_an_actor_does_not_open_its_client_again_when_the_event_loop_ends():
    notes = []
    system = ActorSystem("test", **PATIENT)

    async def leave_the_system_open():
        await system.spawn(Plain, notes).ask("ping")

    asyncio.run(leave_the_system_open())
    system._dispatcher.close()  # This ends the thread of the watchdog.
    assert notes == ["open", "CancelledError"]


async def test_an_exit_stack_across_two_hooks_gets_an_error_that_points_to_yield():
    @asynccontextmanager
    async def as_tenant():
        token = tenant.set("ada")
        yield
        tenant.reset(token)

    class Stacking(Base):
        async def started(self):
            self.stack = AsyncExitStack()
            await self.stack.enter_async_context(as_tenant())

        async def stopped(self):
            await self.stack.aclose()

    _, end = await end_of(Stacking)
    assert "`yield` in `started`" in end.error.__notes__[0]


def sync_generator(self, *args):
    self.notes.append("ran")
    yield


async def async_generator(self, *args):
    self.notes.append("ran")
    yield


def returns_generator(self, *args):
    return sync_generator(self)


def returns_async_generator(self, *args):
    return async_generator(self)


def returns_context_manager(self, *args):
    return self.transaction()


@pytest.mark.parametrize(
    ("name", "hook"),
    [
        ("started", sync_generator),
        *itertools.product(
            ["stopped", "restarting", "restarted"], [sync_generator, async_generator]
        ),
    ],
)
def test_any_other_hook_with_a_yield_is_refused(name, hook):
    with pytest.raises(ConfigError, match=f"Old.{name} would never run"):
        type("Old", (Base,), {name: hook})


@pytest.mark.parametrize(
    ("name", "hook"),
    [
        ("started", returns_generator),
        ("started", returns_async_generator),
        ("started", returns_context_manager),
        ("stopped", returns_generator),
    ],
)
async def test_what_a_hook_returns_is_ignored(system, caplog, name, hook):
    cls = type("Old", (Base,), {name: hook})
    assert await live_twice(system, type("Derived", (cls,), {})) == []
    assert not [record for record in caplog.records if record.levelno == logging.WARNING]
