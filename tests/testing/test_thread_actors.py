"""An actor with `dispatcher="thread"` runs unchanged in a simulation."""

import asyncio
import time
from contextvars import ContextVar

import pytest

from holon_actors import Actor, ActorStopped, AskTimeout, Remote, remotable
from holon_actors.testing import RealWorldRefused, Simulation
from holon_actors.testing._kernel import threads

DEVICE = ContextVar("device")


@remotable
class Scanner(Actor):
    def __init__(self):
        time.sleep(100)

    def started(self):
        time.sleep(1)
        DEVICE.set("flatbed")

    def receive(self, message, sender):
        match message:
            case ("ask", other, seconds):
                return self.ask_blocking(other, seconds, 3)
            case ("future", other, seconds):
                return other.ask_future(seconds).result()
        time.sleep(message)
        return DEVICE.get()


@pytest.mark.parametrize("dispatcher", ["thread", Remote("sim://b", dispatcher="thread")])
def test_blocking_calls_take_virtual_time_and_block_only_their_actor(dispatcher):
    async def scenario(sim):
        node = sim.node("a", ask_timeout=60)
        sim.node("b")
        first, second = (node.spawn(Scanner, dispatcher=dispatcher) for _ in range(2))
        began = node.clock()
        await asyncio.gather(first.ask(2), first.ask(2), second.ask(4))
        assert node.clock() - began == pytest.approx(5, abs=0.5)
        with pytest.raises(AskTimeout):
            await first.ask(("ask", second, 4))
        assert await first.ask(("future", second, 1)) == "flatbed"
        assert await first.ask(("ask", second, 1)) == "flatbed"

    Simulation(1).run(scenario)


def test_a_blocked_actor_can_be_killed_or_crash_with_its_node():
    async def scenario(sim):
        node = sim.node("a")
        killed, crashed = (node.spawn(Scanner, dispatcher="thread") for _ in range(2))
        reply = killed.ask_future(100)
        crashed.tell(100)
        await asyncio.sleep(2)
        killed.kill()
        await killed.wait_stopped()
        sim.crash("a")
        assert isinstance(reply.exception(), ActorStopped)

    Simulation(1).run(scenario)


def test_without_greenlet_a_blocking_call_names_the_extra(monkeypatch):
    async def scenario(sim):
        await sim.node("a").spawn(Scanner, dispatcher="thread").ask(1)

    monkeypatch.setattr(threads, "greenlet", None)
    with pytest.raises(RealWorldRefused, match=r"holon-actors\[testing\]"):
        Simulation(1).run(scenario)
