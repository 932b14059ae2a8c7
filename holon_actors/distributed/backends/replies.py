"""Waits for the replies of a cluster."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from threading import Thread
from typing import TypeVar

__all__ = ["in_thread", "reply_of"]

T = TypeVar("T")

REPLY_S = 30


async def reply_of(request: Awaitable[T]) -> T:
    """Return a reply, or raise `TimeoutError`. Time in which this program's event loop was blocked
    does not count, as the reply may have arrived long ago.
    """
    reply = asyncio.ensure_future(request)
    try:
        for _ in range(REPLY_S):
            await asyncio.wait([reply], timeout=1.0)
            if reply.done():
                return reply.result()
        raise TimeoutError(f"no reply in {REPLY_S} s")
    finally:
        reply.cancel()


def in_thread(call: Callable[[], T]) -> Future[T]:
    """Start a blocking call that may never return. It does not keep the program from exiting."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(call())
        except Exception as error:  # noqa: BLE001  # for whoever awaits it
            future.set_exception(error)

    Thread(target=run, name="holon-backend", daemon=True).start()
    return future
