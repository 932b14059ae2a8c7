"""Actors that stop themselves, the time limit of a last hook, and very deep trees."""

import asyncio
import sys
from contextlib import suppress

import pytest

from holon_actors import Actor, ActorFailed, ActorSystem, Directive, Remote
from holon_actors.testing import Simulation
from tests.actors.kernel.narrators import ConcurrentQuitter, Quitter
from tests.actors.kernel.scene import in_places
from tests.actors.kit import PATIENT, virtual

anywhere = in_places("loop", "thread", "process", "remote loop", "remote thread", "remote process")


async def check_stop_with_error(place, scene, quitter, message):
    failures = []
    scene.system.events.subscribe(ActorFailed, failures.append)
    if message is not None:
        quitter.tell(message)
    await scene.reached("save")
    scene.open("save")
    await quitter.wait_stopped()
    await scene.noted("saved")
    (failure,) = failures
    assert isinstance(failure.error, ZeroDivisionError)
    assert quitter.restarts == 0
    if not isinstance(place, Remote):  # A host reports the error before the stop.
        assert failure.directive is Directive.STOP


@anywhere
@pytest.mark.parametrize("method", ["quit", "quit_by_reference", "quit_later", "quit_by_timer"])
async def test_an_actor_that_stops_and_then_raises_finishes_its_hook(place, scene, method):
    quitter = scene.spawn("quitter", place, Quitter)
    await check_stop_with_error(place, scene, quitter, getattr(Quitter, method)())


@anywhere
async def test_a_first_hook_that_stops_and_then_raises_leads_to_the_last_one(place, scene):
    quitter = scene.spawn("quitter", place, Quitter, quits_at_start=True)
    await check_stop_with_error(place, scene, quitter, None)


@in_places("loop", "process", "remote loop")
async def test_a_concurrent_call_that_stops_and_then_raises_leads_to_the_last_hook(place, scene):
    quitter = scene.spawn("quitter", place, ConcurrentQuitter)
    await check_stop_with_error(place, scene, quitter, Quitter.quit_later())


@pytest.mark.parametrize("dispatcher", ["loop", "thread"])
@pytest.mark.parametrize(
    ("shutdown", "verb", "seconds"),
    [(None, "stop", 100), (None, "kill", 10), (3, "stop", 3), (3, "kill", 3), (0, "stop", 0)],
)
def test_a_sync_last_hook_that_returns_an_awaitable_has_its_limit(
    dispatcher, shutdown, verb, seconds
):
    class Saver(Actor, shutdown=shutdown):
        def stopped(self):
            return asyncio.sleep(100)

    async def main(sim):
        saver = sim.node("app").spawn(Saver, dispatcher=dispatcher)
        await asyncio.sleep(1)
        getattr(saver, verb)()
        await saver.wait_stopped()
        assert round(sim.time()) == 1 + seconds

    Simulation().run(main)


@virtual
async def test_a_message_that_waits_for_a_slow_first_hook_has_its_time_of_arrival():
    class Sleeper(Actor):
        async def started(self):
            await asyncio.sleep(5)

    async with ActorSystem("test") as system:
        system.spawn(Actor).tell("the dispatcher wakes before the hook begins")
        sleeper = system.spawn(Sleeper)
        sleeper.tell("early")
        await asyncio.sleep(3)
        sleeper.tell("late")
        assert round(system.clock() - sleeper.find_oldest_arrival()) == 3


class Link(Actor):
    """Grows a chain of children, whose last one ignores a cancellation."""

    async def receive(self, message, sender):
        length, last_link = message
        if length:
            self.spawn(Link).tell((length - 1, last_link))
            return
        last_link.set_result(self.ref)
        with suppress(asyncio.CancelledError):
            await asyncio.sleep(100)
        await asyncio.sleep(100)


async def grow_chain(system):
    last_link = system.loop.create_future()
    first_link = system.spawn(Link)
    first_link.tell((sys.getrecursionlimit(), last_link))
    return first_link, await last_link


@pytest.mark.slow
@virtual
async def test_a_chain_beyond_the_recursion_limit_can_be_killed():
    async with ActorSystem("test", **PATIENT) as system:
        first_link, last_link = await grow_chain(system)
        first_link.kill()
        assert await first_link.wait_stopped() == "killed"
        assert not last_link.is_alive
        await asyncio.sleep(200)


@pytest.mark.slow
@pytest.mark.full
def test_a_simulated_node_with_such_a_chain_can_crash():
    async def main(sim):
        _, last_link = await grow_chain(sim.node("app"))
        sim.crash("app")
        assert not last_link.is_alive

    Simulation().run(main)
