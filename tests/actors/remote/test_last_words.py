"""`Terminated` from another node comes after all that the ended actor has sent."""

from __future__ import annotations

import asyncio
import random
from typing import Any

import pytest

from holon_actors import Actor, ActorError, Bounded, Terminated
from holon_actors.testing import FaultPlan, Simulation
from tests.actors.kit import Collector, Echo, HowMany, Scripted, ended
from tests.actors.remote.kit import Watcher, two
from tests.support.soak import runs
from tests.support.waiting import until

WORDS = 60


class Speaker(Actor):
    """Sends numbers to two actors in every way there is, or only by `send`, and ends."""

    def __init__(self, rng: random.Random, *, by_send: bool) -> None:
        self.rng = rng
        self.by_send = by_send

    async def receive(self, message: Any, sender: Any) -> None:
        watcher, beside = message
        for number in range(WORDS):
            ref = self.rng.choice((watcher, watcher, beside))
            verb = 0.5 if self.by_send else self.rng.random()
            try:
                if verb < 0.05:
                    await ref.ask(number, timeout=60)
                elif verb < 0.6:
                    await ref.send(number)
                else:
                    ref.tell(number)
            except ActorError:
                pass  # the link is lost
        self.stop()


class Witness(Actor):
    """Keeps what it hears, and how much the actor beside it had heard at the end of the speaker."""

    def __init__(self, beside: Any, rng: random.Random) -> None:
        self.beside = beside
        self.rng = rng
        self.heard: list[Any] = []
        self.heard_beside: list[int] = []

    async def receive(self, message: Any, sender: Any) -> Any:
        match message:
            case ("watch", speaker):
                self.watch(speaker)
            case "heard":
                return self.heard, self.heard_beside
            case Terminated(ref=ref, reason=reason):
                self.heard.append(message)
                self.heard_beside.append(await self.ask(self.beside, HowMany()))
                if reason == "node-lost":
                    self.watch(ref)  # over a new link
            case int():
                self.heard.append(message)
                if self.rng.random() < 0.2:
                    await asyncio.sleep(self.rng.random() * 0.01)
        return None


async def _listen(sim: Any) -> tuple[list[Any], list[Any], list[int]]:
    """Returns what the witness and the actor beside it have heard, and how much of the latter was
    there at each end.
    """
    rng = sim.rng
    one, two = sim.node("one"), sim.node("two")
    beside_heard: list[Any] = []
    beside = one.spawn(Collector, beside_heard)
    narrow = rng.random() < 0.5
    witness = one.spawn(Witness, beside, rng, mailbox=Bounded(6) if narrow else None)
    speaker = two.spawn(Speaker, rng, by_send=narrow)
    await witness.ask(("watch", one.ref(speaker.address)))
    await asyncio.sleep(0.1)
    speaker.tell((two.ref(witness.address), two.ref(beside.address)))
    for _ in range(300 if narrow else 0):
        witness.tell("noise")  # takes the room that the speaker was granted
        await asyncio.sleep(rng.random() * 0.002)
    await asyncio.sleep(60)
    heard, at_ends = await witness.ask("heard", timeout=60)
    return heard, beside_heard, at_ends


@pytest.mark.parametrize("seed", range(runs(200, quick=2)))
def test_the_end_of_an_actor_comes_after_its_last_words(seed: int) -> None:
    heard, beside, at_ends = Simulation(seed).run(_listen)
    assert isinstance(heard.pop(), Terminated)
    assert sorted(heard + beside) == list(range(WORDS))
    assert at_ends == [len(beside)]


@pytest.mark.parametrize("seed", range(runs(200, quick=2)))
def test_nothing_comes_after_the_end_though_links_are_lost(seed: int) -> None:
    heard, beside, at_ends = Simulation(seed, faults=FaultPlan.swarm()).run(_listen)
    ends = [n for n, item in enumerate(heard) if isinstance(item, Terminated)]
    numbers = [item for item in heard if not isinstance(item, Terminated)]
    assert numbers == sorted(set(numbers))
    real = [n for n in ends if heard[n].reason != "node-lost"]
    if real:
        assert real == [len(heard) - 1]
        assert at_ends[-1] == len(beside)


def test_last_words_that_wait_for_room_come_before_the_end() -> None:
    heard: list[Any] = []

    async def scenario(sim: Any) -> None:
        one, two = sim.node("one"), sim.node("two")
        opened = asyncio.Event()

        async def witness(self: Actor, message: Any, sender: Any) -> None:
            if isinstance(message, tuple):
                self.watch(message[0])
            elif message == "shut":
                await opened.wait()
            else:
                heard.append(message)

        async def speaker(self: Actor, message: Any, sender: Any) -> None:
            for number in range(15):
                if number == 10:
                    listener.tell("shut")
                    for _ in range(40):  # takes the room that was granted
                        listener.tell("noise")
                await message.send(number)
            self.stop()

        listener = one.spawn(Scripted, witness, mailbox=Bounded(40))
        talker = two.spawn(Scripted, speaker)
        listener.tell((one.ref(talker.address),))
        await asyncio.sleep(0.1)
        talker.tell(two.ref(listener.address))
        await asyncio.sleep(1)
        opened.set()
        await asyncio.sleep(1)

    Simulation(1).run(scenario)
    *words, end = (item for item in heard if item != "noise")
    assert words == list(range(15))
    assert isinstance(end, Terminated)


@pytest.mark.system
@pytest.mark.parametrize("lost", [False, True])
async def test_the_end_waits_for_last_words_that_take_another_link(
    tmp_path: Any, lost: bool
) -> None:
    heard: list[Any] = []

    def speak(self: Actor, message: Any, sender: Any) -> None:
        message.tell("last words")
        self.stop()

    async with two("tcp", tmp_path) as (one, other):
        await other.connect(f"tcp://{one.endpoint}")
        speaker, beside = other.spawn(Scripted, speak), other.spawn(Echo)
        # By another name, the node has another link.
        port = other.endpoint.rpartition(":")[2]
        there, echo = (
            one.ref(str(ref.address).replace(other.endpoint, f"localhost:{port}"))
            for ref in (speaker, beside)
        )
        listener = one.spawn(Watcher, heard, there)
        await echo.ask("the watch has arrived")
        way = other._remote.known(one.endpoint)
        assert len(other._remote.conversations()) == 2
        way.blocked = True
        speaker.tell(other.ref(listener.address))
        await ended(other, speaker)
        await echo.ask("what was sent before on this link has arrived")
        assert not heard
        if lost:
            other._remote.hang_up(one.endpoint, "lost")
        else:
            way.blocked = False
            other._remote.pump(way)
        await until(lambda: Terminated(there, "stopped") in heard)
    assert heard == ["last words"] * (not lost) + [Terminated(there, "stopped")]
