"""Races and rare cases in supervision trees, each in its smallest form."""

import asyncio
import math
from contextlib import suppress
from contextvars import ContextVar

import pytest

from holon_actors import (
    Actor,
    ActorSystem,
    Backoff,
    Bounded,
    Child,
    Directive,
    OneForAll,
    OneForOne,
    RestForOne,
    Supervisor,
    Terminated,
)
from holon_actors.testing import simulated
from tests.support.soak import runs

in_simulation = simulated(seeds=runs(200, quick=2), shrink_s=0.0, check_determinism=False)


class Runner(Actor):
    """Calls each message with itself as the argument."""

    def receive(self, message, sender):
        return message(self) if callable(message) else None


class Starter(Runner):
    """Logs when it is built and when it is ready."""

    def __init__(self, log, start_s=0.0):
        self.entries, self.start_s = log, start_s
        self.entries.append(f"{self.ref.path[-1]} built")

    async def started(self):
        await asyncio.sleep(self.start_s)
        self.entries.append(f"{self.ref.path[-1]} ready")


def fail(actor):
    raise ValueError("intended")


async def ignore_cancellations(seconds):
    now = asyncio.get_running_loop().time
    until = now() + seconds
    while now() < until - 1e-6:
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(until - now())


async def spawn_child(parent, cls=Runner, **options):
    return await parent.ask(lambda actor: actor.spawn(cls, **options))


def always(directive):
    return OneForOne(decide=lambda error: directive)


# --- order ---


@pytest.mark.parametrize("strategy", [OneForOne(), RestForOne()], ids=["one", "rest"])
@in_simulation
async def test_a_child_that_is_stopped_before_its_first_start_keeps_its_place(sim, strategy):
    system, log = sim.node("n"), []
    children = [Child(Starter, log, 1.0, name=name) for name in "abc"]
    system.spawn(Supervisor, children, strategy, name="top")
    await asyncio.sleep(0.5)
    system.lookup("/user/top/c").stop()
    await asyncio.sleep(10)
    assert log == ["a built", "a ready", "b built", "b ready", "c built", "c ready"]


@in_simulation
async def test_an_outer_supervisor_waits_for_the_successor_of_a_stopped_grandchild(sim):
    system, log = sim.node("n"), []
    a, b, c = (Child(Starter, log, 1.0, name=name) for name in "abc")
    system.spawn(Supervisor, [Child(Supervisor, [a, b], name="inner"), c], name="top")
    await asyncio.sleep(0.5)
    system.lookup("/user/top/inner/b").stop()
    await asyncio.sleep(10)
    assert log == ["a built", "a ready", "b built", "b ready", "c built", "c ready"]


@in_simulation
async def test_a_child_that_is_stopped_during_a_backoff_starts_after_the_earlier_ones(sim):
    system, log = sim.node("n"), []
    children = [Child(Starter, log, name=name) for name in "ab"]
    strategy = RestForOne(backoff=Backoff(4.0, factor=1.0, jitter=0.0))
    system.spawn(Supervisor, children, strategy, name="top")
    await asyncio.sleep(1)
    log.clear()
    system.lookup("/user/top/a").tell(fail)
    await asyncio.sleep(1)
    system.lookup("/user/top/b").stop()
    await asyncio.sleep(2)
    assert log == []
    await asyncio.sleep(3)
    assert log == ["a built", "a ready", "b built", "b ready"]


@in_simulation
async def test_a_stopping_grandchild_gets_the_reply_of_a_healthy_actor_before_it(sim):
    top = sim.node("n").spawn(Runner, supervision=OneForAll())
    healthy, failing = await spawn_child(top), await spawn_child(top)
    grandchild = await spawn_child(failing)
    healthy.tell(lambda actor: asyncio.sleep(2))
    asked = asyncio.create_task(grandchild.ask(lambda actor: actor.ask(healthy, lambda _: "yes")))
    await asyncio.sleep(1)
    failing.tell(fail)
    assert await asked == "yes"


@in_simulation
async def test_a_child_restarts_for_the_last_handler_of_its_stopping_parent(sim):
    async def retry(actor):
        actor.stop()
        with suppress(ValueError):
            await actor.ask(child, fail)
        return await actor.ask(child, lambda _: "again")

    parent = sim.node("n").spawn(Runner)
    child = await spawn_child(parent)
    assert await parent.ask(retry, timeout=60) == "again"


@in_simulation
async def test_a_child_gets_its_whole_start_timeout_while_an_outer_supervisor_waits_too(sim):
    class FailsFirst(Starter):
        async def started(self):
            raise ValueError("intended")

        async def restarted(self, error):
            await super().started()

    log = []
    children = [Child(FailsFirst, log, 8.0, name="a"), Child(Starter, log, name="b")]
    inner = Child(Supervisor, children, OneForAll(backoff=Backoff(4.0, jitter=0.0)))
    sim.node("n").spawn(Supervisor, [inner, Child(Runner)])
    await asyncio.sleep(30)
    assert log == ["a built", "a built", "a ready", "b built", "b ready"]


# --- escalation ---


@simulated(seeds=runs(200, quick=20), shrink_s=0.0, check_determinism=False)
async def test_a_child_may_escalate_between_two_steps_of_its_parents_restart(sim):
    parent = sim.node("n").spawn(Runner, supervision=always(Directive.ESCALATE))
    child = await spawn_child(parent)
    parent.tell(fail)
    for _ in range(sim.draw("turns", 6)):
        await asyncio.sleep(0)
    child.tell(fail)
    await asyncio.sleep(1)
    assert await parent.ask(lambda actor: actor.children) == ()


