"""The steps of a test: which one continues next, and the fakes that replace them."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from holon_actors.durable.replay import JobCall
from holon_actors.durable.rows import Head
from holon_actors.durable.testing.attempts import Attempt, WaitingThread
from holon_actors.durable.testing.clock import VirtualClock
from holon_actors.durable.testing.faults import Faults
from holon_actors.durable.testing.timeline import Call, Timeline, shown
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
        self.ended = 0  # attempts
        self.thread: WaitingThread | None = None
        self.keeps_isolation = False  # steps start at once, where a real engine would run them
        self.on_change: Callable[[], None] = lambda: None
        self._clock = clock
        self._timeline = timeline
        self._committed: dict[str, Any] = {}  # the results of transactions, by idempotency key
        self._attempts: dict[Attempt, None] = {}

    def submit(self, engine: Engine, head: Head, call: JobCall) -> Execution[Any]:
        """See `StandIn.submit`."""
        attempt = Attempt(
            head,
            call,
            fake=self.fakes.get(call.name),
            thread=self.thread,
            stops_after=self.faults.are_possible,
            committed=self._committed,
            on_change=self.on_change,
        )
        if self.keeps_isolation:
            attempt.proceed(self._clock.now())
        attempt.submit(engine, keeps_isolation=self.keeps_isolation)
        self._attempts[attempt] = None
        attempt.execution.add_done_callback(lambda _: self._note_end(attempt))
        return attempt.execution

    def _note_end(self, attempt: Attempt) -> None:
        del self._attempts[attempt]
        self.ended += 1
        execution = attempt.execution
        if execution.cancelled():
            attempt.lose()  # its thread may be waiting
        elif (error := execution.exception()) is not None and not attempt.is_lost:
            text = f"{attempt.step.name} raises {error_line(error)}"
            self._timeline.add(attempt.head.id, "error", text)

    @property
    def in_flight(self) -> list[Attempt]:
        """Those that will continue by themselves, and whose jobs wait for them."""
        return [
            each
            for each in self._attempts
            if not each.waits and (each.is_stopped or not each.call.is_abandoned)
        ]

    async def continue_some(self) -> bool:
        """Let the attempts continue that may. A fault comes first, and then the engine has to act
        on it. Returns whether anything has happened.
        """
        has_changed = False
        is_thread_busy = any(map(_uses_thread, self._attempts))
        for attempt in [each for each in self._attempts if each.is_stopped]:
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

    def _note_start(self, attempt: Attempt) -> None:
        name, job_id, value = attempt.step.name, attempt.head.id, attempt.input()
        self._timeline.steps.append(Call(name, value, job_id, self._timeline.now()))
        self._timeline.add(job_id, "step", f"{name}({'' if value is None else shown(value)})")

    def lose_all(self) -> bool:
        """Let no attempt start its function. Returns whether one has `idempotent=False`."""
        attempts = [each for each in self._attempts if not each.is_lost]
        for each in attempts:
            each.lose()
        return any(each.step.at_most_once for each in attempts)


def _uses_thread(attempt: Attempt) -> bool:
    return attempt.phase == "running" and not attempt.is_async and not attempt.waits
