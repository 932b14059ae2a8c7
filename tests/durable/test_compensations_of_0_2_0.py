"""Jobs that 0.2.0 has left in the middle of a compensation continue.

`compensations-0.2.0.json` has the rows that `fill` has left with that version. It interrupted
cleanup, so a replay has to do the same.
"""

import asyncio
import json
from pathlib import Path

from holon_actors import flow, flows
from holon_actors.storage.store import ABSENT, Write
from tests.durable.kit import simulated

SHAPES = ("plain", "interrupted", "sibling", "child", "timeout")


def application(world):
    first, release = world.step("first", seconds=5), world.step("release", seconds=20)
    fail, last = world.step("fail", seconds=1, failures=9), world.step("last")

    async def in_cleanup():
        try:
            await flows.sleep(0.1)
        finally:
            await first()

    @flow(durable=True)
    async def child():
        try:
            await flows.sleep("1d")
        finally:
            await release("of the child")

    @flow(durable=True)
    async def order(shape):
        cleaning = flow(in_cleanup, durable=True)
        work = {
            "plain": flows.sleep("1d"),
            "interrupted": cleaning,
            "sibling": flows.parallel([cleaning, fail]),
            "child": flows.child(child),
            "timeout": flows.timeout(cleaning, 1),
        }
        try:
            await work[shape]()
        finally:
            await release(shape)
            await last(shape)

    return order, child


async def fill(world):
    node = await world.start(*application(world))
    jobs = [await world.client.submit("order", shape, id=shape) for shape in SHAPES]
    await asyncio.sleep(2)
    await asyncio.gather(*(job.cancel() for job in jobs if job.id not in ("sibling", "timeout")))
    world.sim.crash(node)


@simulated
async def test_the_compensations_of_0_2_0_continue(world):
    rows = json.loads(Path(__file__).with_name("compensations-0.2.0.json").read_text())
    writes = [Write(bytes.fromhex(key), ABSENT, 1, bytes.fromhex(row)) for key, row in rows.items()]
    world.sim.store().table.commit(writes)
    await asyncio.sleep(20)  # to a time after the last write
    await world.start(*application(world))
    outcomes = await asyncio.gather(*map(world.client.job, SHAPES), return_exceptions=True)
    names = [type(each).__name__ for each in outcomes]
    assert names == ["JobCancelled", "JobCancelled", "ValueError", "JobCancelled", "FlowTimeout"]
    assert world.runs == {"release": 6, "last": 5}
    assert world.ran.index(("release", "of the child")) < world.ran.index(("release", "child"))
