"""Runs the code of an actor with `dispatcher="thread"` in a simulation, without a thread.

Such code may block, in `time.sleep` or while it waits for a reply. It runs in a greenlet, which is
a call stack that can be suspended. A call that would block suspends the greenlet, and the kernel
gets a coroutine that continues it, as if the handler were `async`.
"""

import asyncio
from collections.abc import Awaitable, Callable
from concurrent.futures import Future
from contextlib import suppress
from functools import partial
from typing import Any

from holon_actors.actors.kernel.running import constructing_cell
from holon_actors.testing.errors import RealWorldRefused

greenlet: Any = None
with suppress(ImportError):  # Code that never blocks runs without it.
    import greenlet  # type: ignore[no-redef,import-untyped,unused-ignore]

NEEDS_EXTRA = 'for an actor with dispatcher="thread", pip install "holon-actors[testing]"'


def call_as_thread(function: Callable[..., Any], *args: Any) -> Any:
    """Return the result of a function, or a coroutine for that result if the function blocks."""
    if greenlet is None:
        return function(*args)
    thread = greenlet.greenlet(function)
    thread.is_holon_thread = True
    outcome = _enter(thread, thread.switch, *args)
    return outcome if thread.dead else _continue(thread, outcome)


def _enter(thread: Any, switch: Callable[..., Any], *args: Any) -> Any:
    """Run a greenlet with the caller's context variables, until it blocks or ends."""
    thread.gr_context = greenlet.getcurrent().gr_context
    return switch(*args)


async def _continue(thread: Any, outcome: Any) -> Any:
    """Finish a greenlet. Until it has ended, `outcome` starts the wait that it is blocked in."""
    while not thread.dead:
        try:
            value = await outcome()
        except BaseException as error:  # noqa: BLE001  # The blocked call raises it.
            outcome = _enter(thread, thread.throw, error)
        else:
            outcome = _enter(thread, thread.switch, value)
    return await outcome if hasattr(outcome, "__await__") else outcome


def can_block() -> bool:
    """Return whether the caller is a sync handler or hook of an actor on a simulated thread."""
    if greenlet is None or constructing_cell() is not None:
        return False
    return hasattr(greenlet.getcurrent(), "is_holon_thread")


def block_on(wait: Callable[[], Awaitable[Any]]) -> Any:
    """Suspend the caller, for which `can_block` must hold, and return what `await wait()` does."""
    return greenlet.getcurrent().parent.switch(wait)


def sleep(seconds: float) -> None:
    """Do what `time.sleep` does in a simulation. Raises `RealWorldRefused` on the event loop."""
    if can_block():
        block_on(partial(asyncio.sleep, seconds))
    elif not getattr(constructing_cell(), "simulates_thread", False):  # `spawn` takes no time.
        instead = "await asyncio.sleep(), which takes no real time"
        raise RealWorldRefused("time.sleep", instead if greenlet else f"{instead}; {NEEDS_EXTRA}")


def wait_for(future: Future[Any], timeout_s: float | None) -> None:
    """Suspend the caller until a future is done, or the time is over."""

    async def wait() -> None:
        is_done = asyncio.Event()
        future.add_done_callback(lambda _: is_done.set())
        async with asyncio.timeout(timeout_s):
            await is_done.wait()

    block_on(wait)
