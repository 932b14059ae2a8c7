"""`flows.retry` in a job: its backoffs are records, and `resume` gives it its attempts again.

A *backoff* is the wait between two attempts. Like a step, it has a *record* in the store, from
which a *replay* of the job's code gets its result. A *scope* is a string in a record that keeps
equal calls apart.

The records of a long `retry` must not grow with its attempts. So only the first `ATTEMPTS_KEPT`
attempts keep their records. The backoff after them has the number of failures as its result, and
each *late attempt* after that has a scope of its own. When a late attempt has failed and its
backoff is over, its records are deleted and that number is raised, as in an iteration of a loop. So
a replay runs the first attempts and the last one.
"""

from collections.abc import Callable, Iterator, Sequence
from functools import partial
from sys import _getframe
from types import FrameType
from typing import Any

from holon_transports.errors import CodecError

from holon_actors.durable.replay.calls import (
    LATE_ATTEMPT,
    Attempts,
    BackoffCall,
    BackoffPlan,
    JobCall,
    LoopCall,
    Position,
    current_position,
    run_at,
)
from holon_actors.durable.replay.tasks import current_job_task
from holon_actors.errors import OutcomeUnknown
from holon_actors.flows import Flow
from holon_actors.flows.calling.body import AsyncCall
from holon_actors.flows.combinators.failure import RetryBody
from holon_actors.flows.read_once.readers import readers_of
from holon_actors.flows.requirements import stages_of
from holon_actors.flows.retrying import AttemptNumbers, RetryWait
from holon_actors.persistence.codec import input_digest
from holon_actors.persistence.rows import JobRecord
from holon_actors.serving import errors as serving_errors
from holon_actors.util.loops.asyncio_private import suspended_frames

ATTEMPTS_KEPT = 4


class LateAttempts:
    """The attempts of one call of a `retry` that follow `backoff`. The first is at `position`."""

    def __init__(
        self, position: Position, backoff: JobCall, flow: Flow[Any, Any], value: Any
    ) -> None:
        assert position.attempts is not None
        assert backoff.record is not None
        self._first = self._current = position
        self._attempts = position.attempts
        self._backoff = backoff.record
        self._flow = flow
        self._value = value
        # The records of the first attempts, by idempotency key. When the record of a late attempt
        # is deleted, the one here with the same key takes over its count of starts.
        self._kept = {record.key: record for record in position.attempts.take_records()}
        self._tasks: set[object] = set()  # The unfinished tasks and timers of the late attempts.
        # The durable functions within the `retry`.
        self._functions = [
            stage.body.wrapped_function
            for stage in stages_of(flow)
            if stage.meta.durable and not stage.body.parts
        ]
        self._digest = self._digest_of_input()
        # A replay does not run a deleted attempt, and so misses any change that the attempt has
        # made to the job's variables. Nothing is deleted if a closure could make such a change.
        self._may_drop = not any(map(_is_defined_by_job, self._functions))

    def position_after(self, failed: int) -> Position:
        """Return the position of the attempt that follows a number of failures."""
        first = self._first
        self._current = first._replace(
            salt=self._backoff.key,
            late_attempt=f"{first.late_attempt}{LATE_ATTEMPT}{self._backoff.seq}.{failed}",
            task_sets=(*first.task_sets, self._tasks),
        )
        return self._current

    async def drop_failed(self, failed: int) -> Position:
        """Delete the records of the failed attempts, unless a replay needs them. Returns the
        position of the next attempt.
        """
        self._may_drop = self._may_drop and self._digest_of_input() == self._digest
        if self._tasks or not self._may_drop:
            return self._current
        program = self._first.program
        backoff = self._backoff
        records = self._attempts.take_records()
        counted_by = {record: self._kept.get(record.key) for record in records}
        checkpoint = LoopCall(backoff.name, dropped=counted_by, value=failed, record=backoff)
        await program.result_of(program.request(checkpoint))
        self._attempts.forget(records)
        for watch in self._first.watches:
            watch.forget_discarded(program.replay.records)
        return self.position_after(failed)

    def _digest_of_input(self) -> bytes | None:
        """Return the digest of the retry's input, to notice if a durable function changes it."""
        try:
            return input_digest(self._flow, self._value) if self._functions else None
        except CodecError:
            return None


def _is_defined_by_job(function: Any) -> bool:
    """Return whether a function is a closure within a function that the job is running."""
    if not getattr(function, "__closure__", None):
        return False
    name: str = function.__qualname__
    return any(name.startswith(f"{frame.f_code.co_qualname}.<locals>.") for frame in _callers())


def _callers() -> Iterator[FrameType]:
    """Yield the frames of the running task, and of the tasks above it."""
    running, *above = (task.get_coro() for task in current_job_task().lineage())
    frame: FrameType | None = _getframe()
    while frame is not None and frame.f_code is not getattr(running, "FIRST_FRAME", None):
        yield frame
        frame = frame.f_back
    for watched in above:
        yield from suspended_frames(getattr(watched, "work", None))


