"""Keeps CPU-bound steps in threads from starving the event loop.

A thread waits for the GIL for about 5 ms per thread that computes. With some dozens of those, an
engine cannot renew its lease in time, and the engine that takes over has the same problem. So the
threads of a step start in growing numbers, and stay few while they compete for the GIL. More of
them would be no faster.
"""

from __future__ import annotations

import asyncio
import logging
import sys
import time
from collections.abc import Callable
from typing import Any, NamedTuple, Protocol

from holon_actors.durable.connection import BackgroundTasks, StoreConnection
from holon_actors.runtime import Engine
from holon_actors.runtime.execution import Execution

__all__ = ["ThreadLimit", "takes_long_to_get_gil"]

THREADS_MIN = 6  # that each step may always have
_SAMPLE_S = 0.02  # in which a thread that waits for the GIL uses some CPU time
_FORGET_S = 1.0  # without a thread, after which a step starts with few again
_DOUBTED_SAMPLES = 10  # after one that shows competition, as a sample can miss it
_WARN_SAMPLES = 20

_log = logging.getLogger("holon_actors.durable")


def takes_long_to_get_gil(clock: Callable[[], float]) -> bool:
    """Return whether another thread keeps the GIL until it has to release it."""
    for _ in range(3):
        started = clock()
        time.sleep(0.001)
        if clock() - started > sys.getswitchinterval():
            return True
    return False


class ThreadStep(Protocol):
    """An attempt of a sync step."""

    @property
    def execution(self) -> Execution[Any] | None:
        """The call of the step's function, once its start is durable."""


class _Sample(NamedTuple):
    """What the admitted steps have done for a moment, as shares from 0 to 1."""

    started: float  # of the steps: they had started before, or have finished
    active: float  # of the steps: they have run, or waited for the GIL
    cpu: float  # of the CPU time of the process


class ThreadLimit:
    """The threads of the steps with one name."""

    def __init__(
        self, connection: StoreConnection, tasks: BackgroundTasks, engine: Engine, name: str
    ) -> None:
        self._connection = connection
        self._tasks = tasks
        self._engine = engine
        self._name = name
        self._limit = THREADS_MIN
        self._admitted: dict[ThreadStep, None] = {}
        self._waiting: dict[ThreadStep, tuple[int, asyncio.Future[None]]] = {}  # with priority
        self._emptied_at = 0.0
        self._is_sampling = False
        self._has_warned = False

    def enter_if_free(self, step: ThreadStep) -> bool:
        """Admit a step unless it has to wait. Returns whether it is admitted."""
        if not self._admitted and self._connection.local_time() - self._emptied_at > _FORGET_S:
            self._limit = THREADS_MIN
        if len(self._admitted) >= self._limit:
            return False
        self._admitted[step] = None
        return True

    async def enter(self, step: ThreadStep, priority: int) -> None:
        """Return when a step is admitted. Call `release` also after a cancellation."""
        if self.enter_if_free(step):
            return
        admitted: asyncio.Future[None] = self._connection.loop.create_future()
        self._waiting[step] = priority, admitted
        if not self._is_sampling:
            self._is_sampling = True
            self._tasks.spawn(self._adjust())
        await admitted

    def release(self, step: ThreadStep) -> None:
        """Forget a step, if it is admitted or waits."""
        self._waiting.pop(step, None)
        self._admitted.pop(step, None)
        self._admit()
        if not self._admitted:
            self._emptied_at = self._connection.local_time()

    def _admit(self) -> None:
        waiting = self._waiting
        while waiting and len(self._admitted) < self._limit:
            step = max(waiting, key=lambda each: waiting[each][0])
            if not (admitted := waiting.pop(step)[1]).done():
                self._admitted[step] = None
                admitted.set_result(None)

    async def _adjust(self) -> None:
        """Raise the limit again and again while steps wait, unless their threads compete."""
        clock = self._connection.local_time
        competing = 0
        doubts = 0
        try:
            while self._waiting:
                sample = await self._sample()
                is_contended = sample.active >= 0.25 and takes_long_to_get_gil(clock)
                if is_contended and sample.cpu >= 0.25:
                    self._limit = THREADS_MIN
                    competing = competing + 1
                    doubts = _DOUBTED_SAMPLES
                    if competing == _WARN_SAMPLES:
                        self._warn()
                elif doubts:
                    doubts -= 1
                elif is_contended:  # its threads may only wait for others
                    self._limit += 1
                elif sample.started >= 0.5 and self._waiting:
                    self._limit = 2 * self._limit
                    competing = 0
                self._admit()
        finally:
            self._is_sampling = False

    async def _sample(self) -> _Sample:
        steps = list(self._admitted)
        started_steps = {
            step for step in steps if step.execution is not None and step.execution.started
        }
        # Afterwards, so that a thread which has just started is not taken for one that waits.
        before = self._cpu_times()
        process_s = time.process_time()
        await asyncio.sleep(_SAMPLE_S)
        after = self._cpu_times()
        process_s = time.process_time() - process_s
        executions = before.keys() & after.keys() & {step.execution for step in started_steps}
        used = [after[each] - before[each] for each in executions if after[each] > before[each]]
        started_steps.update(step for step in steps if step not in self._admitted)
        total = len(steps) or 1
        return _Sample(
            len(started_steps) / total, len(used) / total, sum(used) / (process_s or 1.0)
        )

    def _cpu_times(self) -> dict[Execution[Any], float]:
        threads = self._engine._engine_state.threads.copy()
        return {work: each.cpu_time_s() for each in threads if (work := each.execution) is not None}

    def _warn(self) -> None:
        if not self._has_warned:
            self._has_warned = True
            _log.warning(
                "step %r is CPU-bound and holds the GIL, so only %d of its calls run at once: to"
                ' use all cores, give it isolation="process"',
                self._name,
                THREADS_MIN,
            )
