"""Makes the calls that take `connection=`. A sync connection belongs to the caller's thread."""

from __future__ import annotations

from collections.abc import Callable, Coroutine
from typing import Any, TypeVar

from holon_actors.durable.client import AfterCommit, BlockingCall, Driver
from holon_actors.storage.app_connections import run_now

__all__ = ["AfterCommit", "call_with"]

T = TypeVar("T")


def call_with(
    connection: Any,
    call: Callable[[Any], Coroutine[Any, Any, T]],
    run: Callable[[Coroutine[Any, Any, Any]], Any],
    driver: Driver | None,
) -> T:
    """Return the result of an async method. `call` passes it a `connection=`, and `run` runs a
    coroutine on an event loop. With the `driver` of a test, the connection is ignored.
    """
    if connection is not None and driver is None:
        return run_now(call(BlockingCall(connection, run)))
    result: T = run(call(None))
    return result
