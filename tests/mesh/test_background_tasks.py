"""Which deadline a call has if it comes from a task that has outlived its flow."""

import asyncio
from contextlib import suppress

import pytest

from holon_actors import flow, mesh, time_remaining
from holon_actors.mesh import CallTimeout, MeshNode, Router, StaticDiscovery
from holon_actors.testing import Simulation


@flow
async def seconds_left() -> float:
    return time_remaining(asyncio.get_running_loop().time())


async def end_by_returning():
    pass


async def end_by_raising():
    raise LookupError


async def end_by_timeout():
    await asyncio.sleep(3600)


def call_from_background_task(end, delay_s):
    """Return the time limit of a call that a flow's task makes later, or the call's error."""
    tasks = []

    async def call_later():
        await asyncio.sleep(delay_s)
        return await mesh.call("seconds_left", timeout=100)

    @flow
    async def start_task() -> None:
        tasks.append(asyncio.create_task(call_later()))
        await end()

    async def scenario(sim):
        nodes = StaticDiscovery(["sim://a"])
        node = MeshNode(
            "a", flows=[start_task, seconds_left], discovery=nodes, system=sim.node("a")
        )
        async with node, Router(discovery=nodes, system=sim.node("app")) as router:
            with suppress(LookupError, CallTimeout):
                await router.call("start_task", timeout=10)
            (outcome,) = await asyncio.gather(*tasks, return_exceptions=True)
            return outcome

    return Simulation(1).run(scenario)


@pytest.mark.parametrize("delay_s", [5, 60])
@pytest.mark.parametrize("end", [end_by_returning, end_by_raising])
def test_a_task_of_a_flow_that_has_ended_by_itself_has_its_own_time(end, delay_s):
    assert call_from_background_task(end, delay_s) == pytest.approx(100, abs=1)


def test_a_task_of_a_running_flow_has_the_time_of_that_flow():
    assert call_from_background_task(end_by_timeout, 5) == pytest.approx(5, abs=1)


def test_a_task_of_a_flow_that_has_timed_out_has_no_time():
    assert isinstance(call_from_background_task(end_by_timeout, 60), CallTimeout)
