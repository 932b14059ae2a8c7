"""After a cancellation or a timeout, no new attempt or stage starts.

The `CancelledError` alone cannot ensure that: cleanup code may replace it with another error, and a
thread never gets it. So code that can stop a run, such as `timeout`, adds a `Stop` to the context
variable `stops`. Combinators check these stops before they start a *part*, one of the flows within
them.

A *direct call* is a call of a flow without an engine. Any code can cancel its task, so `DirectCall`
adds a `Stop` at the moment when a cancellation arrives.

Cleanup code may still call flows after a stop, so `Stop.spares_new_call` has to tell cleanup from
ordinary work.

One guess is frozen here: a sync function that handles a `LookupError` is taken to be working, and
one that handles another error to be cleaning up. Python marks no cleanup, and the manual promises
this result. Add no rule to it.
"""

from __future__ import annotations

import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import partial
from itertools import pairwise
from typing import TYPE_CHECKING, Any, Self

from holon_actors.flows.stages import StageCancelled

if TYPE_CHECKING:
    from asyncio import Task

Check = Callable[[], object]
stops: ContextVar[tuple[Stop, ...]] = ContextVar("holon_stops", default=())


class Stop:
    """A reason to stop, which holds within a `with` block once `is_due()` is true.

    With `in_thread` it applies to the current thread. Otherwise it applies to tasks that were
    cancelled, and so not to those behind an `asyncio.shield`.

    The stop also applies while `is_late()` is true. That means that a time limit is over, but a
    sync stage has kept the event loop from running the limit's timer.
    """

    __slots__ = ("_handled", "_is_due", "_is_late", "thread")

    def __init__(
        self, is_due: Check, is_late: Check | None = None, *, in_thread: bool = False
    ) -> None:
        self._is_due = is_due
        self._is_late = is_late
        self.thread = threading.get_ident() if in_thread else None
        # The error that was already being handled when the stop was made. It is no sign of cleanup.
        self._handled = sys.exception() if in_thread else None

    def applies(self) -> bool:
        """Return whether the running code has to stop."""
        if not self._is_due():
            return self._is_late is not None and bool(self._is_late())
        if self.thread is None:
            return cancellations() > 0
        return self.thread == threading.get_ident()

    def is_due(self) -> bool:
        """Return whether the reason holds, whatever code it applies to."""
        return bool(self._is_due())

    def spares_new_call(self) -> bool:
        """Return whether a flow that the user's function calls now is cleanup, and so may run.

        The call counts as cleanup in two cases. Either the stop applies to the function already, or
        the function runs in a thread and is handling an error. In a thread, nothing else would
        interrupt that handler.
        """
        error = sys.exception() if self.thread else None
        if error is None or error is self._handled or error.__traceback__ is None:
            return self.applies()
        if isinstance(error, LookupError):  # Handling a miss in a cache is work, and not cleanup.
            return self.applies()
        module = error.__traceback__.tb_frame.f_globals.get("__name__", "")
        # An error that Holon itself handles, as `fallback` does, is no sign of cleanup.
        return self.applies() or not module.startswith("holon_actors.")

    def __enter__(self) -> Self:
        stops.set((*stops.get(), self))
        return self

    def __exit__(self, *error: object) -> None:
        # A task that outlives the block keeps this stop, so the stop must never be due again.
        # `bool` serves as a function that returns False.
        self._is_due = bool
        self._is_late = None
        # The stop is absent if the garbage collector closes a coroutine in another context.
        active = stops.get()
        if self in active:
            stops.set(tuple(stop for stop in active if stop is not self))


