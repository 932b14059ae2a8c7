"""Isolation "process": the limits of memory and processor time."""

from __future__ import annotations

import time
from typing import Any

import pytest

from holon_actors.flows import flow
from holon_actors.runtime import CpuTimeExceeded, MemoryLimitExceeded, ResourceLimits
from tests.runtime import sample_flows
from tests.runtime.sample_flows import add
from tests.runtime.test_worker_slot import engine

pytestmark = pytest.mark.system


async def test_memory_over_the_limit_fails_the_flow() -> None:
    async with engine(resource_limits=ResourceLimits(memory="512MB")) as one:
        with pytest.raises(MemoryLimitExceeded, match="'allocate'") as caught:
            await one.execute(sample_flows.allocate, 2 * 10**9)
        assert caught.value.limit_bytes == 512_000_000
        assert isinstance(caught.value, MemoryError)
        assert await one.execute(sample_flows.allocate, 10**6) == 10**6


async def test_shared_memory_counts(note: str) -> None:
    async with engine(resource_limits=ResourceLimits(memory="64MB")) as one:
        # The engine's own process is over 64 MB, so one flow at a time is admitted, which will do.
        with pytest.raises(MemoryLimitExceeded) as caught:
            await one.execute(sample_flows.hoard_shared, (note, 10**8))
        assert caught.value.used_bytes is not None
        assert await one.execute(add, (1, 2)) == 3


async def test_without_a_limit_a_memory_error_is_the_flows_own() -> None:
    @flow
    def out_of_memory(_: Any) -> None:
        raise MemoryError("mine")

    async with engine() as one:
        with pytest.raises(MemoryError, match="mine") as caught:
            await one.execute(out_of_memory)
    assert not isinstance(caught.value, MemoryLimitExceeded)


async def test_processor_time_over_the_limit_fails_the_flow() -> None:
    async with engine(resource_limits=ResourceLimits(cpu_time=0.2)) as one:
        with pytest.raises(CpuTimeExceeded, match="'spin'"):
            await one.execute(sample_flows.spin)
        assert await one.execute(add, (1, 2)) == 3


async def test_memory_counts_when_it_is_used_and_not_when_it_is_reserved() -> None:
    async with engine(resource_limits=ResourceLimits(memory="256MB")) as one:
        assert await one.execute(sample_flows.reserve, 10**11) == 10**11
        with pytest.raises(MemoryLimitExceeded) as caught:
            await one.execute(sample_flows.use_shortly, 300 * 10**6)
        assert caught.value.used_bytes is not None
        assert await one.execute(sample_flows.use_shortly, 10**6) == 10**6


async def test_memory_that_the_system_refuses_is_the_memory_limit_too() -> None:
    async with engine(resource_limits=ResourceLimits(memory="256MB")) as one:
        with pytest.raises(MemoryLimitExceeded):
            await one.execute(sample_flows.reserve, 2**60)


@pytest.mark.parametrize("fails", [False, True])
async def test_processor_time_counts_however_the_flow_ends(fails: bool) -> None:
    @flow
    def busy() -> None:
        end = time.process_time() + 0.15
        while time.process_time() < end:
            pass
        if fails:
            raise ValueError

    async with engine(resource_limits=ResourceLimits(cpu_time=0.1)) as one:
        with pytest.raises(CpuTimeExceeded):
            await one.execute(busy)
        assert not one.stats().worker_pids  # so no thread of the flow goes on


async def test_memory_that_an_earlier_flow_has_left_does_not_count() -> None:
    @flow
    def keep(size: int) -> None:
        vars(time)["kept"] = b"x" * size

    async with engine(resource_limits=ResourceLimits(memory="200MB")) as one:
        await one.execute(keep, 60 * 10**6)
        assert await one.execute(sample_flows.use_shortly, 160 * 10**6) == 160 * 10**6
