"""`flows.retry` in a job: its backoffs are records, and `resume` gives it its attempts again."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import Any

from holon_actors.durable.replay.calls import Attempts, Call, current_place, run_at
from holon_actors.durable.replay.late_attempts import ATTEMPTS_KEPT, LateAttempts
from holon_actors.durable.replay.tasks import current_job_task
from holon_actors.durable.rows import Record
from holon_actors.errors import OutcomeUnknown
from holon_actors.flows import Flow
from holon_actors.flows._body import AsyncCall
from holon_actors.flows.combinators.failure import RetryBody
from holon_actors.flows.retrying import AttemptNumbers, Backoff

__all__ = ["retrying", "watch_cancellations"]

Plan = Callable[[float], Backoff]  # called when the backoff starts, and so not again in a replay


def watch_cancellations() -> Callable[[], bool]:
    """Return a function that is True once a cancellation has reached the running task. An error is
    then that of its cleanup, and no reason to do the work again.
    """
    task = current_job_task()
    cancellations = current_place.get().program.code.cancellations
    before = cancellations.last_delivery(task)
    return lambda: (
        cancellations.last_delivery(task) is not before and task not in cancellations.deferred
    )


def retrying(flow: Flow[Any, Any], calls: Sequence[AsyncCall], name: str) -> AsyncCall:
    """Return the callable of a `retry`."""
    (call,) = calls
    body = flow.body
    assert isinstance(body, RetryBody)

    async def run(value: Any) -> Any:
        retry = _Retry(flow, body, name, value)
        numbers: AttemptNumbers | None = None
        try:
            while True:
                try:
                    return await run_at(retry.place, call, value)
                except Exception as error:
                    plan = retry.plan_after(error)
                    if plan is None:
                        raise
                numbers = numbers or AttemptNumbers()  # for a durable function within it
                numbers.start_next(await retry.back_off(plan))
        finally:
            if numbers is not None:
                numbers.close()

    return run


class _Retry:
    """One call of a `retry`. `place` is that of its next attempt."""

    def __init__(self, flow: Flow[Any, Any], body: RetryBody, name: str, value: Any) -> None:
        outer = current_place.get()
        self._attempts = Attempts(outer.attempts)
        self.place = outer._replace(attempts=self._attempts, is_retried=True)
        self._flow = flow
        self._body = body
        self._name = name
        self._value = value
        self._is_cancelled = watch_cancellations()
        self._failed = 0
        self._uncounted = 0  # see `Record.uncounted`
        self._backoff: Record | None = None  # the last one that is never deleted
        self._late: LateAttempts | None = None

    def plan_after(self, error: Exception) -> Plan | None:
        """Count a failure. Returns None if no attempt follows."""
        body = self._body
        self._failed += 1
        counted = self._failed - self._uncounted
        if self._is_cancelled():
            return None
        if not isinstance(error, OutcomeUnknown) and body.may_retry(counted, error):
            return partial(body.next_backoff, counted, error) if counted > 0 else _no_backoff
        if counted > body.policy.max_retries and self._backoff is not None:
            failures = self.place.program.failures
            failures.retry_exhausted(current_job_task(), error, self._backoff, self._failed)
        return None

    async def back_off(self, plan: Plan) -> int:
        """Wait for the next attempt. Returns the number of attempts by which that is ahead, which
        is more than 1 if a replay skips some.
        """
        failed = self._failed
        if self._late is not None:
            await run_at(self.place, partial(self._wait, plan), None)
            self.place = await self._late.drop_failed(failed)
        else:
            backoff, stored = await self._wait(plan, failed if failed >= ATTEMPTS_KEPT else None)
            assert backoff.record is not None
            self._backoff = backoff.record
            self._uncounted = max(self._uncounted, backoff.record.uncounted)
            if stored is not None:  # a backoff that 0.2.0 has finished has no result
                self._failed = stored
                self.place.program.replay.starts.add(backoff.record)
                self._late = LateAttempts(self.place, backoff, self._flow, self._value)
                self.place = self._late.place_after(stored)
        self._attempts.start_next()
        return 1 + self._failed - failed

    async def _wait(self, plan: Plan, failed: int | None) -> tuple[Call, Any]:
        program = self.place.program
        backoff = program.request("backoff", self._name, subject=plan, value=failed)
        return backoff, await program.result_of(backoff)


def _no_backoff(_now: float) -> Backoff:
    return Backoff(0.0)
