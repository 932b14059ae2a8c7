"""Answers by `reply` and `defer_reply`."""

from __future__ import annotations

import asyncio
import threading
import weakref
from typing import Any

import pytest

from holon_actors import (
    Actor,
    ActorStopped,
    ActorSystem,
    AlreadyReplied,
    AskTimeout,
    DeadLetter,
    DeferredReply,
    LateAnswer,
    NotInHandler,
    PipeFailed,
)
from tests.actors.kit import Boom, Collector, Heard, Ping, Scripted, iterate_until, iterations


async def test_a_reply_ends_the_ask_before_the_handler_does(system: ActorSystem) -> None:
    release = asyncio.Event()

    async def handle(me: Any, message: Any, sender: Any) -> str:
        me.reply("early")
        await release.wait()
        return "ignored"

    ref = system.spawn(Scripted, handle)
    assert await ref.ask("x") == "early"
    release.set()
    assert await ref.ask("y") == "early"


async def test_none_is_an_answer(system: ActorSystem) -> None:
    def handle(me: Any, message: Any, sender: Any) -> str:
        me.reply(None)
        return "ignored"

    assert await system.spawn(Scripted, handle).ask("x") is None


async def test_a_second_reply_is_an_error_and_the_first_stands(system: ActorSystem) -> None:
    raised: list[AlreadyReplied] = []

    def handle(me: Any, message: Any, sender: Any) -> None:
        me.reply("first")
        for again in (lambda: me.reply("second"), me.defer_reply, me.stash):
            try:
                again()
            except AlreadyReplied as error:
                raised.append(error)

    ref = system.spawn(Scripted, handle)
    assert await ref.ask(Ping()) == "first"
    await iterate_until(lambda: len(raised) == 3)
    assert {(e.address, e.message_type) for e in raised} == {(ref.address, "Ping")}


async def test_the_answer_to_a_tell_goes_to_its_sender(system: ActorSystem) -> None:
    heard: list[Any] = []
    teller = system.spawn(Collector, heard)

    def handle(me: Any, message: Any, sender: Any) -> None:
        me.reply("answer")

    system.spawn(Scripted, handle).tell("question", teller)
    await iterate_until(lambda: heard)
    assert heard == ["answer"]


async def test_a_reply_to_a_tell_without_a_sender_is_a_dead_letter(system: ActorSystem) -> None:
    letters = Heard(system, DeadLetter)
    ref = system.spawn(Scripted, lambda me, message, sender: me.reply("answer"))
    ref.tell("question")
    await letters.wait()
    assert [(letter.message, letter.sender) for letter in letters] == [("answer", ref)]


@pytest.mark.parametrize("verb", ["reply", "defer_reply", "stash"])
async def test_outside_a_handler_there_is_nothing_to_answer(system: ActorSystem, verb: str) -> None:
    actors: list[Any] = []
    ref = system.spawn(Scripted, lambda me, message, sender: actors.append(me))
    await ref.ask("who")
    with pytest.raises(NotInHandler, match=verb) as caught:
        getattr(actors[0], verb)(*(["x"] if verb == "reply" else []))
    assert (caught.value.address, caught.value.verb) == (ref.address, verb)


class Later(Scripted):
    """Defers every answer and appends the handles to a list of the test."""

    def __init__(self, handles: list[DeferredReply]) -> None:
        def handle(me: Any, message: Any, sender: Any) -> str:
            handles.append(me.defer_reply())
            return "ignored"

        super().__init__(handle)


async def test_a_deferred_answer_ends_the_ask_when_it_is_sent(system: ActorSystem) -> None:
    handles: list[DeferredReply] = []
    ref = system.spawn(Later, handles)
    asks = [asyncio.ensure_future(ref.ask(n)) for n in range(2)]
    await iterate_until(lambda: len(handles) == 2)
    handles[1].send("second")
    assert await asks[1] == "second"
    assert not asks[0].done()
    handles[0].send(None)
    assert await asks[0] is None


@pytest.mark.parametrize("error", [Boom("later"), StopIteration("odd"), KeyError("k")])
async def test_a_deferred_failure_is_raised_by_the_ask(
    system: ActorSystem, error: Exception
) -> None:
    handles: list[DeferredReply] = []
    ask = asyncio.ensure_future(system.spawn(Later, handles).ask("x", timeout=30))
    await iterate_until(lambda: handles)
    handles[0].fail(error)
    with pytest.raises(RuntimeError if isinstance(error, StopIteration) else type(error)):
        await ask


