"""A burst of messages is reported for the actors of users only."""

from __future__ import annotations

from typing import Any

import pytest

from holon_actors import ActorSystem, Engine, GetStats, MailboxHighWater, Unbounded
from holon_actors.distributed import Worker
from holon_actors.distributed.worker.worker_actor import FlowsChanged
from tests.actors.kit import Echo, Heard, iterations

BURST = Unbounded().high_water + 500


@pytest.mark.slow
async def test_the_actors_of_a_worker_and_its_engine_are_not_reported(
    caplog: pytest.LogCaptureFixture,
) -> None:
    async with ActorSystem("worker") as system:
        marks = Heard(system, MailboxHighWater)
        engine = Engine(system=system)
        async with Worker(flows=[], engine=engine, system=system) as worker:
            mine: Any = system.spawn(Echo, name="mine")
            for _ in range(BURST):
                worker._tell(FlowsChanged())
                engine.ref.tell(GetStats())
                mine.tell("x")
            await iterations()
    assert [mark.ref for mark in marks] == [mine]
    (warning,) = (text for text in caplog.messages if "unread messages" in text)
    assert "/user/mine" in warning
