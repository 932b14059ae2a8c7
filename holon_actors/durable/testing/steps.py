"""Decides which step of a test continues next, and holds the fakes that replace steps.

The engine submits its steps to `Steps` instead of running them. Each becomes a `WatchedAttempt`,
which waits until the *driver* (`driver.py`), which runs the jobs of a test, calls `continue_some`.
That makes their order the same in every run.
"""

from collections.abc import Callable
from typing import Any

from holon_actors.durable.replay import StepCall
from holon_actors.durable.testing.attempts import RunStep, WaitingThread, WatchedAttempt
from holon_actors.durable.testing.clock import VirtualClock
from holon_actors.durable.testing.faults import Faults
from holon_actors.durable.testing.timeline import Call, Timeline, shown
from holon_actors.persistence.rows import Head
from holon_actors.runtime import Engine
from holon_actors.runtime.execution import Execution
from holon_actors.telemetry.tracer import error_line


class Steps:
    """The attempts that have not ended, in the order of their start. With a `thread`, sync steps
    run one at a time.
    """

    faults: Faults  # once the engine has started

    def __init__(self, clock: VirtualClock, timeline: Timeline) -> None:
        self.fakes: dict[str, Callable[..., Any]] = {}  # by the name of a step
        self.thread: WaitingThread | None = None
        # If this is true, steps start at once, and run where a real engine would run them.
        self.keeps_isolation = False
        # A debugger sets this, to make each call of a step's function: see `WatchedAttempt`.
        self.run_step: RunStep | None = None
        self.on_change: Callable[[], None] = lambda: None
        self._clock = clock
        self._timeline = timeline
        self._committed: dict[str, Any] = {}  # the results of transactions, by idempotency key
        self._attempts: dict[WatchedAttempt, None] = {}
        self._ended = 0  # the number of attempts that have ended

    def submit(self, engine: Engine, head: Head, call: StepCall) -> Execution[Any]:
        """See `StandIn.submit`."""
        attempt = WatchedAttempt(
            head,
            call,
            fake=self.fakes.get(call.name),
            thread=self.thread,
            stops_after=self.faults.are_possible,
            committed=self._committed,
            on_change=self.on_change,
            run_step=self.run_step,
        )
        if self.keeps_isolation:
            attempt.proceed(self._clock.now())
        attempt.submit(engine, keeps_isolation=self.keeps_isolation)
        self._attempts[attempt] = None
        attempt.execution.add_done_callback(lambda _: self._note_end(attempt))
        return attempt.execution

    def _note_end(self, attempt: WatchedAttempt) -> None:
        del self._attempts[attempt]
        self._ended += 1
        execution = attempt.execution
        if execution.cancelled():
            # The attempt's thread may still be waiting for `proceed`.
            attempt.lose()
            return
        error = execution.exception()
        if error is not None and not attempt.is_lost:
            text = f"{attempt.step.name} raises {error_line(error)}"
            self._timeline.add(attempt.head.id, "error", text)

    @property
    def progress(self) -> object:
        """A value that changes when an attempt ends or begins to wait. The engine reacts to either
        only in later iterations of the event loop.
        """
        open_steps = (attempt.call.position.opens for attempt in self._attempts)
        inner_calls = sum(step.inner_calls for step in open_steps if step is not None)
        return self._ended, self.in_flight, inner_calls

    @property
    def in_flight(self) -> list[WatchedAttempt]:
        """The attempts that will continue by themselves, and whose jobs wait for them."""
        return [
            attempt
            for attempt in self._attempts
            if not _waits(attempt) and (attempt.is_stopped or not attempt.call.is_abandoned)
        ]

    async def continue_some(self) -> bool:
        """Let the stopped attempts continue. After a crash or a cancel it returns at once, so that
        the engine can act on that first. Returns whether anything has happened.
        """
        has_changed = False
        is_thread_busy = any(map(_uses_thread, self._attempts))
        for attempt in [attempt for attempt in self._attempts if attempt.is_stopped]:
            needs_thread = self.thread is not None and not attempt.is_async
            if attempt.phase == "before" and needs_thread and is_thread_busy:
                continue
            if not attempt.is_checked:
                attempt.is_checked = True
                if await self.faults.at_step(attempt):
                    return True
            if attempt.phase == "before":
                self._note_start(attempt)
                is_thread_busy |= needs_thread
            attempt.proceed(self._clock.now())
            has_changed = True
        return has_changed

    def _note_start(self, attempt: WatchedAttempt) -> None:
        name = attempt.step.name
        job_id = attempt.head.id
        value = attempt.input()
        self._timeline.steps.append(Call(name, value, job_id, self._timeline.now()))
        argument = "" if value is None else shown(value)
        self._timeline.add(job_id, "step", f"{name}({argument})")

    def lose_all(self) -> bool:
        """Let no attempt start its function. Returns whether one has `idempotent=False`."""
        attempts = [attempt for attempt in self._attempts if not attempt.is_lost]
        for attempt in attempts:
            attempt.lose()
        return any(attempt.step.at_most_once for attempt in attempts)


def _waits(attempt: WatchedAttempt) -> bool:
    """Return whether an attempt waits for another job, or for a call of its own job."""
    open_step = attempt.call.position.opens
    if open_step is not None and open_step.is_waiting and not attempt.is_stopped:
        return True
    return attempt.waits > 0


def _uses_thread(attempt: WatchedAttempt) -> bool:
    return attempt.phase == "running" and not attempt.is_async and not attempt.waits
