"""Lets an engine run code around each function of a flow, for example to open resources.

An engine puts a `FunctionCalls` object into the context variable `running_function`. A flow that
finds this object asks it to call the user's function. During that call the variable holds a
`RunningFunction` instead. So the flows that a function calls in its own code are called plainly, as
they are without an engine.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TYPE_CHECKING, Any, NamedTuple

if TYPE_CHECKING:
    from holon_actors.flows.calling.function_body import FunctionBody
    from holon_actors.flows.resources import Resource


Call = Callable[[Any], Any]

_INTERNAL = "_holon_is_internal"


class RunningFunction(NamedTuple):
    """The function of a flow that an engine has called."""

    # The name of the flow.
    flow: str
    opened: Mapping[Resource[Any], Any] | None = None  # the resources that are open around it
    body: FunctionBody | None = None


running_function: ContextVar[FunctionCalls | RunningFunction | None] = ContextVar(
    "holon_running_function", default=None
)
# A simulation has no threads, so it runs a thread's work on its event loop, and
# `steps.as_in_thread` hides the loop from that work. This variable holds the loop meanwhile.
hidden_loop: ContextVar[Any] = ContextVar("holon_hidden_loop", default=None)


class FunctionCalls:
    """Calls functions for an engine. This class only notes which one is running."""

    __slots__ = ()

    def call(self, function: RunningFunction, call: Call, value: Any) -> Any:
        """Call a sync function."""
        token = running_function.set(function)
        try:
            return call(value)
        finally:
            running_function.reset(token)

    async def call_async(self, function: RunningFunction, call: Call, value: Any) -> Any:
        """Call an async function."""
        running_function.set(function)
        try:
            return await call(value)
        finally:
            # The variable differs if the garbage collector closes this coroutine in another
            # context.
            if running_function.get() is function:
                running_function.set(self)

    async def call_durable(self, function: RunningFunction, call: Call, value: Any) -> Any:
        """Call a durable function without a job."""
        return await self.call_async(function, call, value)

    def generate(self, function: RunningFunction, call: Call, value: Any) -> Any:
        """Call a generator function, sync or async."""
        return call(value)

    def thread_work(self, call: Call, value: Any) -> Any:
        """Return `call(value)`, which is all the work of this thread for one call or stage."""
        return call(value)


PLAIN_CALLS = FunctionCalls()


def through_engine(call: Call, function: RunningFunction, method: str) -> Call:
    """Wrap `call`, so that it goes through the engine's `FunctionCalls` if one is active.

    `method` is the name of the method of `FunctionCalls` to use.
    """
    current = running_function.get

    def run(value: Any) -> Any:
        calls = current()
        if calls is None or type(calls) is RunningFunction:
            return call(value)
        return getattr(calls, method)(function, call, value)

    return run


def thread_work(call: Call, value: Any) -> Any:
    """See `FunctionCalls.thread_work`."""
    calls = running_function.get()
    return calls.thread_work(call, value) if isinstance(calls, FunctionCalls) else call(value)


def internal[F: Callable[..., Any]](function: F) -> F:
    """Mark a function of Holon's own that runs as a flow. No resource opens around it."""
    setattr(function, _INTERNAL, True)
    return function


def is_internal(function: Callable[..., Any]) -> bool:
    """Return whether a function has the mark of `internal`."""
    return _INTERNAL in getattr(function, "__dict__", ())


is_executor_inline = ContextVar("holon_is_executor_inline", default=False)


@contextmanager
def inline_executor() -> Iterator[None]:
    """In a durable function, run the calls of `run_in_executor` and `asyncio.to_thread` in place,
    instead of pausing the job. Before anyio 4.17 that includes `anyio.to_thread`. Elsewhere it has
    no effect.

    Use it only for quick, pure code: that blocks the engine, and runs again in every replay.
    """
    with is_executor_inline.set(True):
        yield
