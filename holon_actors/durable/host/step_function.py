"""Calls the function of one attempt of a step on the `Engine`, waits for it, and stops it.

The function runs on the event loop, in a thread or in a worker process. A step that is a
composition has several functions, its *stages*. A stage is *abandoned* if a timeout has stopped
waiting for its thread.

A call is *withdrawn* when the job's code stops waiting for it, and has *lost* if a timeout or a
race is the reason.

The `Engine` returns an `Execution`, which is a future. If that is cancelled it is done at once,
although its threads or its process may go on. `execution.host.input_users` has a future for each
stage that still runs.
"""

import asyncio
from collections.abc import Awaitable, Callable, Collection
from contextlib import suppress
from typing import Any

from holon_actors.durable.host.job_output import StepOutput
from holon_actors.durable.host.running_job import RunningJob
from holon_actors.durable.host.services import JobServices
from holon_actors.durable.host.step_transaction import StepTransaction
from holon_actors.durable.replay import StepCall
from holon_actors.flows.calling.stopping import cancellations
from holon_actors.flows.combinators.timing import TimeoutBody
from holon_actors.flows.job_output import current_sink
from holon_actors.flows.requirements import stages_of
from holon_actors.flows.running import current_step
from holon_actors.runtime.errors import ExecutionCancelled
from holon_actors.runtime.execution import Execution
from holon_actors.runtime.submission import submitter_of


