"""A scenario in which the store's clock jumps, while the engines' own clocks keep running."""

from __future__ import annotations

import asyncio

from tests.durable.kit import LEASE_S, StoreClock, World

# Sizes and intervals are in leases.
_JUMPS = (0.2, 0.8, 1.5, 60, 10_000, -0.5, -3)
_INTERVALS = (0.05, 0.3, 0.6, 1.1, 1.5, 3)
_NOTICE_S = 3.0  # Polls and commits may add this much to a takeover.


def _pick(sim, *choices):
    return choices[sim.draw("clock jumps", len(choices))]


async def _keep_jumping(sim, clock, lease_s, sizes=_JUMPS):
    while True:
        await asyncio.sleep(_pick(sim, *_INTERVALS) * lease_s)
        clock.jump(_pick(sim, *sizes) * lease_s)


async def jump_for(sim, clock, lease_s, seconds):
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

    await jump_for(sim, clock, LEASE_S, 6 * LEASE_S)
    await asyncio.sleep(LEASE_S / 2)  # Each engine renews its lease by the present clock.
    assert len(world.ran) == len(set(world.ran)), f"steps have run twice: {world.ran}"

    _pick(sim, sim.crash, sim.pause)(first)
    await _wait_for_takeover(sim, clock, LEASE_S, world.until_ran("long", len(world.ran) + 1))
    await sim.calm()
