"""Sends a call to a second node if the first takes longer than usual, and uses the first answer."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import Any

from holon_actors.errors import ConfigError
from holon_actors.mesh.caller import Caller, Calling

__all__ = ["hedged"]


async def hedged(caller: Caller, calling: Calling) -> Any:
    """Return the first result. Raises `ConfigError` for a flow that must run once only."""
    found = calling.found
    if found.at_most_once:
        raise ConfigError(f"hedge({calling.service!r}): the flow is not idempotent")
    loop = caller.system.loop
    first = loop.create_task(caller.run(calling))
    tasks = [first]
    try:
        await asyncio.wait(tasks, timeout=found.most_s)
        if not first.done() and len(found.offers) > 1 and caller.may_repeat(calling):
            tried = [*calling.tried, calling.sent_to]
            tasks.append(loop.create_task(caller.run(replace(calling, tried=tried, urls=[]))))
        while True:
            done, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                tasks.remove(task)
                if task.exception() is None or not tasks:
                    return task.result()
    finally:
        for task in tasks:
            task.cancel()
        # The error of a call that nobody waits for any more is no news.
        await asyncio.gather(*tasks, return_exceptions=True)