@pytest.mark.parametrize("levels", [0, 1])
@in_simulation
async def test_an_instance_whose_handler_was_abandoned_restarts_instead_of_resuming(sim, levels):
    parent = sim.node("n").spawn(Runner, supervision=always(Directive.RESUME))
    for _ in range(levels + 1):
        parent = await spawn_child(parent, supervision=always(Directive.ESCALATE))
    child = await spawn_child(parent)
    old = await parent.ask(lambda actor: actor)
    parent.tell(lambda actor: ignore_cancellations(30))
    await asyncio.sleep(1)
    child.tell(fail)
    assert await parent.ask(lambda actor: actor, timeout=20) is not old
    await asyncio.sleep(30)


# --- what an instance owns ---


@pytest.mark.parametrize("is_unstashed", [False, True])
@in_simulation
async def test_a_stashed_signal_about_a_child_does_not_reach_the_new_instance(sim, is_unstashed):
    class Stasher(Runner):
        def receive(self, message, sender):
            if isinstance(message, Terminated):
                receivers.append(self)
                self.stash()
            return super().receive(message, sender)

    def unstash_and_fail(actor):
        actor.unstash_all()
        fail(actor)

    receivers = []
    parent = sim.node("n").spawn(Stasher)
    child = await spawn_child(parent)
    await parent.ask(lambda actor: actor.watch(child))
    child.stop()
    await asyncio.sleep(1)
    parent.tell(unstash_and_fail if is_unstashed else fail)
    await asyncio.sleep(1)
    assert len(receivers) == 1


async def test_a_handler_sees_the_variable_of_an_async_one_that_has_failed_without_waiting():
    variable, seen = ContextVar("variable", default="unset"), []

    async def set_and_fail(actor):
        variable.set("set")
        fail(actor)

    async with ActorSystem(supervision=always(Directive.RESUME)) as system:
        actor = system.spawn(Runner)
        actor.tell(set_and_fail)
        actor.tell(lambda _: seen.append(variable.get()))
        await actor.ask(lambda _: None, timeout=30)
    assert seen == ["set"]


# --- time limits ---


@in_simulation
async def test_a_stop_does_not_wait_for_a_child_whose_ask_is_in_the_parents_stash(sim):
    parent = sim.node("n").spawn(Runner)
    child = await spawn_child(parent)
    child.tell(lambda actor: actor.ask(parent, Actor.stash, timeout=math.inf))
    await asyncio.sleep(1)
    parent.stop()
    await parent.wait_stopped(timeout=1)


@in_simulation
async def test_the_shutdown_time_of_a_child_also_limits_its_children_that_have_none(sim):
    class Unlimited(Runner, shutdown=math.inf):
        pass

    system = sim.node("n")
    top = system.spawn(Supervisor, [Child(Runner, name="a", shutdown=2.0)], name="top")
    await asyncio.sleep(1)
    grandchild = await spawn_child(system.lookup("/user/top/a"), Unlimited)
    grandchild.tell(lambda actor: ignore_cancellations(60))
    await asyncio.sleep(1)
    top.stop()
    await top.wait_stopped(timeout=3.5)
    await asyncio.sleep(60)


@in_simulation
async def test_a_hook_that_a_shutdown_has_abandoned_may_return_later(sim):
    class Stubborn(Actor):
        async def started(self):
            await ignore_cancellations(30)

    system = sim.node("n")
    system.spawn(Stubborn, name="stubborn")
    assert (await system.shutdown(timeout=1)).abandoned == ("/user/stubborn",)
    await asyncio.sleep(60)


@in_simulation
async def test_a_handler_that_is_cancelled_at_once_gets_a_second_before_it_is_abandoned(sim):
    async def ask_and_clean_up(actor):
        try:
            await actor.ask(failing, None, timeout=math.inf)
        finally:
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(0.5)
            log.append("cleaned up")

    async def fail_later(actor):
        await asyncio.sleep(2)
        fail(actor)

    system, log = sim.node("n"), []
    children = [Child(Runner, name="a"), Child(Starter, log, name="b", shutdown=0.1)]
    system.spawn(Supervisor, children, OneForAll(), name="top")
    await asyncio.sleep(1)
    log.clear()
    failing = system.lookup("/user/top/a")
    failing.tell(fail_later)
    system.lookup("/user/top/b").tell(ask_and_clean_up)
    await asyncio.sleep(10)
    assert log == ["cleaned up", "b built", "b ready"]


# --- pools ---


@simulated(seeds=runs(200, quick=20), shrink_s=0.0, check_determinism=False)
async def test_a_removed_worker_waits_for_a_sender_that_has_just_been_given_room(sim):
    handled = []
    pool = sim.node("n").spawn_pool(Runner, size=2, mailbox=Bounded(1))
    for _ in range(2):
        pool.tell(lambda actor: asyncio.sleep(0.02))  # until the first check of a removed worker
    for _ in range(10):
        await asyncio.sleep(0)
    senders = [asyncio.create_task(pool.send(handled.append)) for _ in range(4)]
    for _ in range(10):
        await asyncio.sleep(0)
    await pool.resize(1)
    await asyncio.gather(*senders)
    await asyncio.sleep(1)
    assert len(handled) == 4


@in_simulation
async def test_a_removed_worker_that_stays_busy_is_checked_less_and_less_often(sim):
    pool = sim.node("n").spawn_pool(Runner, size=2)
    for _ in range(2):
        pool.tell(lambda actor: asyncio.sleep(100))
    removal = pool.resize(1)
    loop = asyncio.get_running_loop()
    before = loop.steps
    await asyncio.sleep(102)
    assert loop.steps - before < 500
    await asyncio.wait_for(removal, 0.01)
