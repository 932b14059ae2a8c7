"""Watching: `Terminated` comes once, with the reason, after what the actor has sent; never after
unwatch.
"""

from __future__ import annotations

import asyncio
from typing import Any

import pytest

from holon_actors import (
    Actor,
    ActorSystem,
    Bounded,
    ChildFailed,
    Directive,
    OneForOne,
    Priority,
    Signal,
    Terminated,
    Unbounded,
)
from tests.actors.kit import Boom, Echo, Ping, Scripted, ended, iterate_until, iterations


class Watching:
    """An actor that watches and unwatches as the test says."""

    def __init__(self, system: ActorSystem) -> None:
        self.seen: list[Any] = []
        self.hold: asyncio.Event | None = None
        self.ref = system.spawn(Scripted, self._handle)

    def _handle(self, me: Any, message: Any, sender: Any) -> Any:
        match message:
            case ("watch", ref):
                return me.watch(ref)
            case ("unwatch", ref):
                return me.unwatch(ref)
            case ("both", ref):
                me.unwatch(ref)
                return me.watch(ref)
            case "hold":
                assert self.hold is not None
                return self.hold.wait()
        self.seen.append(message)
        return None


async def test_the_end_of_a_watched_actor_is_told_once(system: ActorSystem) -> None:
    watcher, other = Watching(system), system.spawn(Echo)
    for _ in range(3):
        await watcher.ref.ask(("watch", other))
    other.stop()
    await ended(system, other)
    await iterations()
    assert watcher.seen == [Terminated(other, "stopped")]
    assert isinstance(watcher.seen[0], Signal)


@pytest.mark.parametrize("reason", ["stopped", "failed", "killed"])
async def test_the_reason_says_how_it_ended(reason: str) -> None:
    policy = OneForOne(decide=lambda error: Directive.STOP)
    async with ActorSystem("test", supervision=policy) as system:
        watcher, other = Watching(system), system.spawn(Echo)
        await watcher.ref.ask(("watch", other))
        if reason == "stopped":
            other.stop()
        elif reason == "killed":
            other.kill()
        else:
            other.tell(Boom())
        await iterate_until(lambda: watcher.seen)
        assert watcher.seen == [Terminated(other, reason)]


async def test_watching_an_actor_that_has_ended_tells_at_once(system: ActorSystem) -> None:
    watcher, other = Watching(system), system.spawn(Echo)
    other.kill()
    await ended(system, other)
    await watcher.ref.ask(("watch", other))
    await iterate_until(lambda: watcher.seen)
    assert watcher.seen == [Terminated(other, "killed")]


async def test_watching_an_unknown_address_tells_at_once(system: ActorSystem) -> None:
    watcher, nobody = Watching(system), system.ref("holon://test/user/nobody")
    await watcher.ref.ask(("watch", nobody))
    await iterate_until(lambda: watcher.seen)
    assert [signal.ref for signal in watcher.seen] == [nobody]


async def test_nothing_is_told_after_unwatch(system: ActorSystem) -> None:
    watcher, other = Watching(system), system.spawn(Echo)
    await watcher.ref.ask(("watch", other))
    await watcher.ref.ask(("unwatch", other))
    other.stop()
    await ended(system, other)
    await iterations()
    assert watcher.seen == []


async def test_not_even_a_signal_under_way_comes_after_unwatch(system: ActorSystem) -> None:
    watcher, other = Watching(system), system.spawn(Echo)
    await watcher.ref.ask(("watch", other))

    async def unwatch_late(me: Any, message: Any, sender: Any) -> None:
        other.stop()
        await ended(system, other)  # its Terminated is in the mailbox now
        me.unwatch(other)

    seen: list[Any] = []

    def handle(me: Any, message: Any, sender: Any) -> Any:
        if message == "go":
            me.watch(other)
            return unwatch_late(me, message, sender)
        seen.append(message)
        return None

    late = system.spawn(Scripted, handle)
    await late.ask("go")
    await late.ask("anything else")
    assert seen == ["anything else"]


async def test_watching_anew_tells_once_for_the_end(system: ActorSystem) -> None:
    watcher, other = Watching(system), system.spawn(Echo)
    await watcher.ref.ask(("watch", other))
    await watcher.ref.ask(("both", other))
    other.stop()
    await ended(system, other)
    await iterations()
    await watcher.ref.ask(("both", other))
    await iterations()
    assert watcher.seen == [Terminated(other, "stopped")] * 2


async def test_an_end_comes_between_the_messages_before_and_after_it(system: ActorSystem) -> None:
    watcher, other = Watching(system), system.spawn(Echo)
    await watcher.ref.ask(("watch", other))
    watcher.hold = asyncio.Event()
    watcher.ref.tell("hold")
    for n in range(100):
        watcher.ref.tell(n)
    other.stop()
    await ended(system, other)
    watcher.ref.tell("later")
    watcher.hold.set()
    await iterate_until(lambda: len(watcher.seen) == 102)
    assert watcher.seen == [*range(100), Terminated(other, "stopped"), "later"]


async def test_other_signals_go_ahead_of_the_unread_messages(system: ActorSystem) -> None:
    seen: list[Any] = []

    async def handle(me: Any, message: Any, sender: Any) -> None:
        if message == "go":
            child = me.spawn(Echo)
            child.tell(Boom())
            me.tell(me.ref, "unread")
            await ended(system, child)
        else:
            seen.append(message)

    stop = OneForOne(decide=lambda error: Directive.STOP)
    system.spawn(Scripted, handle, supervision=stop).tell("go")
    await iterate_until(lambda: len(seen) == 2)
    assert isinstance(seen[0], ChildFailed)
    assert seen[1] == "unread"