class StepFunction:
    """The function of one attempt, which is called at most once. `close` has to follow."""

    def __init__(self, call: StepCall, job: RunningJob, services: JobServices) -> None:
        self.is_stopped = False  # True once `stop` has cancelled the running function.
        self._call = call
        self._job = job
        self._services = services
        self._execution: Execution[Any] | None = None  # This is set once the function is called.
        self._output: StepOutput | None = None  # So is this.
        self._transaction: StepTransaction | None = None  # This is set for `transaction=`.
        # The stages that had been abandoned before the step was stopped. It does not wait for them.
        self._abandoned_stages: Collection[object] = ()

    @property
    def is_called(self) -> bool:
        """True once the `Engine` has the function."""
        return self._execution is not None

    @property
    def has_ended(self) -> bool:
        """True once the function has returned, raised or been cancelled."""
        return self._execution is not None and self._execution.done()

    @property
    def is_in_thread(self) -> bool:
        """True once the function has been given to a thread."""
        return self._execution is not None and self._execution.isolation == "thread"

    @property
    def can_be_cancelled(self) -> bool:
        """True for an async step that is not in a thread."""
        return self._call.step.flow.is_async and not self.is_in_thread

    # --- calling ---

    def adopt(self, execution: Execution[Any], output: StepOutput) -> None:
        """Take over the function that a `SingleStepRun` has called."""
        self._execution = execution
        self._output = output
        output.pass_to(self._call)

    def call(self) -> None:
        """Give the function to the `Engine`, which may run it at once. Raises if that refuses it.

        This sets context variables, so it has to run in the context of the attempt.
        """
        call = self._call
        job = self._job
        assert call.record is not None
        if call.record.attempts > 1:
            job.head.retries += 1
        # This number also counts the earlier attempts of a `retry` around the step.
        attempt = job.journal.replay.attempt_of(call)
        info = current_step.get()
        if attempt > 1 and info is not None:
            current_step.set(info._replace(attempt=attempt))
        self._output = StepOutput(job.journal.output, call, attempt)
        current_sink.set(self._output)  # This gets the output that the function emits.
        steps = self._services.steps
        if steps.stand_in is None:
            submitter = submitter_of(steps.engine)
            self._execution = submitter.submit_valid(
                call.step.flow, call.value, call.step.isolation
            )
        else:  # A `TestEngine` may replace the function, or make it fail.
            self._execution = steps.stand_in.submit(steps.engine, job.head, call)

    async def wait_for_result(self) -> Any:
        """Return the result of the function, or raise its error. If it was cancelled, first wait
        for what it has left running: its worker process, or the threads of its stages.
        """
        execution = self._execution
        assert execution is not None
        try:
            return await execution
        except asyncio.CancelledError:
            if cancellations():  # The waiting task is cancelled, and not only the function.
                raise
        call = self._call
        if self.is_stopped and execution.isolation == "process":
            await execution.host.wait_for_process(execution)
        # The job's cleanup must not run beside a stage, but a timeout or a race waits for none.
        if call.is_withdrawn and not call.has_lost and call.step.flow.is_async:
            await self._wait_for_stages(execution)
        return self.read_result()

    def read_result(self) -> Any:
        """Return the result of the function, which `has_ended`, or raise its error."""
        execution = self._execution
        assert execution is not None
        try:
            return execution.result()
        except asyncio.CancelledError:
            if self.is_stopped or execution.is_stopping:
                raise
            # The job has not stopped the step, so the shutdown of the `Engine` has cancelled it.
            raise ExecutionCancelled(self._call.step.name) from None

    async def _wait_for_stages(self, execution: Execution[Any]) -> None:
        """Wait for the threads and the batch that a cancelled async step has left running.

        If the step contains timeouts, this waits no longer than the longest of them, because a
        thread that such a timeout would have abandoned may never end.
        """
        bodies = [stage.body for stage in stages_of(self._call.step.flow)]
        limits = [body.limit_s for body in bodies if isinstance(body, TimeoutBody)]
        with suppress(TimeoutError):
            async with asyncio.timeout(max(limits, default=None)):
                while True:
                    users = execution.host.input_users.users_of(execution)
                    running = users.difference(self._abandoned_stages)
                    if not running:
                        break
                    await asyncio.wait(running)

    def close(self) -> None:
        """Ignore what the function emits from now on."""
        if self._output is not None:
            self._output.close()

    # --- stopping ---

    def stop(self) -> None:
        """Cancel a function that runs, or kill its process. A thread keeps running."""
        execution = self._execution
        if execution is None or execution.done() or self.is_stopped:
            return
        self.is_stopped = True
        if self._transaction is not None:
            self._transaction.gate.close()  # A thread that keeps running must not commit.
        self._abandoned_stages = {*execution.host.input_users.abandoned}
        # A function on the loop has a `stop` only while it runs in a task.
        is_in_task = execution.isolation == "loop" and execution.stop is not None
        is_in_thread = execution.isolation == "thread" and execution.started
        if is_in_task or is_in_thread:
            # The execution is then done only when the function is, which may still have a result.
            execution._cancel_after_cleanup()
        else:
            execution.cancel()

    def stop_between_stages(self) -> None:
        """Let the running stages return, and start no further stage or attempt within the step."""
        if self._execution is not None and self._output is not None:
            self._execution._stop_between_stages()
            self._abandoned_stages = {*self._execution.host.input_users.abandoned}
            for notify in self._output.on_stopping:
                notify()

    # --- with `transaction=` ---

    def run_in_transaction(
        self, call_and_wait: Callable[[], Awaitable[Any]], is_held_back: Callable[[], bool]
    ) -> Awaitable[Any]:
        """Run `call_and_wait`, unless an earlier attempt has committed in the user's database.

        If the store shares that database, the result is a `Committed`, which is serialized already.
        Raises `RolledBack` if nothing was committed, and another attempt may succeed.
        """
        services = self._services
        record = self._call.record
        assert record is not None
        transaction = StepTransaction(services.connection, services.tasks, self._job.wake)
        self._transaction = transaction
        return services.receipts.run(
            self._job.head, record, transaction, call_and_wait, is_held_back
        )

    @property
    def open_transaction(self) -> StepTransaction | None:
        """The transaction, if the function has been called and may commit or has done so."""
        transaction = self._transaction
        if transaction is None or transaction.is_fenced or self._execution is None:
            return None
        return transaction

    def give_up_transaction(self) -> None:
        """Have the transaction rolled back, unless its commit was sent."""
        transaction = self.open_transaction
        if transaction is not None:
            transaction.give_up()
