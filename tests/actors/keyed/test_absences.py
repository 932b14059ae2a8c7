"""Hosts and voters that return after a freeze, a cut or a block, while the cluster has moved on."""

import asyncio
from dataclasses import replace

import pytest

from holon_actors import Actor, handler
from holon_actors.actors.cluster.settings import SwimSettings
from holon_actors.testing import LinkProfile
from tests.actors.keyed.tallies import KEYS, Tally, ask_all, simulate, start_node, stop_node

pytestmark = pytest.mark.slow

VOTERS = ("a", "b", "c")
FORGET_S = 60


class PromptTally(Tally):
    """Saves before each reply, so that only an old actor can make a total go back."""

    @handler
    async def add(self, amount: int) -> int:
        self.total += amount
        await self.save()
        return self.total


@pytest.fixture
def short_memory(monkeypatch):
    """Let the members forget their dead after `FORGET_S`."""
    derive = SwimSettings.of
    monkeypatch.setattr(
        SwimSettings, "of", lambda heartbeat: replace(derive(heartbeat), forget_after_s=FORGET_S)
    )


async def form(sim, voters, cls, *args):
    """Start voters, and the non-voter "host". Return the keys that "host" has."""
    for name in (*voters, "host"):
        await start_node(sim, name, voters, cls, *args)
    await asyncio.sleep(10)
    places = await ask_all(sim.node(voters[0]), cls.locate())
    keys = [key for key, place in zip(KEYS, places, strict=True) if place == "host"]
    assert keys
    return keys


async def deploy(sim, names, voters, *hosting):
    for name in names:
        await stop_node(sim, name)
        await start_node(sim, name, voters, *hosting)
        await asyncio.sleep(3)


@pytest.mark.matrix
@pytest.mark.parametrize("meanwhile", ["deploy", "forget"])
@pytest.mark.parametrize("absence", ["frozen", "cut off"])
def test_a_host_that_nobody_remembers_hosts_again_without_its_old_state(
    short_memory, absence, meanwhile
):
    async def main(sim):
        database = {}
        await form(sim, VOTERS, PromptTally, database)
        await ask_all(sim.node("a"), PromptTally.add(1))
        (sim.pause if absence == "frozen" else sim.network.isolate)("host")
        await asyncio.sleep(20)
        await ask_all(sim.node("a"), PromptTally.add(1))
        if meanwhile == "deploy":
            await deploy(sim, VOTERS, VOTERS, PromptTally, database)
        else:
            await asyncio.sleep(2 * FORGET_S)
        if absence == "frozen":
            sim.resume("host")
        sim.network.heal()
        await asyncio.sleep(40)
        assert await ask_all(sim.node("a"), PromptTally.add(1)) == [3] * len(KEYS)
        assert "host" in await ask_all(sim.node("a"), PromptTally.locate())

    simulate(main)


class Ticker(Actor):
    """Notes where it works, from a timer."""

    def __init__(self, notes):
        self.notes = notes

    def started(self):
        self.schedule(0.5, "tick", every=0.5)

    def receive(self, message, sender):
        self.notes.append(self.system.name)


class Busybody(Actor):
    """Notes where it works, in several ways that need no further message."""

    def __init__(self, key, notes):
        self.notes = notes

    async def work(self):
        while True:
            await asyncio.sleep(0.5)
            self.notes.append(self.system.name)

    @handler
    def locate(self) -> str:
        return self.system.name

    @handler
    def tick(self) -> None:
        self.notes.append(self.system.name)

    @handler
    def start_timer(self) -> None:
        self.schedule(0.5, Busybody.tick(), every=0.5)

    @handler
    def start_child(self) -> None:
        self.spawn(Ticker, self.notes)

    @handler
    async def work_in_handler(self) -> None:
        await self.work()

    @handler(concurrent=2)
    async def work_in_call(self) -> None:
        await self.work()


WORK = {
    "a timer": Busybody.start_timer,
    "a child": Busybody.start_child,
    "a handler": Busybody.work_in_handler,
    "a concurrent call": Busybody.work_in_call,
}


async def start_work(sim, work, notes):
    key, *_ = await form(sim, ("a",), Busybody, notes)
    sim.node("a").cluster.ref("Tally", key).tell(WORK[work]())
    await asyncio.sleep(2)
    assert set(notes) == {"host"}
    notes.clear()


@pytest.mark.parametrize("work", WORK)
def test_a_host_that_was_frozen_beyond_its_lease_runs_no_step_of_an_old_actor(work):
    async def main(sim):
        notes = []
        await start_work(sim, work, notes)
        sim.pause("host")
        await asyncio.sleep(20)
        sim.resume("host")
        await asyncio.sleep(15)
        assert notes == []

    simulate(main)


