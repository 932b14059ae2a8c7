"""Rejecting an ask: its caller gets an error instead of a reply."""

import asyncio
from typing import Any

from holon_actors.util.user_errors import safe_repr


def reject(reply: asyncio.Future[Any] | None, error: BaseException) -> None:
    """Fail an ask with `error`, unless it has ended. For a tell, `reply` is None: do nothing."""
    if reply is not None and not reply.done():
        reply.set_exception(for_future(error))


def for_future(error: BaseException) -> BaseException:
    """Return `error` in a form that a future accepts.

    A StopIteration is wrapped, because it would silently end the coroutine that awaits the future.
    """
    if not isinstance(error, StopIteration):
        return error
    wrapped = RuntimeError(f"the handler raised {safe_repr(error)}")
    wrapped.__cause__ = error
    return wrapped
