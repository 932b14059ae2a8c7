"""Does an engine's periodic work on request, and knows when there is more to do."""

from __future__ import annotations

import asyncio
import math
from collections.abc import Callable, Iterator

from holon_actors.durable.connection import Idle, PeriodicTask
from holon_actors.durable.entities import EntityHost
from holon_actors.durable.host import JobRunner
from holon_actors.durable.rows import keys
from holon_actors.durable.testing.clock import VirtualClock
from holon_actors.durable.testing.steps import Steps
from holon_actors.durable.testing.store import ObservedStore

__all__ = ["Work"]

# The code of a paused job does not change during a test, and nothing scrapes the metrics.
_NEVER = ("paused-jobs", "metrics")
_ON_REQUEST = ("lease",)
# Time is not skipped for these: nothing waits for them.
_UNAWAITED = ("retention", "ownership", "passivation", "entity-ids", *_ON_REQUEST)
_JOB_TIMERS = (keys.TIMERS, keys.TIMED_NOTICES)
# More iterations of the event loop than a job or an entity takes between two uses of the store.
_QUIET_ITERATIONS = 16


class Work:
    """The periodic tasks of an engine. `on_due` is called when one asks to be run."""

    def __init__(
        self,
        runner: JobRunner,
        host: EntityHost | None,
        store: ObservedStore,
        clock: VirtualClock,
        steps: Steps,
        on_due: Callable[[], None],
    ) -> None:
        self._runner = runner
        self._host = host
        self._store = store
        self._clock = clock
        self._steps = steps
        self._tasks = [task for task in runner.periodic_tasks if task.name not in _NEVER]
        self._idle: dict[PeriodicTask, tuple[Idle, float]] = {}  # with the time of that result
        self._seen: tuple[int, float] | None = None  # commits and time, before the last round
        for task in self._tasks:
            task.on_due = on_due

    async def do_some(self) -> bool:
        """Do one round of what is due. Returns False if there was nothing."""
        await self._until_quiet()
        state = self._store.commits, self._clock.now()
        is_asked = any(task.is_due for task in self._tasks) or self._clock.has_due_timers()
        if state == self._seen and not is_asked:
            return False
        self._seen = state
        self._clock.fire_timers()
        for task in self._tasks:
            if task.is_due or task.name not in _ON_REQUEST:
                task.is_due = False
                result = await task.work()
                task.is_due |= result == 0
                idle = result if isinstance(result, Idle) else Idle(result, result)
                self._idle[task] = idle, self._clock.now()
        return True

    async def _until_quiet(self) -> None:
        """Return when jobs only wait: for their steps, for the next round, or for the clock."""
        while True:
            activity = self._activity()
            for _ in range(_QUIET_ITERATIONS):
                await asyncio.sleep(0)
            runs = self._runner.programs
            if activity == self._activity() and not any(run.is_advancing for run in runs):
                return

    def _activity(self) -> tuple[int, int, bool]:
        """Return what changes when the store is used, or code ends whose result it will get."""
        return self._store.operations, self._steps.ended, self.has_turns_in_flight

    @property
    def has_turns_in_flight(self) -> bool:
        """True while an entity handles a message, or runs a hook."""
        return self._host is not None and self._host.is_busy

    def next_timer(self, *, only_of_jobs: bool = False) -> float:
        """Return the time of the next timer, which is infinite if there is none."""
        now = self._clock.now()
        times = [*self._times_of_jobs(), *(() if only_of_jobs else self._other_times())]
        return min((time for time in times if time > now), default=math.inf)

    def _times_of_jobs(self) -> Iterator[float]:
        yield from self._clock.awaited_times()
        yield from (run.due or math.inf for run in self._runner.programs)
        for prefix in _JOB_TIMERS:
            yield from self._next_in(prefix)

    def _other_times(self) -> Iterator[float]:
        for task, (idle, at) in self._idle.items():
            if task.name not in _UNAWAITED:
                yield at + idle.max_idle_s
                for prefix in idle.timers:
                    yield from self._next_in(prefix)

    def _next_in(self, prefix: bytes) -> Iterator[float]:
        past = keys.until(prefix, self._clock.now(), 1)
        for row in self._store.rows_in(keys.under(prefix, 1)._replace(start=past.end)):
            yield keys.time_of(row.key[len(prefix) :])

    async def release_waiting_jobs(self, seconds: float) -> None:
        """Release the jobs that an engine would not keep in memory for so many further seconds."""
        for run in self._runner.programs:
            if run.is_released_within(seconds):
                run.release()
        await self._until_quiet()
