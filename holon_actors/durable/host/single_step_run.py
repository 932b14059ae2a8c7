"""Runs a job of one step without a program, a journal, a task or a read of its own.

Most jobs of a task queue are one plain function, for which a `JobRun` would cost more than the
step.

The claim is committed together with the step's start, and the job's end with its result. The rows
are those that a `JobRun` would have written. If anything else happens, such as an error, output, a
cancellation or a shutdown, a `JobRun` takes over the job and its step in flight.

The *claim* is the write that makes this engine the job's owner. A `JobRun` has a *program*, which
runs the job's code, and a *journal*, which writes its changes. An inbox *marker* is a row that
announces that something was sent to the job, such as a cancellation.
"""

import asyncio
from collections.abc import Awaitable
from contextlib import suppress
from typing import Any, Literal, TypeVar

from holon_actors.durable.claiming import Release
from holon_actors.durable.host.job_output import JobOutput, StepOutput
from holon_actors.durable.host.job_run import JobRun
from holon_actors.durable.host.journal import count_job, record_of
from holon_actors.durable.host.services import JobServices, Runner
from holon_actors.durable.host.steps import StartedStep
from holon_actors.durable.replay import Permit, StepCall
from holon_actors.flows import Flow
from holon_actors.flows.job_output import current_sink
from holon_actors.persistence.codec import values
from holon_actors.persistence.rows import JobInput, JobRows, Outcome, record_changes, run_changes
from holon_actors.runtime.errors import WrongIsolation
from holon_actors.runtime.submission import submitter_of

T = TypeVar("T")