async def test_a_deferred_answer_can_be_given_once(system: ActorSystem) -> None:
    handles: list[DeferredReply] = []
    ref = system.spawn(Later, handles)
    ask = asyncio.ensure_future(ref.ask(Ping()))
    await iterate_until(lambda: handles)
    handles[0].send("once")
    with pytest.raises(AlreadyReplied) as caught:
        handles[0].send("twice")
    assert caught.value.message_type == "Ping"
    with pytest.raises(AlreadyReplied):
        handles[0].fail(Boom())
    assert await ask == "once"


@pytest.mark.parametrize("end", ["stop", "kill"])
async def test_a_deferred_answer_dies_with_its_actor(system: ActorSystem, end: str) -> None:
    handles: list[DeferredReply] = []
    ref = system.spawn(Later, handles)
    ask = asyncio.ensure_future(ref.ask("x"))
    await iterate_until(lambda: handles)
    getattr(ref, end)()
    with pytest.raises(ActorStopped):
        await ask
    handles[0].send("too late")  # its holder cannot know, and must not fail for it
    assert system.statistics().late_answers == 1


async def test_a_deferred_answer_to_an_asker_who_left_is_late(system: ActorSystem) -> None:
    late = Heard(system, LateAnswer)
    handles: list[DeferredReply] = []
    ref = system.spawn(Later, handles)
    ask = asyncio.ensure_future(ref.ask("x"))
    await iterate_until(lambda: handles)
    ask.cancel()
    await iterations()
    handles[0].send("late")
    await late.wait()
    assert late[0].ref == ref


async def test_a_deferred_answer_to_a_tell_goes_to_its_sender(system: ActorSystem) -> None:
    handles: list[DeferredReply] = []
    heard: list[Any] = []
    ref, teller = system.spawn(Later, handles), system.spawn(Collector, heard)
    ref.tell("question", teller)
    ref.tell("question", teller)
    await iterate_until(lambda: len(handles) == 2)
    handles[0].fail(Boom("dropped"))
    handles[1].send("answer")
    await iterate_until(lambda: heard)
    assert heard == ["answer"]


async def test_a_deferred_answer_may_come_from_another_thread(system: ActorSystem) -> None:
    handles: list[DeferredReply] = []
    ask = asyncio.ensure_future(system.spawn(Later, handles).ask("x"))
    await iterate_until(lambda: handles)
    thread = threading.Thread(target=handles[0].send, args=("from a thread",))
    thread.start()
    assert await ask == "from a thread"
    thread.join()


async def test_an_ask_that_was_answered_and_then_fails_keeps_its_answer(
    system: ActorSystem,
) -> None:
    def handle(me: Any, message: Any, sender: Any) -> None:
        me.reply("answered")
        raise Boom

    ref = system.spawn(Scripted, handle)
    assert await ref.ask("x") == "answered"
    assert system.statistics().failures == 1
    assert await ref.ask("y") == "answered"


async def test_a_deferred_reply_that_is_never_used_is_forgotten_with_its_ask(
    system: ActorSystem,
) -> None:
    ref: Any = system.spawn(Scripted, lambda me, message, sender: me.defer_reply() and None)
    with pytest.raises(AskTimeout):
        await ref.ask(1, timeout=0.001)
    await iterations()
    assert not ref.side_work.deferred


@pytest.mark.parametrize("dispatcher", ["loop", "thread"])
@pytest.mark.parametrize("verb", ["reply", "defer_reply", "stash", "unhandled"])
async def test_a_pipe_cannot_touch_the_message_of_a_later_caller(system, dispatcher, verb) -> None:
    bob_is_current = asyncio.Event()
    pipe_has_ended = asyncio.Event()
    errors = []

    async def serve_ada(me):
        await bob_is_current.wait()
        pipe_has_ended.set()
        arguments = ["for Ada"] if verb in ("reply", "unhandled") else []
        getattr(me, verb)(*arguments)

    async def serve_bob():
        bob_is_current.set()
        await pipe_has_ended.wait()
        return "for Bob"

    def handle(me, message, sender):
        if message == "Ada":
            me.pipe_to_self(serve_ada(me))
        elif isinstance(message, PipeFailed):
            errors.append(type(message.error))
        return serve_bob() if message == "Bob" else None

    ref = system.spawn(Scripted, handle, dispatcher=dispatcher)
    await ref.ask("Ada")
    assert await ref.ask("Bob") == "for Bob"
    await ref.ask("anything else")
    assert errors == ([] if verb == "unhandled" else [NotInHandler])


