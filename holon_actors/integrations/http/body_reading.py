"""Reads the body of a request within limits of size and time.

A caller that sends a byte a second would otherwise hold a connection for as long as it likes. The
time grows with what has arrived, so that large uploads over slow lines are possible.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator

from holon_actors.integrations.http.messages import BodyTooLarge, BodyTooSlow, Take

__all__ = ["Limits", "pass_within"]


class Limits:
    """How large a body may be, and how slow its sender."""

    def __init__(self, size_max: int, *, wait_s: float = 20.0, rate_min: int = 1_000) -> None:
        self.size_max = size_max
        self.wait_s = wait_s  # before the rate counts
        self.rate_min = rate_min  # bytes per second

    def check_size(self, size: int) -> None:
        """Raise `BodyTooLarge` for a size that is over the limit."""
        if size > self.size_max:
            raise BodyTooLarge(f"the body exceeds the limit of {self.size_max} bytes")

    def ends_at(self, began: float, size: int) -> float:
        """Return when more has to be there than the `size` bytes so far."""
        return began + self.wait_s + size / self.rate_min


async def pass_within(limits: Limits, chunks: AsyncIterator[bytes], take: Take) -> None:
    """Pass each piece of a body to `take`. Raises `BodyTooLarge` and `BodyTooSlow`."""
    began = asyncio.get_running_loop().time()
    size = 0
    try:
        async with asyncio.timeout_at(limits.ends_at(began, 0)) as limit:
            async for chunk in chunks:
                size += len(chunk)
                limits.check_size(size)
                take(chunk)
                limit.reschedule(limits.ends_at(began, size))
    except TimeoutError:
        raise BodyTooSlow(f"the body arrived too slowly: {size} bytes so far") from None
