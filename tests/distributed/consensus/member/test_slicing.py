"""Steps of long work, and the iterations of the event loop between them."""

from __future__ import annotations

import asyncio
import os

import pytest

from holon_actors.distributed.consensus.member import snapshotting as module
from holon_actors.distributed.consensus.member.snapshotting import Slices


class Others:
    """Counts the iterations of the event loop that others have."""

    def __init__(self) -> None:
        self.iterations = 0
        self._count()

    def _count(self) -> None:
        self.iterations += 1
        asyncio.get_running_loop().call_soon(self._count)


async def iterations_of_others(steps: int) -> int:
    slices, others = Slices(), Others()
    for _ in range(steps):
        await slices.stepped()
    return others.iterations - 1


async def test_quick_steps_follow_on_each_other_until_they_are_many(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(module, "_SLICE_S", 60.0)
    assert await iterations_of_others(99) == 0
    assert await iterations_of_others(100) == 4
    assert await iterations_of_others(300) == 12


async def test_a_step_that_takes_long_is_followed_by_the_others(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(module, "_SLICE_S", 0.0)
    assert await iterations_of_others(3) == 12


@pytest.mark.skipif(not hasattr(os, "sched_yield"), reason="it has no such call")
async def test_the_system_s_flushes_have_the_processor_between_slices(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    yields: list[None] = []
    monkeypatch.setattr(module, "_SLICE_S", 60.0)
    monkeypatch.setattr(os, "sched_yield", lambda: yields.append(None))
    await iterations_of_others(250)
    assert len(yields) == 2
    monkeypatch.delattr(os, "sched_yield")
    assert await iterations_of_others(100) == 4