class SingleStepRun:
    """A job whose only `call` is its `SingleStep.first_call`. `free_slot` frees that step's
    slot of the engine, and `permit` holds that of the step's own limit, if it has one.
    """

    # These are set once the step has been called.
    _output: JobOutput
    _step: StartedStep
    _outcome: Outcome

    def __init__(
        self,
        runner: Runner,
        services: JobServices,
        rows: JobRows,
        flow: Flow[Any, Any],
        job_input: JobInput,
        call: StepCall,
        free_slot: Release,
        permit: Permit | None,
    ) -> None:
        self.head = rows.head
        self._runner = runner
        self._services = services
        self._rows = rows
        self._flow = flow
        self._job_input = job_input
        self._call = call
        self._free_slot = free_slot
        self._permit = permit
        self._state: Literal["starting", "running", "finishing", "gone"] = "starting"
        self._is_released = False  # True once the job has been asked to leave this engine.
        # The inbox markers that have come while the job was starting.
        self._markers: tuple[bytes, ...] = ()

    # --- the usual course ---

    def start(self) -> asyncio.Future[bool]:
        """Write the start of the step, with all changes so far. The future is True if that is
        applied.
        """
        call = self._call
        at_most_once = call.step.at_most_once
        run_changes.bind_version(self.head, self._flow.meta.version)
        now = self._services.connection.now()
        record = self._record = record_of(call, 1, now, at_most_once=at_most_once)
        record_changes.start_attempt(record, "running", at_most_once=at_most_once)
        record_changes.allow_to_run(record)
        self._rows.save(record)
        self._rows.start(now)
        written = self._write()
        written.add_done_callback(self._call_step, context=call.context)
        return written

    def _write(self) -> asyncio.Future[bool]:
        connection = self._services.connection
        write = self._rows.write(connection.new_row_version())
        return connection.write(write)

    def _call_step(self, written: asyncio.Future[bool]) -> None:
        """Call the step now that its start is committed, unless something has come in between."""
        services = self._services
        if self._state != "starting" or written.cancelled() or not written.result():
            self.drop()
            return
        # If the step emits output, `confirm_ownership` hands the job over to a `JobRun`, whose
        # first write then stores that output.
        write_output = self.confirm_ownership
        self._output = JobOutput(self.head.id, written.get_loop(), services.context, write_output)
        if self._is_released or self._markers or services.steps.engine.state != "running":
            services.context.copy().run(self._hand_over_unstarted)
            return
        try:
            self._submit()
        except WrongIsolation:
            services.context.copy().run(self._hand_over_unstarted)
            return
        if self._step.execution.done():
            self._take_result()
        else:
            self._step.execution.add_done_callback(self._take_result, context=services.context)

    def _submit(self) -> None:
        services = self._services
        call = self._call
        step = call.step
        sink = StepOutput(self._output, call, 1)
        current_sink.set(sink)
        has_time = not services.time_slice.is_over()
        execution = submitter_of(services.steps.engine).submit_valid(
            step.flow, call.value, step.isolation, has_time=has_time
        )
        self._step = StartedStep(call, self._record, execution, sink, self._free_slot, self._permit)
        self._state = "running"

    def _take_result(self, _: object = None) -> None:
        """Finish the job with the step's result, or hand it over if there is an error or output."""
        if self._state != "running":
            return
        execution = self._step.execution
        has_failed = execution.cancelled() or execution.exception() is not None
        if not has_failed and not self._output.has_values:
            # If the result cannot be stored or read back, the `JobRun` pauses the job.
            with suppress(ValueError):
                data = values.dump_for_callers(execution.result())
                if not values.loads_plainly(data):
                    # A replay would load the result, and a constructor may reject it.
                    values.load(data)
                self._finish(data)
                return
        self._hand_over()

    def _finish(self, data: bytes) -> None:
        """Write the step's serialized result and the end of the job in one commit."""
        services = self._services
        head = self.head
        record = self._record
        self._state = "finishing"
        self._output.close()
        # This breaks a reference cycle, so that no garbage collection is needed to free the input.
        self._step.output.close()
        self._free_slots()
        services.capacity.note_use(head, 0)
        services.lease.finished_steps.add(record.name)

        now = services.connection.now()
        record_changes.succeed(head, record, data, now)
        record_changes.receive(record, record.seq + 1)
        self._rows.save_outcome(record)
        self._outcome = self._rows.finish("done", data, now, services.retention_s)
        self._rows.take_due_span()
        count_job(services.steps.engine, head, [record], None, now, self._call.value)
        self._write().add_done_callback(self._unload, context=services.context)
        # The job's values are freed now, and not only after the commit.
        del self._step, self._call, self._output, self._job_input

    def _free_slots(self) -> None:
        self._free_slot()
        if self._permit is not None:
            self._permit.free_slot()

    def _unload(self, written: asyncio.Future[bool]) -> None:
        """Remove the job from memory, now that its last write was applied or rejected."""
        if self._state != "finishing":
            return
        self.drop()
        if not written.cancelled() and written.result():
            self._runner.job_unloaded(self.head, self._outcome)
            if self._rows.has_sent_message:
                self._runner.poll_soon()
        else:
            self._services.report.job_lost(self.head)

    # --- handing over to a `JobRun` ---

    def _new_run(self) -> JobRun:
        self._state = "gone"
        run = JobRun(self._runner, self._services, self._rows, self._flow)
        run.journal.continue_with(self._output)
        self._runner.replace(run)
        return run

    def _hand_over(self) -> JobRun:
        """Let a `JobRun` take over the job and its running step."""
        run = self._new_run()
        self._services.context.copy().run(run.continue_with, self._job_input, self._step)
        return run

    def _hand_over_unstarted(self) -> None:
        """Let a `JobRun` start the job from the beginning, as its step has not been called."""
        self._free_slots()
        self._rows.discard(self._record)
        run = self._new_run()
        run.start(self._job_input, [], None, is_unread=True)
        for key in self._markers:
            run.note_inbox_marker(key)
        if self._is_released:
            run.release()

    def note_inbox_marker(self, key: bytes) -> None:
        """Have the job read its inbox. Once the job has finished, a later poll deletes the
        marker.
        """
        if self._state == "running":
            self._hand_over().note_inbox_marker(key)
        elif key not in self._markers:
            self._markers += (key,)

    def confirm_ownership(self) -> None:
        """Write the job's row, which fails if another engine has taken the job over."""
        if self._state == "running":
            self._hand_over().confirm_ownership()

    def release(self) -> None:
        """Release the job when its step has finished."""
        self._is_released = True
        if self._state == "running":
            self._hand_over().release()

    def release_now(self) -> None:
        """Stop the job's step, and release the job."""
        self._is_released = True
        if self._state == "running":
            self._hand_over().release_now()

    def drop(self) -> None:
        """Forget the job without another write."""
        if self._state == "running":
            self._hand_over().drop()
        elif self._state != "gone":
            if self._state == "starting":
                self._free_slots()
            self._state = "gone"
            self._runner.remove(self)

    async def without_slot(self, wait: Awaitable[T]) -> T:
        """Free the slot of the step during a wait."""
        if self._state == "starting":  # the step is still within `_submit`
            await asyncio.sleep(0)
        if self._state == "running":
            self._hand_over()
        if self._state == "gone":  # The runner now finds the step in the `JobRun`.
            return await self._runner.without_slot(wait)
        return await wait

    @property
    def running_steps(self) -> list[str]:
        """The names of the steps in flight."""
        return [self._call.name] if self._state == "running" else []