class DirectCall:
    """Awaits `call(value)`. Once its task is cancelled no part starts, even if the running function
    swallows the cancellation. Call `finish` at its end.
    """

    # As a slot, `__next__` resumes the coroutine without a call of Python code.
    __slots__ = ("__next__", "_before", "_stop", "watched")

    def __init__(self, call: Callable[[Any], Any], value: Any) -> None:
        self._before = cancellations()
        self._stop: Stop | None = None
        # The coroutine is made last, so that a RecursionError above cannot leave it unawaited.
        self.watched = call(value)
        self.__next__ = self.watched.__await__().__next__

    def __await__(self) -> Any:
        return self

    def __getattr__(self, name: str) -> Any:
        return getattr(self.watched, name)

    def throw(self, *error: Any) -> Any:
        """Raise an error in the coroutine."""
        if self._stop is None and cancellations() > self._before:
            from asyncio import current_task  # noqa: PLC0415

            self._stop = Stop(partial(self._is_cancelled, current_task())).__enter__()
        return self.watched.throw(*error)

    def _is_cancelled(self, task: Task[Any] | None) -> bool:
        """Return whether the task was cancelled from outside since the call started."""
        return cancellations(task) > self._before

    def finish(self) -> None:
        """Remove the stop, if there is one."""
        if self._stop is not None:
            self._stop.__exit__()


@contextmanager
def as_cleanup() -> Iterator[None]:
    """Within a block, ignore each stop for which `Stop.spares_new_call` is true."""
    token = stops.set(tuple(stop for stop in stops.get() if not stop.spares_new_call()))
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
    if task is None or hasattr(task, "observer"):  # Only the task of a durable job has an observer.
        return 0
    return task.cancelling()


def main_task(task: Task[Any] | None) -> Task[Any] | None:
    """Return the task that runs the composition of which a task is a branch, or else that task."""
    while task is not None:
        owner = getattr(task.get_coro(), "branch_of", None)
        if owner is None:
            break
        task = owner
    return task


def is_stopped() -> bool:
    """Return whether no further part may start."""
    return any(map(Stop.applies, stops.get()))


def raise_if_stopped() -> None:
    """Raise a cancellation if no further part may start."""
    for stop in stops.get():
        if stop.applies():
            from asyncio import CancelledError  # noqa: PLC0415

            if stop.thread is None:
                raise CancelledError
            raise StageCancelled


def raise_if_replaced(error: Exception, before: int) -> None:
    """Raise a cancellation if `error` has replaced one, from any source. `before` is the result of
    `cancellations` before the call that has failed.
    """
    from asyncio import CancelledError  # noqa: PLC0415

    raise_if_stopped()
    raise_if_interrupted(error)
    if cancellations() > before:
        # A cancellation that a timeout has converted into its TimeoutError does not count.
        converted = None
        for earlier in _contexts(error):
            if isinstance(earlier, CancelledError) and earlier is not converted:
                raise CancelledError from error
            converted = earlier.__cause__ if isinstance(earlier, TimeoutError) else None


def raise_if_interrupted(error: Exception) -> None:
    """Raise `error` again if it has replaced a Ctrl-C, so that no combinator recovers from it.

    A Ctrl-C does not count if the user's code has converted it on purpose, with `raise ... from`,
    or if a caller is still handling it.
    """
    if not any(isinstance(earlier, KeyboardInterrupt) for earlier in _contexts(error)):
        return
    from traceback import walk_stack  # noqa: PLC0415

    running_frames = [frame for frame, _ in walk_stack(None)]
    for later, earlier in pairwise(_contexts(error)):
        if earlier.__traceback__ is None or earlier.__traceback__.tb_frame in running_frames:
            return
        if isinstance(earlier, KeyboardInterrupt) and not later.__suppress_context__:
            raise error


def chain(error: BaseException, cancellation: BaseException) -> BaseException:
    """Return `error`, with `cancellation` at the end of its chain of `__context__`s. By that,
    `raise_if_replaced` recognizes an error that has replaced a cancellation.
    """
    contexts = [*_contexts(error)]
    oldest = contexts[-1]
    if not any(earlier is cancellation for earlier in contexts):
        BaseException.__setattr__(oldest, "__context__", cancellation)
    return error


def _contexts(error: BaseException | None) -> Iterator[BaseException]:
    """Yield an error, then the one that was being handled when it was raised, and so on."""
    visited = set()
    while error is not None and id(error) not in visited:
        visited.add(id(error))
        yield error
        error = error.__context__
