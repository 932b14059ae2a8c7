"""Cancels tasks that use a client library, which may swallow a cancellation."""

import asyncio
from typing import Any

AGAIN_S = 0.5


async def end_tasks(*tasks: asyncio.Future[Any] | None) -> None:
    """Cancel tasks, and wait until they have ended.

    The cancellation is repeated every `AGAIN_S`. A client library may swallow one that arrives
    together with a result.
    """
    pending = {task for task in tasks if task is not None}
    while pending:
        for task in pending:
            task.cancel()
        _, pending = await asyncio.wait(pending, timeout=AGAIN_S)
