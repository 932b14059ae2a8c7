"""A second call beside a slow one."""

from __future__ import annotations

import asyncio
import gc
from dataclasses import dataclass, field
from types import SimpleNamespace
from typing import Any, cast

import pytest

from holon_actors.mesh.balancing import Balancer
from holon_actors.mesh.caller import Caller, CallState
from holon_actors.mesh.messages import Offer
from holon_actors.mesh.router import hedged
from holon_actors.mesh.service_table import Service
from holon_actors.runtime import RetryBudget
from holon_actors.runtime.recovery import RetryLedger


@dataclass
class Calls:
    """Stands for the calls of a router. The second one fails as it is cancelled."""

    system: Any
    gate: asyncio.Event = field(default_factory=asyncio.Event)
    begun: int = 0

    def may_repeat(self, _: CallState) -> bool:
        return True

    async def run(self, _: CallState) -> str:
        self.begun += 1
        if self.begun == 1:
            await self.gate.wait()
            return "the first"
        self.gate.set()
        try:
            await asyncio.Event().wait()
        finally:
            raise LookupError("the second, which was cancelled")


@pytest.mark.slow
async def test_the_error_of_the_other_call_is_no_news() -> None:
    loop = asyncio.get_running_loop()
    reported: list[Any] = []
    loop.set_exception_handler(lambda _, context: reported.append(context))
    service = Service("f", "f", None, None, cast("Balancer", None), RetryLedger(RetryBudget()))
    for instance in "ab":
        service.put(instance, [Offer("work")])
    calling = CallState("f", service, None, None, None, None, 60.0, at_most_once=False)
    calls = Calls(SimpleNamespace(loop=loop))
    assert await hedged(cast("Caller", calls), calling) == "the first"
    assert calls.begun == 2
    gc.collect()
    assert reported == []
