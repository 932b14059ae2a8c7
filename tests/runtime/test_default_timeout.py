"""`ResourceLimits(timeout=...)` limits the calls that have no other timeout."""

import asyncio

import pytest

from holon_actors import ConfigError, flow
from holon_actors.flows import retry, timeout
from holon_actors.mesh import MeshNode
from holon_actors.runtime import Engine, ExecutionTimeout, ResourceLimits
from holon_actors.serving import Batch, Call, Code
from tests.support.virtual_time import run_virtual

LIMITS = ResourceLimits(timeout="40s")


@flow
async def nap(seconds: float) -> str:
    return await asyncio.sleep(seconds, "rested")


@flow
async def naps(seconds: float):
    yield await nap(seconds)


def test_a_call_or_stream_without_a_timeout_gets_that_of_the_engine():
    async def main():
        async with Engine(resource_limits=LIMITS) as engine:
            assert await engine.execute(nap, 39) == "rested"
            with pytest.raises(ExecutionTimeout, match="within 40 s"):
                await engine.execute(nap, 41)
            with pytest.raises(ExecutionTimeout, match="within 40 s"):
                _ = [item async for item in engine.stream(naps, 41)]

    run_virtual(main())


def test_a_longer_timeout_of_the_caller_or_the_flow_wins():
    async def main():
        async with Engine(resource_limits=LIMITS) as engine:

            @flow
            async def outer(seconds: float) -> str:
                return await engine.execute(nap, seconds)

            assert await engine.execute(outer, 50, timeout=60) == "rested"
            for patient in (flow(nap, timeout=60, retries=1), retry(timeout(nap, 60))):
                assert await engine.execute(patient, 50) == "rested"

    run_virtual(main())


def test_it_replaces_the_default_of_a_server_and_counts_for_each_item_of_a_batch():
    async def main():
        engine = Engine(resource_limits=LIMITS)
        async with MeshNode("bed", bind="inproc://bed", flows=[nap], engine=engine) as node:
            assert await node.call("nap", 39) == "rested"
            with pytest.raises(ExecutionTimeout, match="within 40 s"):
                await node.call("nap", 41)
            batch = Batch([39, 39], clock=node.system.clock)
            answer = await node._server.answer(Call(flow="nap", input=batch, each=True))
            assert answer.code is Code.OK

    run_virtual(main())


@pytest.mark.parametrize("value", [0, -1, "soon"])
def test_an_invalid_timeout_is_rejected(value):
    with pytest.raises(ConfigError, match="timeout"):
        ResourceLimits(timeout=value)
