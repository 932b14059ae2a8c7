"""After a cancellation or a timeout, no new attempt or stage starts.

The exception alone cannot ensure that: cleanup may replace it, and a thread never gets it. So the
code that can stop a run adds a `Stop` to its context, and combinators check those before they start
a part. `Task.cancelling` is not enough either: before Python 3.13, a `TaskGroup` leaves it raised.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from threading import get_ident
from typing import TYPE_CHECKING, Any, Self

from holon_actors.flows.stages import StageCancelled

if TYPE_CHECKING:
    from asyncio import Task

stops: ContextVar[tuple[Stop, ...]] = ContextVar("holon_stops", default=())


class Stop:
    """A reason to stop, within a `with` block. With `in_thread` it applies to the current thread.
    Otherwise it applies to tasks that were cancelled, so not to those behind an `asyncio.shield`.
    """

    __slots__ = ("_is_due", "_token", "thread")

    def __init__(self, is_due: Callable[[], object], *, in_thread: bool = False) -> None:
        self._is_due = is_due
        self.thread = get_ident() if in_thread else None

    def applies(self) -> bool:
        """Return whether the running code has to stop."""
        if not self._is_due():
            return False
        return cancellations() > 0 if self.thread is None else self.thread == get_ident()

    def __enter__(self) -> Self:
        self._token = stops.set((*stops.get(), self))
        return self

    def __exit__(self, *error: object) -> None:
        self._is_due = bool  # never, for tasks that outlive the block
        with suppress(ValueError):  # the garbage collector closes a coroutine in any context
            stops.reset(self._token)


@contextmanager
def without_due_stops() -> Iterator[None]:
    """Ignore the stops that apply already, within a block."""
    token = stops.set(tuple(stop for stop in stops.get() if not stop.applies()))
    try:
        yield
    finally:
        with suppress(ValueError):
            stops.reset(token)


def cancellations(task: Task[Any] | None = None) -> int:
    """Return how often a task, by default the current one, was cancelled. That is 0 in a durable
    job, which has its own rules for cancellation, and whose replay must not change.
    """
    import asyncio  # noqa: PLC0415

    try:
        task = task or asyncio.current_task()
    except RuntimeError:
        return 0
    return 0 if task is None or hasattr(task, "observer") else task.cancelling()


def raise_if_stopped() -> None:
    """Raise a cancellation if no further part may start."""
    for stop in stops.get():
        if stop.applies():
            from asyncio import CancelledError  # noqa: PLC0415

            raise CancelledError if stop.thread is None else StageCancelled


def raise_if_replaced(error: Exception, before: int) -> None:
    """Raise a cancellation if `error` has replaced one, from any source. `before` is the result of
    `cancellations` before the call that has failed.
    """
    from asyncio import CancelledError  # noqa: PLC0415

    raise_if_stopped()
    if cancellations() > before:
        converted = None
        for each in _contexts(error):
            if isinstance(each, CancelledError) and each is not converted:
                raise CancelledError from error
            converted = each.__cause__ if isinstance(each, TimeoutError) else None


def chain(error: BaseException, cancellation: BaseException) -> BaseException:
    """Return `error`, marked as one that replaces a cancellation."""
    *_, oldest = known = [*_contexts(error)]
    if not any(each is cancellation for each in known):
        BaseException.__setattr__(oldest, "__context__", cancellation)
    return error


def _contexts(error: BaseException | None) -> Iterator[BaseException]:
    seen = set()
    while error is not None and id(error) not in seen:
        seen.add(id(error))
        yield error
        error = error.__context__
