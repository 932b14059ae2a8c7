"""Keeps a process from running more than `max_tasks` tasks, so that what they leak is freed.

The engine replaces a worker process before a batch that would take it past the limit. Tasks that
run in the worker's own process are counted here, and the worker restarts after the last one.
"""

import math
from asyncio import Future
from collections.abc import Callable, Container
from typing import Any

from holon_actors.runtime import Engine
from holon_actors.serving import Answer, Batch, Call, Catalog, Code, FlowServer, Part
from holon_actors.serving.errors import ServerDraining
from holon_actors.serving.server import DRAIN_RETRY_S
from holon_actors.util.loops.loop_clock import precise_clock


def count_tasks(value: Any) -> int:
    """Return the number of tasks in the input of an execution, or in its result."""
    if isinstance(value, Batch):
        return len(value.inputs)
    if isinstance(value, Part):
        return len(value.results) + (value.error is not None)
    return 1


class TaskLimitServer(FlowServer):
    """Shortens each batch to the tasks that its process may run. The caller sends the rest again.

    With `on_reached`, the tasks of flows that are not `isolated` count for this process. It is
    called when the last one has been accepted, and further ones are rejected.
    """

    def __init__(
        self,
        catalog: Catalog,
        engine: Engine,
        max_tasks: int,
        isolated: Container[str],
        on_reached: Callable[[], None] | None,
    ) -> None:
        clock = precise_clock(engine.system.loop)
        rng = engine.system.rng
        super().__init__(catalog, engine, clock=clock, rng=rng, timeout=math.inf)
        self._max_tasks = max_tasks
        self._isolated = isolated
        self._on_reached = on_reached
        self._left = max_tasks  # how many more tasks this process may run; at 0 it stays 0

    def begin(self, call: Call, answered: Callable[[Answer], None]) -> Future[Any] | None:
        """Run as many tasks of a call as the limit allows."""
        if self._on_reached is None or call.flow in self._isolated:
            _shorten(call, self._max_tasks)
            return super().begin(call, answered)
        if not self._left:
            error = ServerDraining(DRAIN_RETRY_S)
            answered(Answer(Code.DRAINING, error=error, retry_after=DRAIN_RETRY_S))
            return None
        accepted = _shorten(call, self._left)
        self._left -= accepted
        if not self._left:
            self._on_reached()

        def end(answer: Answer) -> None:
            # A slow batch returns before all its tasks have run, and those do not count.
            if self._left:
                self._left += accepted - _tasks_run(answer, accepted)
            answered(answer)

        return super().begin(call, end)


def _shorten(call: Call, most: int) -> int:
    """Cut the batch of a call down to `most` tasks, in place. Returns how many it has then."""
    if call.each:
        call.input.inputs = call.input.inputs[:most]
    return count_tasks(call.input)


def _tasks_run(answer: Answer, accepted: int) -> int:
    """Return how many of the `accepted` tasks of a call count as having run."""
    if answer.code is Code.OK:
        return count_tasks(answer.value)
    return 0 if answer.code.has_not_begun else accepted
