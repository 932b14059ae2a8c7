"""Rejecting an ask: its caller gets an error instead of a reply."""

from __future__ import annotations

import asyncio
from typing import Any

from holon_actors.util.user_errors import safe_repr


def reject(reply: asyncio.Future[Any] | None, error: BaseException) -> None:
    """End an ask with an error, unless the ask has ended. `reply` is None if the message was no
    ask.
    """
    if reply is not None and not reply.done():
        reply.set_exception(for_future(error))


def for_future(error: BaseException) -> BaseException:
    """Return an error as a future accepts it. StopIteration would end the awaiting coroutine."""
    if not isinstance(error, StopIteration):
        return error
    wrapped = RuntimeError(f"the handler raised {safe_repr(error)}")
    wrapped.__cause__ = error
    return wrapped
