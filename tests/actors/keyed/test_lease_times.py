"""A lease ends in time, whatever the heartbeats of the nodes, and also during a suspend."""

import asyncio

import pytest

from holon_actors import ActorError, ActorSystem, handler
from holon_actors.util.loops import lease_clock
from holon_actors.util.loops.lease_clock import LeaseClock
from tests.actors.keyed.tallies import KEYS, Tally, ask_all, simulate, start_node

pytestmark = pytest.mark.slow

VOTERS = "abc"


class Ticker(Tally):
    """Writes down when and where it runs, from a timer and from a handler that waits."""

    def __init__(self, key, runs):
        super().__init__(key, {})
        self.runs = runs

    @handler(concurrent=1)
    async def begin(self) -> None:
        self.schedule(0, Ticker.tick(), every=0.1)
        while True:
            self.note_run()
            await asyncio.sleep(0.1)

    @handler
    def tick(self) -> None:
        self.note_run()

    def note_run(self):
        self.runs.append((self.system.name, self.system.clock()))


async def start_ticker(sim, runs):
    """Form a cluster, and return the key of a ticker on "host"."""
    await asyncio.gather(*(start_node(sim, name, VOTERS, Ticker, runs) for name in VOTERS))
    await start_node(sim, "host", VOTERS, Ticker, runs)
    await asyncio.sleep(60)
    key = KEYS[(await ask_all(sim.node("a"), Tally.locate())).index("host")]
    sim.node("host").cluster.ref("Tally", key).tell(Ticker.begin())
    await asyncio.sleep(20)
    return key


@pytest.mark.parametrize(
    "heartbeats", [(4, 1, 1, 1), (20, 1, 1, 1), (4, 4, 1, 1), (1, 4, 4, 4), (2, 2, 2, 2)]
)
def test_a_host_with_another_heartbeat_runs_steadily_and_ends_before_its_successor(heartbeats):
    async def main(sim):
        for name, heartbeat in zip(("host", *VOTERS), heartbeats, strict=True):
            sim.node(name, heartbeat=heartbeat)
        runs = []
        key = await start_ticker(sim, runs)
        assert len(runs) >= 390
        sim.network.isolate("host")
        while True:
            try:
                await sim.node("b").cluster.ref("Tally", key).ask(Ticker.tick(), 120)
                break
            except ActorError:
                continue
        await asyncio.sleep(30)
        assert runs[-1][0] != "host"

    simulate(main)


@pytest.mark.parametrize("is_cut_off", [True, False])
def test_a_host_that_wakes_from_a_suspend_runs_nothing_before_its_lease_is_renewed(is_cut_off):
    async def main(sim):
        suspended_s = 0.0
        dispatcher = sim.node("host")._dispatcher
        dispatcher.lease_clock = LeaseClock(sim.node("host").clock, lambda: suspended_s)
        runs = []
        key = await start_ticker(sim, runs)
        ref = sim.node("host").cluster.ref("Tally", key)
        await ref.ask(Tally.add(1))
        if is_cut_off:
            sim.network.isolate("host")
        runs.clear()
        suspended_s = 3600.0
        if is_cut_off:
            with pytest.raises(ActorError):
                await ref.ask(Tally.add(1), 10)
            assert not runs
        else:
            assert await ref.ask(Tally.add(1)) == 2

    simulate(main)


async def test_a_lone_host_keeps_its_actors_over_a_suspend_of_its_real_clock(monkeypatch):
    read_time = lease_clock._read_full_time
    suspended_s = 1000.0
    monkeypatch.setattr(lease_clock, "_read_full_time", lambda: read_time() + suspended_s)
    async with ActorSystem("laptop") as system:
        system.cluster.host(Tally, {})
        ref = system.cluster.ref(Tally, "ada")
        assert await ref.ask(Tally.add(1), 30) == 1
        suspended_s += 3600
        assert not system._keyed.list_hosts()[0].has_lease()
        assert await ref.ask(Tally.add(1), 30) == 2


def test_a_time_from_before_a_suspend_is_converted_to_either_side():
    loop_time, suspended_s = 10.0, 5.0
    clock = LeaseClock(lambda: loop_time, lambda: suspended_s)
    assert (clock.now(), clock.convert_to_earliest(9), clock.convert_to_latest(9)) == (15, 14, 14)
    suspended_s = 105.0
    assert clock.now() == 115
    assert clock.convert_to_earliest(9) <= 14
    assert clock.convert_to_latest(9) == 114
    loop_time = 12.0
    assert clock.convert_to_earliest(11) == 116
