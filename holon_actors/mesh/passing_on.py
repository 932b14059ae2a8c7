"""Makes calls for the command line, which asks any node of a mesh."""

from __future__ import annotations

from typing import Any

from holon_actors.mesh.caller import Caller, Calling
from holon_actors.serving import Call

__all__ = ["pass_on"]


async def pass_on(caller: Caller, call: Call) -> Any:
    """Return the result of a flow without the flow's classes: see `plain_results`."""

    def begin(left: float | None) -> Calling:
        key = call.idempotency_key
        return caller.begin(call.flow, call.input, left, call.version, None, key)

    calling = await caller.begin_patiently(begin, call.timeout)
    calling.plain = True
    calling.json = call.json
    return await caller.run(calling)