class Parent(Actor):
    """Has a child that sends its result and ends."""

    def __init__(self, dispatcher: str, seen: list[Any]) -> None:
        self.dispatcher = dispatcher
        self.seen = seen

    def receive(self, message: Any, sender: Any) -> None:
        if message == "go":
            child = self.spawn(Scripted, self.work, dispatcher=self.dispatcher)
            self.watch(child)
            child.tell("work")
        else:
            self.seen.append(message)

    @staticmethod
    def work(me: Any, message: Any, sender: Any) -> None:
        for n in range(100):
            me.tell(me.parent, n)
        me.stop()


@pytest.mark.parametrize("mailbox", [Unbounded(), Bounded(100), Priority(lambda message: 0)])
@pytest.mark.parametrize("dispatcher", ["loop", "thread"])
@pytest.mark.parametrize("own", ["loop", "thread"])
async def test_what_a_child_has_sent_comes_before_its_end(
    system: ActorSystem, own: str, dispatcher: str, mailbox: Any
) -> None:
    seen: list[Any] = []
    system.spawn(Parent, dispatcher, seen, dispatcher=own, mailbox=mailbox).tell("go")
    await iterate_until(lambda: len(seen) == 101)
    assert seen[:100] == list(range(100))
    assert isinstance(seen[100], Terminated)


async def test_a_dropped_message_takes_no_end_along(system: ActorSystem) -> None:
    seen: list[Any] = []
    hold = asyncio.Event()

    def handle(me: Any, message: Any, sender: Any) -> Any:
        if message == "watch":
            me.watch(other)
            return hold.wait()
        return seen.append(message)

    other = system.spawn(Echo)
    ref = system.spawn(Scripted, handle, mailbox=Bounded(2, "drop-old"))
    ref.tell("watch")
    await iterations()
    ref.tell(1)
    other.stop()
    await ended(system, other)
    for n in (2, 3, 4, 5):
        ref.tell(n)
    hold.set()
    await iterate_until(lambda: len(seen) == 3)
    assert seen == [Terminated(other, "stopped"), 4, 5]


async def test_a_full_mailbox_keeps_an_end_that_comes_from_the_stash(system: ActorSystem) -> None:
    seen: list[Any] = []
    hold = asyncio.Event()
    stashed = asyncio.Event()

    def handle(me: Any, message: Any, sender: Any) -> Any:
        if message == "watch":
            return me.watch(other)
        if message == "unstash":
            me.unstash_all()
            return hold.wait()
        if not stashed.is_set():
            stashed.set()
            return me.stash()
        return seen.append(message)

    other = system.spawn(Echo)
    ref = system.spawn(Scripted, handle, mailbox=Bounded(2, "drop-old"))
    ref.tell("watch")
    other.stop()
    await stashed.wait()
    ref.tell("unstash")
    await iterations()
    # A `Terminated` that a program tells is an ordinary message.
    for message in (1, Terminated(other, "told"), 2, 3):
        ref.tell(message)
    hold.set()
    await iterate_until(lambda: 3 in seen)
    assert seen == [Terminated(other, "stopped"), 3]


async def test_an_end_among_the_messages_is_dropped_by_unwatch(system: ActorSystem) -> None:
    seen: list[Any] = []

    async def handle(me: Any, message: Any, sender: Any) -> None:
        seen.append(message)
        if message == "watch":
            me.watch(other)
            me.tell(me.ref, "unwatch")
            other.stop()
            await ended(system, other)
            me.tell(me.ref, "last")
        elif message == "unwatch":
            me.unwatch(other)

    other = system.spawn(Echo)
    system.spawn(Scripted, handle).tell("watch")
    await iterate_until(lambda: "last" in seen)
    assert seen == ["watch", "unwatch", "last"]


async def test_two_actors_that_watch_each_other_end_in_peace(system: ActorSystem) -> None:
    one, two = Watching(system), Watching(system)
    await one.ref.ask(("watch", two.ref))
    await two.ref.ask(("watch", one.ref))
    one.ref.stop()
    await iterate_until(lambda: two.seen)
    two.ref.stop()
    await ended(system, two.ref)
    assert two.seen == [Terminated(one.ref, "stopped")]
    assert one.seen == []


async def test_a_watcher_that_has_ended_is_told_nothing(system: ActorSystem) -> None:
    watcher, other = Watching(system), system.spawn(Echo)
    await watcher.ref.ask(("watch", other))
    watcher.ref.stop()
    await ended(system, watcher.ref)
    other.stop()
    await ended(system, other)
    assert watcher.seen == []
    assert system.statistics().dead_letters == 0


async def test_a_handler_that_fails_over_a_signal_is_supervised(system: ActorSystem) -> None:
    other = system.spawn(Echo)

    def handle(me: Any, message: Any, sender: Any) -> Any:
        if isinstance(message, Terminated):
            raise Boom
        me.watch(other)
        return message

    ref = system.spawn(Scripted, handle)
    await ref.ask("watch")
    other.stop()
    await iterate_until(lambda: system.statistics().failures == 1)
    assert await ref.ask("well") == "well"
    assert await system.spawn(Echo).ask(Ping()) == "pong"