@pytest.mark.parametrize("work", WORK)
def test_suspended_work_goes_on_when_the_lease_of_a_blocked_host_is_renewed(work):
    async def main(sim):
        notes = []
        await start_work(sim, work, notes)
        sim.busy("host")
        await asyncio.sleep(12)
        sim.resume("host")
        await asyncio.sleep(10)
        assert notes.count("host") >= 18
        sim.crash("host")  # The endless work would hold up a shutdown.

    simulate(main)


class Sink(Actor):
    def receive(self, message, sender):
        pass


def test_work_goes_on_while_the_lease_lapses_only_because_the_replies_are_late():
    async def main(sim):
        notes = []
        await start_work(sim, "a handler", notes)
        sim.network.set_link("a", "host", LinkProfile(bandwidth=8e6), one_way=True)
        sink = sim.node("a").ref(sim.node("host").spawn(Sink).address)
        for _ in range(600):
            sink.tell(bytes(200_000))
        await asyncio.sleep(8.2)
        assert not sim.node("host")._keyed.protocol.lease.is_valid(sim.node("host").clock())
        assert len(notes) >= 16
        sim.crash("host")

    simulate(main)


async def deploy_two_voters(sim):
    await deploy(sim, "ab", VOTERS)


async def remove_two_voters(sim):
    for name in "ab":
        await stop_node(sim, name)
        await asyncio.sleep(2)


async def restart_a_voter_after_a_crash(sim):
    sim.crash("a")
    await start_node(sim, "a", VOTERS)


@pytest.mark.parametrize(
    "change", [deploy_two_voters, remove_two_voters, restart_a_voter_after_a_crash]
)
def test_a_change_of_the_voters_costs_a_blocked_host_no_state(change):
    async def main(sim):
        for name in VOTERS:
            await start_node(sim, name, VOTERS)
        host = await start_node(sim, "host", VOTERS, Tally, {})
        await asyncio.sleep(10)
        await ask_all(host, Tally.add(1))
        sim.busy("host")
        await asyncio.gather(change(sim), asyncio.sleep(12))
        sim.resume("host")
        await asyncio.sleep(10)
        assert await ask_all(host, Tally.add(1)) == [2] * len(KEYS)

    simulate(main)


@pytest.mark.parametrize("fate", ["stays away", "returns", "returns before the next step"])
def test_a_blocked_voter_keeps_its_state_while_the_only_other_one_leaves(fate, monkeypatch):
    async def main(sim):
        for name in "ab":
            await start_node(sim, name, "ab", Tally, database)
        await asyncio.sleep(10)
        await ask_all(sim.node("a"), Tally.add(1))
        sim.busy("a")
        await stop_node(sim, "b")
        if fate == "returns before the next step":
            monkeypatch.setattr(sim.node("a")._keyed, "step_soon", lambda *_: None)
        returning = None
        if fate != "stays away":
            returning = asyncio.ensure_future(start_node(sim, "b", "ab", Tally, database))
        await asyncio.sleep(5)
        sim.resume("a")
        await asyncio.sleep(3)
        monkeypatch.undo()
        if returning is not None:
            await returning
        assert await ask_all(sim.node("a"), Tally.add(1)) == [2] * len(KEYS)

    database = {}
    simulate(main)


def test_the_keys_of_a_crashed_host_return_although_the_voters_block_again_and_again():
    async def block_often(sim):
        while True:
            await asyncio.sleep(3)
            for name in "ab":
                sim.busy(name)
            await asyncio.sleep(1.5)
            for name in "ab":
                sim.resume(name)

    async def main(sim):
        keys = await form(sim, VOTERS, Tally, {})
        blocking = asyncio.create_task(block_often(sim))
        sim.crash("host")
        await asyncio.sleep(8)
        try:
            assert "host" not in await ask_all(sim.node("c"), Tally.locate(), keys)
        finally:
            blocking.cancel()

    simulate(main)


def test_a_host_that_a_voter_rejects_for_good_returns_as_a_new_incarnation():
    async def main(sim):
        database = {}
        await form(sim, VOTERS, Tally, database)
        sim.network.isolate("host")
        sim.node("c").cluster.down("host")
        await asyncio.sleep(1)
        sim.crash("b")
        await start_node(sim, "b", VOTERS, Tally, database)
        await asyncio.sleep(12)
        await deploy(sim, "ca", VOTERS, Tally, database)
        sim.network.heal()
        await asyncio.sleep(40)
        assert "host" in await ask_all(sim.node("b"), Tally.locate())

    simulate(main)
