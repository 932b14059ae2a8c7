"""Ends tasks that use a client library."""

from __future__ import annotations

import asyncio
from typing import Any

AGAIN_S = 0.5


async def end_tasks(*tasks: asyncio.Future[Any] | None) -> None:
    """Cancel tasks, and wait for their end.

    A task may go on after a cancellation: `asyncio.wait_for` of Python 3.11, which clients use,
    loses one that comes together with a result. So it is repeated.
    """
    left = {task for task in tasks if task is not None}
    while left:
        for task in left:
            task.cancel()
        left = (await asyncio.wait(left, timeout=AGAIN_S))[1]
