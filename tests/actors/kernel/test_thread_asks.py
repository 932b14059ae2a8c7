"""Asks from threads: in order with tells, cancellable, and each with an end."""

from __future__ import annotations

import asyncio
import concurrent.futures
import queue
import threading
from collections.abc import Callable
from typing import Any

import pytest

from holon_actors import (
    Actor,
    ActorStopped,
    ActorSystem,
    AskDeadlock,
    AskTimeout,
    Bounded,
    LateAnswer,
    MailboxFull,
    blocking,
)
from tests.actors.kit import (
    PATIENT,
    Boom,
    Collector,
    Echo,
    Heard,
    HowMany,
    Ping,
    Scripted,
    on_thread,
)


async def in_thread[T](function: Callable[[], T]) -> T:
    return await asyncio.to_thread(function)


@pytest.mark.parametrize("dispatcher", ["loop", "thread"])
async def test_an_ask_keeps_its_place_among_the_tells_of_a_thread(
    system: ActorSystem, dispatcher: str
) -> None:
    ref = system.spawn(Collector, [], dispatcher=dispatcher)

    def use() -> list[Any]:
        counts = []
        for n in range(200):
            ref.tell(n)
            counts.append(ref.ask_future(HowMany()))
        return [count.result(30) for count in counts]

    assert await in_thread(use) == list(range(1, 201))


async def test_another_event_loop_asks_in_order_too(system: ActorSystem) -> None:
    ref = system.spawn(Collector, [])

    async def elsewhere() -> list[Any]:
        counts = []
        for n in range(50):
            ref.tell(n)
            counts.append(asyncio.ensure_future(ref.ask(HowMany())))
            await asyncio.sleep(0)  # begins the ask
        return await asyncio.gather(*counts)

    assert await in_thread(lambda: asyncio.run(elsewhere())) == list(range(1, 51))


async def test_a_pool_is_asked_from_a_thread(system: ActorSystem) -> None:
    one = system.spawn_pool(Echo, size=2)
    every = system.spawn_pool(Echo, size=3, routing="broadcast")

    def use() -> list[Any]:
        return [one.ask_future(1).result(30), every.ask_future(2).result(30)]

    assert await in_thread(use) == [1, [2, 2, 2]]
    with pytest.raises(Boom):
        await in_thread(lambda: every.ask_future(Boom()).result(30))
    one.stop(drain=True)
    with pytest.raises(ActorStopped):
        await in_thread(lambda: one.ask_future(1).result(30))


async def test_a_broadcast_that_is_cancelled_ends_all_its_asks(system: ActorSystem) -> None:
    late = Heard(system, LateAnswer)
    release = asyncio.Event()
    pool = system.spawn_pool(Scripted, lambda *_: release.wait(), size=2, routing="broadcast")
    assert await in_thread(lambda: pool.ask_future(1).cancel())
    release.set()
    await late.wait(2)


async def test_it_ends_with_the_handler_s_error_or_the_actor_s_end(system: ActorSystem) -> None:
    release = asyncio.Event()
    ref = system.spawn(Echo)
    busy = system.spawn(Scripted, lambda *_: release.wait(), mailbox=Bounded(1))
    with pytest.raises(Boom):
        await in_thread(lambda: ref.ask_future(Boom()).result(30))
    busy.tell("first")
    await asyncio.sleep(0)
    asks = await in_thread(lambda: [busy.ask_future(n) for n in range(2)])
    with pytest.raises(MailboxFull):
        await asyncio.wrap_future(asks[1])
    busy.kill()
    with pytest.raises(ActorStopped):
        await asyncio.wrap_future(asks[0])
    with pytest.raises(ActorStopped):
        await in_thread(lambda: busy.ask_future(1).result(30))


@pytest.mark.parametrize("timeout", [0.0, 0.01])
async def test_it_ends_at_its_time_limit(system: ActorSystem, timeout: float) -> None:
    ref = system.spawn(Scripted, lambda *_: asyncio.Event().wait())
    for ask in (
        lambda: ref.ask_future(Ping(), timeout).result(30),
        lambda: ref._ask_blocking(Ping(), timeout, None),
    ):
        with pytest.raises(AskTimeout, match="Ping"):
            await in_thread(ask)