@pytest.mark.parametrize("dispatcher", ["loop", "thread"])
async def test_a_pipe_can_reply_while_its_own_handler_waits(system, dispatcher) -> None:
    async def accept(me, number, accepted):
        await iterations(2)
        accepted.set()
        me.reply(number)

    def handle(me, message, sender):
        if message is None:
            return None
        accepted = asyncio.Event()
        me.pipe_to_self(accept(me, message, accepted))
        return accepted.wait()

    ref = system.spawn(Scripted, handle, dispatcher=dispatcher)
    ref.tell(None)
    assert await asyncio.gather(*(ref.ask(number) for number in (5, 6, 7))) == [5, 6, 7]


async def test_a_pipe_does_not_keep_the_message_that_has_started_it(system) -> None:
    ref = system.spawn(Scripted, lambda me, *_: me.pipe_to_self(asyncio.Event().wait()))
    upload = {"large"}
    watched = weakref.ref(upload)
    ref.tell(upload)
    del upload
    await iterations()
    assert watched() is None


class Reconnecting(Actor):
    """Its pipe replies for one handler, and then starts its own successor."""

    def started(self) -> None:
        self.requests = asyncio.Queue()
        self.pipe_to_self(self.serve_one())

    async def serve_one(self) -> None:
        word, answered = await self.requests.get()
        try:
            self.reply(word.upper())
        finally:
            self.pipe_to_self(self.serve_one())
            answered.set()

    async def receive(self, message: Any, sender: Any) -> None:
        if isinstance(message, str):
            answered = asyncio.Event()
            self.requests.put_nowait((message, answered))
            await answered.wait()


async def test_every_pipe_that_descends_from_a_hook_can_reply(system) -> None:
    ref = system.spawn(Reconnecting)
    assert [await ref.ask(word) for word in "abcde"] == list("ABCDE")


async def in_a_thread(act):
    await asyncio.to_thread(act)


async def in_a_task(act):
    act()


async def in_a_callback(act):
    asyncio.get_running_loop().call_soon(act)
    await iterations()


async def in_a_task_group(act):
    async with asyncio.TaskGroup() as group:
        group.create_task(in_a_task(act))


HELPERS = {
    "gather": lambda act: asyncio.gather(in_a_task(act)),
    "wait_for": lambda act: asyncio.wait_for(in_a_task(act), 30),
    "shield": lambda act: asyncio.shield(in_a_task(act)),
    "task group": in_a_task_group,
    "to_thread": in_a_thread,
    "callback": in_a_callback,
}


@pytest.mark.parametrize("dispatcher", ["loop", "thread"])
@pytest.mark.parametrize("helper", HELPERS)
async def test_what_a_handler_starts_and_awaits_can_reply_for_it(system, helper, dispatcher):
    async def handle(me, message, sender):
        await HELPERS[helper](lambda: me.reply(message))

    ref = system.spawn(Scripted, handle, dispatcher=dispatcher)
    assert await asyncio.gather(*(ref.ask(number) for number in (5, 6, 7))) == [5, 6, 7]


@pytest.mark.parametrize("helper", ["gather", "to_thread", "callback"])
@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize("verb", ["reply", "defer_reply", "stash", "unhandled", "pipe_to_self"])
async def test_a_task_cannot_touch_the_message_of_a_later_caller(system, verb, is_async, helper):
    bob_is_current = asyncio.Event()
    tasks = []
    errors = []

    def act(me):
        try:
            getattr(me, verb)(*(["for Ada"] if verb in ("reply", "unhandled") else []))
        except NotInHandler as error:
            errors.append(error)

    async def serve_ada(me):
        await bob_is_current.wait()
        if verb == "pipe_to_self":
            me.pipe_to_self(in_a_task(lambda: me.reply("for Ada")))
            await iterations()
        else:
            await HELPERS[helper](lambda: act(me))

    def start_task(me):
        tasks.append(asyncio.create_task(serve_ada(me)))

    async def serve_bob():
        bob_is_current.set()
        await tasks[0]
        return "for Bob"

    def handle(me, message, sender):
        if message == "Ada":
            return in_a_task(lambda: start_task(me)) if is_async else start_task(me)
        return serve_bob() if message == "Bob" else None

    ref = system.spawn(Scripted, handle)
    ref.tell("Ada")
    assert await ref.ask("Bob") == "for Bob"
    assert len(errors) == (verb in ("reply", "defer_reply", "stash"))
