"""A sync handler belongs to its actor, also if the task of an async one calls it."""

import asyncio
from contextlib import suppress

import pytest

from holon_actors import Actor, BlockingHandler, DeadLetter, handler
from tests.actors.kernel.scene import start_ask
from tests.actors.kit import Boom


class Clerk(Actor):
    @handler
    async def wait_until_queued(self, message: object, way: str) -> None:
        if way == "tell":
            self.ref.tell(message)
        elif way == "ask":
            start_ask(self.ref, message)
        elif way == "timer":
            self.schedule(0, message)
        else:
            self.pipe_to_self(asyncio.sleep(0, message))
        for _ in range(10):
            await asyncio.sleep(0)

    @handler
    def call(self, function: object) -> None:
        function()

    @handler
    def fail(self) -> None:
        raise Boom


in_each_way = pytest.mark.parametrize("way", ["tell", "ask", "timer", "pipe"])


@in_each_way
async def test_its_subscription_ends_at_a_restart(scene, way):
    system = scene.system
    letters = []
    clerk = system.spawn(Clerk)
    subscribe = Clerk.call(lambda: system.events.subscribe(DeadLetter, letters.append))
    await clerk.ask(Clerk.wait_until_queued(subscribe, way))
    clerk.tell("before")
    with suppress(Boom):
        await clerk.ask(Clerk.fail())
    clerk.tell("after")
    await clerk.ask(Clerk.call(int))
    assert [letter.message for letter in letters] == ["before"]


@in_each_way
async def test_it_is_reported_once_if_it_is_slow(scene, way):
    def block():
        scene._clock.skipped_s += 2e6

    reports = []
    scene.system._dispatcher.clock = scene._clock
    scene.system.events.subscribe(BlockingHandler, reports.append)
    await scene.system.spawn(Clerk).ask(Clerk.wait_until_queued(Clerk.call(block), way))
    assert [report.message_type for report in reports] == ["Clerk.call"]
