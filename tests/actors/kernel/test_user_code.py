"""Code of the user that the kernel calls may raise. No other message is lost, and nothing hangs."""

from __future__ import annotations

import asyncio
import math
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from holon_actors import (
    ActorFailed,
    ActorStopped,
    ActorSystem,
    DeadLetter,
    OneForOne,
    Priority,
)
from holon_actors.actors.kernel.mailbox import make_queue
from tests.actors.kernel.scene import everywhere
from tests.actors.kernel.unruly import ERRORS, Raiser, RaiserInHook, Touchy, TouchyError
from tests.actors.kit import Heard, Scripted

KEYS = st.tuples(st.integers(0, 2), st.none() | st.integers(0, 2) | st.builds(Touchy))


@pytest.mark.slow
@given(st.lists(st.none() | KEYS, max_size=30))
def test_a_priority_queue_returns_each_item_once_whichever_keys_do_not_compare(
    steps: list[Any],
) -> None:
    queue = make_queue(Priority(lambda number: steps[number]))
    taken = []
    for number, key in enumerate(steps):
        if key is not None:
            queue.append(number)
        elif queue:
            taken.append(queue.popleft())
    assert len(list(queue)) == len(queue)
    taken += [queue.popleft() for _ in range(len(queue))]
    assert sorted(taken) == [number for number, key in enumerate(steps) if key is not None]


def test_a_key_that_fails_only_when_another_is_taken_comes_last_and_is_reported() -> None:
    keys = [(0, 0), (5, 1), (5, None), (7, 0), (8, 0), (9, 0)]
    reported: list[int] = []
    queue = make_queue(Priority(keys.__getitem__), lambda error, number: reported.append(number))
    for number in range(len(keys)):
        queue.append(number)
    assert [queue.popleft() for _ in keys] == [0, 1, 3, 4, 5, 2]
    assert reported == [2]


@everywhere
@pytest.mark.parametrize("kind", ERRORS)
async def test_an_unruly_error_restarts_its_actor_and_stops_it_at_the_limit(
    system: ActorSystem, dispatcher: str, kind: str
) -> None:
    failures = Heard(system, ActorFailed)
    parent = system.spawn(
        Scripted, lambda me, message, sender: me.spawn(Raiser, dispatcher=dispatcher)
    )
    actor: Any = await parent.ask("spawn")
    actor.tell(kind)
    assert await actor.ask("ping") == "pong"
    assert len(failures) == 1
    for _ in range(5):
        actor.tell(kind)
    with pytest.raises(ActorStopped):
        await actor.ask("ping")


@everywhere
@pytest.mark.parametrize("kind", ERRORS)
async def test_an_unruly_error_reaches_the_asker(
    system: ActorSystem, dispatcher: str, kind: str
) -> None:
    actor = system.spawn(Raiser, dispatcher=dispatcher)

    def fails_in_a_thread() -> bool:
        try:
            actor.ask_future(kind).result()
        except Exception:  # noqa: BLE001
            return True
        return False

    async def fails() -> bool:
        try:
            await actor.ask(kind)
        except Exception:  # noqa: BLE001
            return True
        return False

    assert await fails()
    assert await asyncio.to_thread(fails_in_a_thread)
    assert await actor.ask("ping") == "pong"


@everywhere
async def test_a_result_whose_attributes_raise_fails_only_its_own_ask(
    system: ActorSystem, dispatcher: str
) -> None:
    actor = system.spawn(Raiser, dispatcher=dispatcher)
    with pytest.raises(RuntimeError):
        await actor.ask("result")
    assert await actor.ask("ping") == "pong"


@pytest.mark.parametrize("dispatcher", ["loop", "thread"])
async def test_a_message_whose_methods_raise_is_handled_or_becomes_a_dead_letter(
    system: ActorSystem, dispatcher: str
) -> None:
    actor = system.spawn(Raiser, dispatcher=dispatcher)
    letters = Heard(system, DeadLetter)
    actor.tell(Touchy())
    assert await actor.ask(Touchy()) == "touchy"
    actor.stop()
    actor.tell(Touchy())
    await actor.wait_stopped()
    assert len(await letters.wait()) == 1


@pytest.mark.parametrize("raised", [TouchyError, asyncio.CancelledError])
async def test_a_decide_that_raises_escalates(system: ActorSystem, raised: type[Exception]) -> None:
    def decide(error: BaseException) -> Any:
        raise raised

    parent = system.spawn(
        Scripted, lambda me, message, sender: me.spawn(Raiser), supervision=OneForOne(decide=decide)
    )
    child: Any = await parent.ask("spawn")
    child.tell("frozen")
    await child.wait_stopped()
    assert await parent.ask("spawn") != child


async def test_keys_and_listeners_may_raise_a_cancellation_of_their_own(
    system: ActorSystem,
) -> None:
    def cancelled(value: Any) -> None:
        raise asyncio.CancelledError

    reported: list[Any] = []
    system.loop.set_exception_handler(lambda loop, context: reported.append(context))
    system.events.subscribe(ActorFailed, cancelled)
    pool = system.spawn_pool(
        Raiser, size=2, routing="consistent-hash", key=cancelled, mailbox=Priority(cancelled)
    )
    pool.tell("frozen")
    assert await pool.ask("ping") == "pong"
    assert len(reported) == 5  # two keys for each message, and the failure


@everywhere
@pytest.mark.parametrize("kind", ERRORS)
async def test_an_unruly_error_of_a_hook_is_reported_and_the_actor_ends(
    system: ActorSystem, dispatcher: str, kind: str
) -> None:
    failures = Heard(system, ActorFailed)
    actor = system.spawn(RaiserInHook, kind, dispatcher=dispatcher)
    assert await actor.ask("ping") == "pong"
    actor.stop()
    assert await actor.wait_stopped() == "stopped"
    assert len(failures) == 1


@pytest.mark.matrix
@pytest.mark.system
@pytest.mark.parametrize("kind", ERRORS)
async def test_an_unruly_error_reaches_an_asker_on_another_node(kind: str) -> None:
    async with (
        ActorSystem("there", bind="tcp://127.0.0.1:0") as there,
        ActorSystem("here", bind="tcp://127.0.0.1:0") as here,
    ):
        actor = here.ref(str(there.spawn(Raiser).address))
        (error,) = await asyncio.gather(actor.ask(kind, math.inf), return_exceptions=True)
        assert isinstance(error, Exception)
        assert await actor.ask("ping") == "pong"
