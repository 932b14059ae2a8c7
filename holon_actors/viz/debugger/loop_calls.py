"""Runs a synchronous composition of an async flow in a thread, and its functions on the loop.

A *composition* is a flow that is made of other flows, such as `parse | check`. It is synchronous if
all of them are, and may still be a part of an async flow.

Without a debugger, such a composition runs on the event loop. A pause between two of its functions
would block that loop, so here it blocks a thread. The functions themselves still run on the loop,
and see the same thread and context variables as without a debugger.
"""

import asyncio
import concurrent.futures
import threading
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context, ContextVar, copy_context
from typing import Any

from holon_actors.util.interrupts import is_from_user
from holon_actors.util.loops.asyncio_private import quiet_shield
from holon_actors.util.user_errors import attempt

LoopCallOutcome = tuple[bool, Any]  # (True, result) or (False, error)


class LoopCalls:
    """Calls functions on an event loop, for a thread that waits for them."""

    def __init__(
        self, loop: asyncio.AbstractEventLoop, context: Context, takes_functions: bool
    ) -> None:
        self._context = context
        # Whether the functions are to be called on the loop. False for a part of the flow that asks
        # for a thread or a process of its own, because its functions may block.
        self.takes_functions = takes_functions
        self.loop = loop

    def call(self, function: Callable[[Any], Any], value: Any) -> Any:
        """Call a function on the loop. Returns its result or raises its error."""
        done: concurrent.futures.Future[Any] = concurrent.futures.Future()
        self.loop.call_soon_threadsafe(self._call, function, value, done, context=self._context)
        return done.result()

    def _call(
        self, function: Callable[[Any], Any], value: Any, done: concurrent.futures.Future[Any]
    ) -> None:
        try:
            result = function(value)
        except BaseException as error:
            done.set_exception(error)
            if is_from_user(error):  # a Ctrl-C ends the program
                raise
        else:
            done.set_result(result)


# In a thread of `run_in_thread`, the way back to the event loop that waits for the thread.
current_loop_calls: ContextVar[LoopCalls | None] = ContextVar("holon_debug_loop", default=None)


async def run_in_thread(
    call: Callable[[Any], Any], value: Any, *, functions_on_loop: bool = True
) -> Any:
    """Run a synchronous composition in a thread of its own, with its functions on this loop.

    A cancellation is raised after the composition has ended, as without a debugger.
    """
    loop = asyncio.get_running_loop()
    context = copy_context()
    ended: asyncio.Future[LoopCallOutcome] = loop.create_future()

    def work() -> None:
        current_loop_calls.set(LoopCalls(loop, context, functions_on_loop))
        outcome = attempt(call, value)
        with suppress(RuntimeError):  # the loop has closed, and no caller is left
            loop.call_soon_threadsafe(ended.set_result, outcome)

    # The functions run in `context`. The thread gets a copy, as only one thread at a time can be in
    # a context.
    threading.Thread(target=context.copy().run, args=(work,), name="debugged", daemon=True).start()
    cancelled: asyncio.CancelledError | None = None
    while not ended.done():
        try:
            await quiet_shield(ended)
        except asyncio.CancelledError as error:
            cancelled = error
    _adopt_variables(context)
    if cancelled is not None:
        raise cancelled
    succeeded, result = ended.result()
    if succeeded:
        return result
    raise result


def _adopt_variables(context: Context) -> None:
    """Set the context variables that functions have set in `context`."""
    current = copy_context()
    for variable, value in context.items():
        if variable not in current or current[variable] is not value:
            variable.set(value)