def watch_cancellations() -> Callable[[], bool]:
    """Return a function that is True once a cancellation has reached the running task. An error is
    then that of its cleanup, and no reason to do the work again.
    """
    task = current_job_task()
    cancellations = current_position.get().program.code.cancellations
    before = cancellations.last_delivery(task)
    return lambda: (
        cancellations.last_delivery(task) is not before and task not in cancellations.deferred
    )


async def with_unknown_outcomes(call: AsyncCall, value: Any) -> Any:
    """Run a part whose failure starts other work. If a time limit of asyncio or anyio interrupts a
    step with `idempotent=False`, its `TimeoutError` becomes `OutcomeUnknown`.
    """
    position = current_position.get()
    names: list[str] = []
    try:
        return await run_at(position._replace(timed_out=(*position.timed_out, names)), call, value)
    except TimeoutError as error:
        if names and type(error) is TimeoutError:
            raise serving_errors.OutcomeUnknown(names[-1]) from error
        raise


def retrying(flow: Flow[Any, Any], calls: Sequence[AsyncCall], name: str) -> AsyncCall:
    """Return the callable of a `retry`."""
    call = partial(with_unknown_outcomes, *calls)
    body = flow.body
    assert isinstance(body, RetryBody)

    async def run(value: Any) -> Any:
        retry = _Retry(flow, body, name, value)
        readers = readers_of(value, flow.label)
        numbers: AttemptNumbers | None = None
        try:
            while True:
                try:
                    if readers:
                        # No variable holds the reader, so that it is freed when the attempt ends.
                        return await run_at(retry.position, call, readers.next())
                    return await run_at(retry.position, call, value)
                except Exception as error:
                    plan = retry.plan_after(error)
                    if plan is None:
                        raise
                    if readers and not readers.can_repeat(error):
                        raise
                # A durable function within the retry reads the number of its attempt from this.
                numbers = numbers or AttemptNumbers()
                numbers.start_next(await retry.back_off(plan))
        finally:
            if numbers is not None:
                numbers.close()

    return run


class _Retry:
    """One call of a `retry`. `position` is that of its next attempt."""

    def __init__(self, flow: Flow[Any, Any], body: RetryBody, name: str, value: Any) -> None:
        outer = current_position.get()
        self._attempts = Attempts(outer.attempts)
        self.position = outer._replace(attempts=self._attempts, is_retried=True, used_retries=0)
        self._flow = flow
        self._body = body
        self._name = name
        self._value = value
        self._is_cancelled = watch_cancellations()
        self._failed = 0  # The number of attempts that have failed.
        self._uncounted = 0  # The failures before a `resume`, which use up none of the attempts.
        self._backoff: JobRecord | None = None  # The latest backoff whose record is never deleted.
        self._late: LateAttempts | None = None  # None until the late attempts start.

    def plan_after(self, error: Exception) -> BackoffPlan | None:
        """Count a failure. Returns None if no attempt follows."""
        body = self._body
        self._failed += 1
        counted = self._failed - self._uncounted
        if self._is_cancelled():
            return None
        if not isinstance(error, OutcomeUnknown) and body.may_retry(counted, error):
            wait = partial(body.next_backoff, counted, error) if counted > 0 else _no_backoff
            return BackoffPlan(error, wait)
        if counted > body.policy.max_retries and self._backoff is not None:
            failures = self.position.program.failures
            failures.retry_exhausted(current_job_task(), error, self._backoff, self._failed)
        return None

    async def back_off(self, plan: BackoffPlan) -> int:
        """Wait for the next attempt. Returns the number of attempts by which that is ahead, which
        is more than 1 if a replay skips some.
        """
        failed = self._failed
        if self._late is not None:
            await run_at(self.position, partial(self._wait, plan), None)
            self.position = await self._late.drop_failed(failed)
        else:
            to_store = failed if failed >= ATTEMPTS_KEPT else None
            backoff, stored = await self._wait(plan, to_store)
            assert backoff.record is not None
            self._backoff = backoff.record
            self._uncounted = max(self._uncounted, backoff.record.uncounted)
            # Early backoffs have no result, and neither has any that Holon 0.2.0 has finished.
            if stored is not None:
                self._failed = stored
                self.position.program.replay.starts.add(backoff.record)
                self._late = LateAttempts(self.position, backoff, self._flow, self._value)
                self.position = self._late.position_after(stored)
        self.position = self.position._replace(used_retries=self._failed - self._uncounted)
        self._attempts.start_next()
        return 1 + self._failed - failed

    async def _wait(self, plan: BackoffPlan, failed: int | None) -> tuple[JobCall, Any]:
        """Wait for a backoff that stores `failed`. Returns its call and its stored result."""
        program = self.position.program
        backoff = program.request(BackoffCall(self._name, plan=plan, value=failed))
        return backoff, await program.result_of(backoff)


def _no_backoff(_now: float) -> RetryWait:
    return RetryWait(0.0)
