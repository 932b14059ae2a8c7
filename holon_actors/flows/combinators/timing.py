"""`timeout`: an upper limit for the run time of a flow."""

# A coroutine function also fits the overload for plain ones; mypy takes the first that fits.
# mypy: disable-error-code="overload-overlap"

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, ClassVar, overload

from holon_actors.flows._body import AsyncCall, Body, Part, SyncCall, Wiring
from holon_actors.flows.clock import current_clock, time_limits
from holon_actors.flows.combinators._types import (
    A,
    AsyncFunctionOf,
    AsyncFunctionWith,
    B,
    F,
    FunctionOf,
    P,
)
from holon_actors.flows.decorator import Several, to_flow
from holon_actors.flows.durations import Duration, seconds_of
from holon_actors.flows.errors import FlowTimeout
from holon_actors.flows.flow import AsyncFlow, AsyncFunction, Flow, SyncFlow, SyncFunction, build


@dataclass(frozen=True, eq=False, repr=False)
class TimeoutBody(Body):
    """A flow that fails if it takes too long."""

    kind: ClassVar[str] = "timeout"
    entry: ClassVar[int | None] = 0
    outcome: ClassVar[int | None] = 0
    flow: Flow[Any, Any]
    limit_s: float

    @property
    def parts(self) -> tuple[Part, ...]:
        """The flow that is limited."""
        return (Part("", self.flow),)

    @property
    def stays_in_engine(self) -> bool:
        """True, so that the limit can stop a process."""
        return True

    def details(self) -> dict[str, Any]:
        return {"seconds": self.limit_s}

    def sync(self, wiring: Wiring[SyncCall]) -> SyncCall:
        (call,) = wiring.calls
        name, limit_s = self.flow.label, self.limit_s

        def run(value: Any) -> Any:
            clock = current_clock()
            started = clock.monotonic()
            result = call(value)
            if clock.monotonic() - started > limit_s:
                raise FlowTimeout(name, limit_s)
            return result

        return run

    def asynchronous(self, wiring: Wiring[AsyncCall]) -> AsyncCall:
        import asyncio  # noqa: PLC0415

        (call,) = wiring.calls
        name, limit_s = self.flow.label, self.limit_s

        async def run(value: Any) -> Any:
            limit = asyncio.timeout(limit_s)
            around = time_limits.get()
            if around is not None:
                time_limits.set((*around, limit))
            is_cancelled = False
            try:
                async with limit:
                    try:
                        return await call(value)
                    except asyncio.CancelledError:
                        is_cancelled = True  # before Python 3.11.3, the TimeoutError has no cause
                        raise
            except TimeoutError as error:
                # A TimeoutError that the flow itself raised is passed on unchanged.
                if is_cancelled:
                    raise FlowTimeout(name, limit_s) from error
                raise
            finally:
                if around is not None:
                    time_limits.set(around)

        return run


@overload
def timeout(f: F, seconds: Duration) -> F: ...
@overload
def timeout(f: AsyncFunctionOf[A, B], seconds: Duration) -> AsyncFlow[A, B]: ...
@overload
def timeout(f: FunctionOf[A, B], seconds: Duration) -> SyncFlow[A, B]: ...
@overload
def timeout(f: AsyncFunctionWith[P, B], seconds: Duration) -> AsyncFunction[P, Several, B]: ...
@overload
def timeout(f: Callable[P, B], seconds: Duration) -> SyncFunction[P, Several, B]: ...
def timeout(f: Callable[..., Any], seconds: Duration) -> Any:
    """Run `f`, and fail with `FlowTimeout` if it takes longer than `seconds`.

    An async `f` is cancelled at its next await. A sync `f` cannot be interrupted: it runs to
    completion, and then the time is checked. The `timeout=` of an engine does more: with
    `isolation="thread"` the caller gets the error in time, and with `isolation="process"` the
    worker process is killed as well.

    Args:
        f: the flow or function.
        seconds: the time limit, also as a string such as "7d" or a `timedelta`.

    Raises:
        ConfigError: `seconds` is not positive.
        NotAFlow: `f` is not callable.
        FlowTimeout: raised when the flow runs and takes too long.
    """
    limit_s = float(seconds_of("timeout(seconds)", seconds))
    body = TimeoutBody(to_flow(f), limit_s)
    # A flow that can be awaited directly, such as a `sleep`, stays one.
    return type(body.flow)(body) if hasattr(body.flow, "__await__") else build(body)
