"""What an instance has running or waiting beside its handlers, and what ends together with it.

That is its timers, its pipes, each `started` that waits at a `yield`, and its deferred replies.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Awaitable, Callable, Coroutine
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.cells.timers import ReceiveTimer, Timer
from holon_actors.actors.kernel.running import (
    Cause,
    TaskOrigin,
    cause_of_new_pipe,
    current_cause,
    task_origin,
)
from holon_actors.actors.kernel.signals import PipeFailed
from holon_actors.util.loops.eager_tasks import cancelled_from_outside

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell
    from holon_actors.actors.kernel.lifecycle.lifespan import Lifespan
    from holon_actors.actors.kernel.mailbox import OwnSource
    from holon_actors.actors.kernel.reply import DeferredReply
    from holon_actors.actors.kernel.state_guard import StateGuard


class SideWork:
    """The side work of one actor. Each timer, pipe and reply lists itself for as long as it lasts.

    Dictionaries with None as values are ordered sets.
    """

    __slots__ = (
        "_has_failed_lifespan",
        "deferred",
        "first_late_child",
        "lifespans",
        "pipes",
        "receive_timer",
        "timers",
    )

    def __init__(self) -> None:
        self.timers: dict[Timer, None] = {}
        self.receive_timer: ReceiveTimer | None = None
        self.pipes: dict[asyncio.Task[Any], Cause] = {}
        self.deferred: dict[DeferredReply, None] = {}  # The replies whose asks are still open.
        self.lifespans: tuple[Lifespan, ...] = ()  # The latest comes last.
        self._has_failed_lifespan = False
        # The uid of the first child that the instance has spawned after its own start.
        self.first_late_child: float = math.inf

    def set_receive_timeout(self, cell: Cell, timeout_s: float | None) -> None:
        """Replace the timer for `ReceiveTimeout`, or remove it."""
        self._cancel_receive_timer()
        if timeout_s is not None and cell.is_alive:
            self.receive_timer = ReceiveTimer(cell, timeout_s)
            cell.report_turns()  # The end of each turn calls `ReceiveTimer.touch`.
            cell._free_if_idle()

    def _cancel_receive_timer(self) -> None:
        if self.receive_timer is not None:
            self.receive_timer.cancel()
            self.receive_timer = None

    def start_pipe(
        self,
        cell: Cell,
        awaitable: Awaitable[Any],
        source: OwnSource,
        origin: TaskOrigin,
        guard: StateGuard | None,
    ) -> None:
        """Start the task of `pipe_to_self`, unless the instance that called it has ended."""
        if not cell.is_alive or source.generation != cell.generation:
            if isinstance(awaitable, Coroutine):
                awaitable.close()  # Python would warn that it was never awaited.
            return
        cause = cause_of_new_pipe(cell)

        def report(error: BaseException) -> None:
            if source.generation == cell.generation:
                cell._signal(PipeFailed(error), cell)

        async def pipe() -> None:
            current_cause.set(cause)
            origin.release_item(cell)
            task_origin.set(origin)
            try:
                result = await (awaitable if guard is None else guard.run_pipe(awaitable))
                cell._post_own(result, source)
            except asyncio.CancelledError as error:
                if cancelled_from_outside():
                    raise
                report(error)
            except Exception as error:  # noqa: BLE001  # The actor gets it as `PipeFailed`.
                report(error)

        task = cell.system._start_task(pipe())
        if cell._holds_client():  # The warning about a slow close names the pipes.
            task.set_name(_name_awaitable(awaitable))
        self.pipes[task] = cause
        task.add_done_callback(lambda done: self.pipes.pop(done, None))

    def has_pipes(self, *, counts_start: bool) -> bool:
        """Return whether a pipe runs. `counts_start` includes those of the constructor and the
        first hook.
        """
        # A finished pipe may still be listed while the actor handles its result.
        causes = (cause for pipe, cause in self.pipes.items() if not pipe.done())
        return any(counts_start or not cause.is_from_start for cause in causes)

    def note_late_child(self, uid: int) -> None:
        """Note a child that the start of the next instance would not spawn again."""
        self.first_late_child = min(self.first_late_child, uid)

    def add_lifespan(self, lifespan: Lifespan) -> None:
        """Note that a `started` has reached its `yield`."""
        self.lifespans += (lifespan,)

    def note_failed_lifespan(self) -> None:
        """Note that a `started` has ended before its `yield`."""
        self._has_failed_lifespan = True

    @property
    def has_reached_each_yield(self) -> bool:
        """True if a `started` of the instance has yielded, and none has failed before."""
        return bool(self.lifespans) and not self._has_failed_lifespan

    def cancel(self) -> None:
        """Cancel the timers, pipes and lifespans of an instance that has ended."""
        for timer in list(self.timers):
            timer.cancel()
        for pipe in list(self.pipes):
            pipe.cancel()
        for lifespan in self.lifespans:
            lifespan.cancel()  # It has ended, unless the last hook was skipped or abandoned.
        self.lifespans = ()
        self._has_failed_lifespan = False
        self._cancel_receive_timer()
        self.first_late_child = math.inf

    def reject_deferred(self, make_error: Callable[[], BaseException]) -> None:
        """Fail the asks whose replies the instance still owes."""
        for reply in list(self.deferred):
            reply._abandon(make_error())


def _name_awaitable(awaitable: Awaitable[Any]) -> str:
    """Return the name of the function that a coroutine or a task runs, or else the type's name."""
    work = awaitable.get_coro() if isinstance(awaitable, asyncio.Task) else awaitable
    return getattr(work, "__qualname__", type(work).__name__)
