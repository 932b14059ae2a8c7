"""Rejecting an ask: its caller gets an error instead of an answer."""

from __future__ import annotations

import asyncio
from typing import Any

from holon_actors.util.user_errors import safe_repr

__all__ = ["reject"]


def reject(answer: asyncio.Future[Any] | None, error: BaseException) -> None:
    """End an ask with an error, unless the ask has ended. `answer` is None if the message was no
    ask.
    """
    if answer is None or answer.done():
        return
    if isinstance(error, StopIteration):
        # A future does not accept StopIteration, which would end the coroutine that awaits it.
        wrapped = RuntimeError(f"the handler raised {safe_repr(error)}")
        wrapped.__cause__ = error
        error = wrapped
    answer.set_exception(error)