async def test_cancelling_ends_the_ask_but_not_its_message(system: ActorSystem) -> None:
    late = Heard(system, LateAnswer)
    release = asyncio.Event()

    async def handle(me: Any, message: Any, sender: Any) -> Any:
        await release.wait()
        return message

    ref = system.spawn(Scripted, handle)

    def use() -> None:
        asking = ref.ask_future("x")
        assert asking.cancel()
        assert asking.cancel()
        ended, running = concurrent.futures.wait([asking], 10)
        assert (ended, running) == ({asking}, set())
        with pytest.raises(concurrent.futures.CancelledError):
            asking.result()

    await in_thread(use)
    release.set()
    await late.wait()


async def test_an_answer_after_a_blocked_ask_has_given_up_is_late(system: ActorSystem) -> None:
    late = Heard(system, LateAnswer)
    replies: asyncio.Queue[Any] = asyncio.Queue()
    ref = system.spawn(Scripted, lambda me, *_: replies.put_nowait(me.defer_reply()))
    with pytest.raises(AskTimeout):
        await in_thread(lambda: ref._ask_blocking(Ping(), 0.05, None))
    (await replies.get()).send("pong")
    await late.wait()


async def test_an_actor_on_a_thread_that_asks_itself_is_told(system: ActorSystem) -> None:
    ref = on_thread(system, lambda me, message, sender: me.ask_blocking(me.ref, "x"))
    with pytest.raises(AskDeadlock):
        await ref.ask("go")


async def test_the_event_loop_may_ask_with_a_future_too(system: ActorSystem) -> None:
    assert await asyncio.wrap_future(system.spawn(Echo).ask_future(Ping())) == "pong"


def test_asks_end_at_once_after_the_shutdown() -> None:
    async def made() -> Any:
        async with ActorSystem("over") as system:
            return system.spawn(Echo)

    ref = asyncio.run(made())
    with pytest.raises(ActorStopped):
        ref.ask_future(Ping()).result(30)
    with pytest.raises(ActorStopped):
        ref._ask_blocking(Ping(), 10.0, None)


def test_asks_end_at_once_when_the_event_loop_was_closed_without_a_shutdown() -> None:
    async def made() -> Any:
        return ActorSystem("left").spawn(Echo)

    ref = asyncio.run(made())
    with pytest.raises(ActorStopped):
        ref.ask_future(Ping()).result(30)
    with pytest.raises(ActorStopped):
        ref._ask_blocking(Ping(), 10.0, None)
    with pytest.raises(ActorStopped):
        asyncio.run(ref.ask(Ping()))


@pytest.mark.slow
async def test_asks_that_race_with_the_end_of_their_actor_all_end(system: ActorSystem) -> None:
    def use(ref: Any) -> list[Any]:
        started.wait(30)
        return [ref.ask_future(n, 30.0) for n in range(300)]

    for _ in range(10):
        started = threading.Event()
        ref = system.spawn(Echo)
        asking = asyncio.create_task(asyncio.to_thread(use, ref))
        await ref.ask(0)
        started.set()
        await ref.ask(0)
        ref.stop()
        asks = [asyncio.wrap_future(ask) for ask in await asking]
        outcomes = await asyncio.gather(*asks, return_exceptions=True)
        assert all(
            outcome == n or isinstance(outcome, ActorStopped) for n, outcome in enumerate(outcomes)
        )


@pytest.mark.parametrize("dispatcher", ["loop", "thread"])
def test_an_empty_queue_of_a_handler_is_no_timeout(dispatcher):
    class Shelf(Actor, raises=queue.Empty):
        def receive(self, message, sender):
            return queue.SimpleQueue().get_nowait()

    with blocking.ActorSystem("script", **PATIENT) as system, pytest.raises(queue.Empty):
        system.spawn(Shelf, dispatcher=dispatcher).ask("take")
