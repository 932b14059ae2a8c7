"""The scenarios in which the store's clock jumps, while the engines' own clocks keep running."""

from __future__ import annotations

import asyncio

from holon_actors.durable.rows import keys
from tests.durable.kit import LEASE_S, StoreClock, World
from tests.durable.simulation import cluster
from tests.durable.simulation.books import Order
from tests.durable.simulation.entities import Hosts

# Sizes and intervals are in leases.
_JUMPS = (0.2, 0.8, 1.5, 60, 10_000, -0.5, -3)
_INTERVALS = (0.05, 0.3, 0.6, 1.1, 1.5, 3)
_NOTICE_S = 3.0  # Polls and commits may add this much to a takeover.
_ASK_S = 1e6  # An ask is not retried once the clock has jumped past its timeout.


def _pick(sim, *choices):
    return choices[sim.draw("clock jumps", len(choices))]


async def _keep_jumping(sim, clock, lease_s, sizes=_JUMPS):
    while True:
        await asyncio.sleep(_pick(sim, *_INTERVALS) * lease_s)
        clock.jump(_pick(sim, *sizes) * lease_s)


async def _jump_for(sim, clock, lease_s, seconds):
    jumping = asyncio.create_task(_keep_jumping(sim, clock, lease_s))
    await asyncio.sleep(seconds)
    jumping.cancel()


async def _wait_for_takeover(sim, clock, lease_s, takeover):
    """Await `takeover` while the clock stays, is set back, or keeps jumping forward."""
    set_back_s = _pick(sim, 0, 0, 2 * lease_s)
    clock.jump(-set_back_s)
    jumping = asyncio.create_task(_keep_jumping(sim, clock, lease_s, _pick(sim, [0], [0.3, 60])))
    try:
        await asyncio.wait_for(takeover, set_back_s + 2 * lease_s + _NOTICE_S)
    finally:
        jumping.cancel()


def _record_deleted_leases(store):
    """Return a list that gets the key of each lease that is deleted from now on."""
    deleted = []
    report_write = store._on_write

    def on_write(node, write):
        report_write(node, write)
        if write.key.startswith(keys.LEASES) and write.value is None:
            deleted.append(write.key)

    store._on_write = on_write
    return deleted


async def jobs_across_jumps(sim):
    """No step of a running engine runs twice, and that of a dead one is taken over."""
    clock = StoreClock(sim)
    world = World(sim)
    step = world.step("long", seconds=1e6)
    first = await world.start(step)
    await world.client.submit(step, 0)
    await world.until_ran("long")
    for number in range(_pick(sim, 1, 2, 4)):  # A large fleet reads its leases in another way.
        await world.start(step, lease=_pick(sim, LEASE_S, 6 * LEASE_S))
        await world.client.submit(step, number + 1)
    await world.until_ran("long", len(world.engines))

    await _jump_for(sim, clock, LEASE_S, 6 * LEASE_S)
    await asyncio.sleep(LEASE_S / 2)  # Each engine renews its lease by the present clock.
    assert len(world.ran) == len(set(world.ran)), f"steps have run twice: {world.ran}"

    _pick(sim, sim.crash, sim.pause)(first)
    await _wait_for_takeover(sim, clock, LEASE_S, world.until_ran("long", len(world.ran) + 1))
    await sim.calm()


async def entities_across_jumps(sim):
    """No turn of a running host runs twice, and the entities of a dead one are taken over."""
    lease_s = cluster.LEASE_S
    clock = StoreClock(sim)
    hosts = Hosts(sim, idle_timeout=120, max_active=100)
    nodes = await hosts.start_all(hosts.pick(2, 3))
    _, slow_class = hosts.classes
    refs = [hosts.client.ref(slow_class, key) for key in "abc"]
    deleted_leases = _record_deleted_leases(sim.store())
    await asyncio.sleep(1)

    async def ask_all(tag, seconds):
        orders = {ref: Order("note", f"{tag} {ref.key}", None, seconds) for ref in refs}
        await asyncio.gather(*(ref.ask(order, _ASK_S) for ref, order in orders.items()))

    await asyncio.gather(
        ask_all("during", 8 * lease_s), _jump_for(sim, clock, lease_s, 6 * lease_s)
    )
    assert not deleted_leases, "running hosts were taken for dead"
    twice = [tag for tag, runs in hosts.library.runs.items() if len(runs) > 1]
    assert not twice, f"turns have run twice: {twice}"

    sim.crash(max(nodes, key=lambda node: hosts.engines[node]._entities.host.active.count))
    await _wait_for_takeover(sim, clock, lease_s, ask_all("after", 0))
    hosts.referee.check()
