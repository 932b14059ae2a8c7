"""Runs async methods that take `connection=` for a blocking caller.

With `connection=`, a method such as `submit` writes within the application's own database
transaction. A sync connection belongs to the caller's thread, so the method's coroutine is run in
that thread, without an event loop. The connection is wrapped in a `BlockingCall`, through which the
method can still run on a loop those parts that need one.
"""

from collections.abc import Callable, Coroutine
from typing import Any

from holon_actors.durable.client import AfterCommit, BlockingCall, Driver
from holon_actors.storage.app_connections import run_now

__all__ = ["AfterCommit", "call_with"]


def call_with[T](
    connection: Any,
    call: Callable[[Any], Coroutine[Any, Any, T]],
    run: Callable[[Coroutine[Any, Any, Any]], Any],
    driver: Driver | None,
) -> T:
    """Call an async method, and return its result.

    `call` takes the value for `connection=` and returns the method's coroutine. `run` runs a
    coroutine on an event loop. In a test, where there is a `driver`, the connection is ignored.
    """
    if connection is not None and driver is None:
        return run_now(call(BlockingCall(connection, run)))
    result: T = run(call(None))
    return result
