"""An ask that an idle actor answers within its caller has the outcome of one from the mailbox."""

import asyncio
import traceback

import pytest

from holon_actors import Actor, ActorSystem, BlockingHandler, Bounded, handler
from holon_actors.actors.kernel import dispatcher
from tests.actors.kernel.scene import MovableClock
from tests.actors.kit import Boom, Collector, Heard, HowMany, Scripted, iterations


async def echo(me, message, sender):
    return message


async def test_asks_that_are_deferred_stashed_or_nested_between_quick_ones_get_their_own_replies(
    system,
):
    quick = system.spawn(Scripted, echo)
    deferred = []

    class Desk(Actor):
        is_open = False

        async def receive(self, message, sender):
            if message == "open":
                self.is_open = True
                self.unstash_all()
                deferred.pop().send("deferred")
            elif message == "defer":
                deferred.append(self.defer_reply())
            elif message == "reply":
                self.reply("early")
            elif message == "stash" and not self.is_open:
                self.stash()
            return await self.ask(quick, f"nested {message}")

    desk = system.spawn(Desk)
    asks = []
    for message in ("plain", "defer", "plain", "reply", "stash", "plain", "open"):
        assert await quick.ask(message) == message
        asks.append(asyncio.create_task(desk.ask(message)))
        await iterations()
    plain = "nested plain"
    expected = [plain, "deferred", plain, "early", "nested stash", plain, "nested open"]
    assert await asyncio.gather(*asks) == expected


async def test_what_a_handler_tells_itself_is_handled_before_the_ask_returns(system):
    handled = []

    async def handle(me, message, sender):
        handled.append(message)
        if message == "ask":
            me.tell(me.ref, "follow-up")

    await system.spawn(Scripted, handle).ask("ask")
    assert handled == ["ask", "follow-up"]


async def test_a_cancellable_ask_leaves_nothing_on_the_future_of_a_later_one(system):
    class Quick(Actor):
        @handler(cancellable=True)
        async def answer(self) -> str:
            return "at once"

    quick = system.spawn(Quick)
    assert [await quick.ask(Quick.answer()) for _ in range(5)] == ["at once"] * 5
    assert system._dispatcher.spare_reply is None


async def test_the_error_of_a_handler_keeps_its_cause_when_the_asker_handles_another(system):
    async def fail(me, message, sender):
        try:
            raise KeyError("of the handler")
        except KeyError:
            raise Boom  # noqa: B904

    try:
        raise OSError("of the asker")
    except OSError:
        failed = await asyncio.gather(system.spawn(Scripted, fail).ask(1), return_exceptions=True)
    assert isinstance(failed[0].__context__, KeyError)


@pytest.mark.parametrize("ending", ["returns", "raises", "waits", "tells itself"])
async def test_a_slow_first_step_is_reported_once_with_its_message(monkeypatch, ending):
    loop = asyncio.get_running_loop()
    clock = MovableClock(loop)
    monkeypatch.setattr(dispatcher, "_clock_of", lambda _: clock)

    async def block(me, message, sender):
        if message != "work":
            return await asyncio.sleep(0)
        clock.skipped_s += 200
        if ending == "tells itself":
            me.tell(me.ref, 1)
        if ending == "raises":
            raise Boom
        return await asyncio.sleep(0) if ending == "waits" else None

    async with ActorSystem("test", slow_handler=100) as system:
        reports = Heard(system, BlockingHandler)
        await asyncio.gather(system.spawn(Scripted, block).ask("work"), return_exceptions=True)
    assert [report.message_type for report in reports] == ["str"]


async def test_a_lone_asker_lets_the_loop_run_after_at_most_128_asks(system, monkeypatch):
    monkeypatch.setattr(dispatcher, "LONE_ASKER_S", 1000)
    quick = system.spawn(Scripted, echo)
    callbacks = []
    for _ in range(1000):
        await quick.ask(None)
        callbacks.append(system._dispatcher.callbacks)
    assert max(map(callbacks.count, set(callbacks))) == 129  # The first has come from the mailbox.


async def test_a_long_chain_of_asks_is_never_more_than_16_deep_on_the_stack(system, monkeypatch):
    monkeypatch.setattr(dispatcher, "LONE_ASKER_S", 1000)
    depths = []

    class Link(Actor):
        def __init__(self, successor):
            self.successor = successor

        async def receive(self, hops, sender):
            frames = traceback.walk_stack(None)
            depths.append(sum(frame.f_code is Link.receive.__code__ for frame, _ in frames))
            return hops if self.successor is None else await self.ask(self.successor, hops + 1)

    head = None
    for _ in range(300):
        head = system.spawn(Link, head)
    for _ in range(3):
        assert await head.ask(1) == 300
    assert max(depths) <= 17  # The outermost ask may have come from the mailbox.


async def test_an_asker_that_also_tells_is_not_alone(system, monkeypatch):
    monkeypatch.setattr(dispatcher, "LONE_ASKER_S", 1000)
    quick = system.spawn(Scripted, echo)
    journal = system.spawn(Collector, [], mailbox=Bounded(20))
    for number in range(1000):
        journal.tell(await quick.ask(number))
    assert await journal.ask(HowMany()) == 1000
