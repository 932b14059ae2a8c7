"""Runs a job of one step without a program, a journal, a task or a read of its own.

The claim is committed together with the step's start, and the job's end with its result. The rows
are those that a `JobRun` would have written. If anything else happens, such as an error, output, a
cancellation or a shutdown, a `JobRun` takes over the job and its step in flight.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from contextlib import suppress
from typing import Any, Literal, TypeVar

from holon_actors.durable.claiming import Release
from holon_actors.durable.codec import values
from holon_actors.durable.host.job_output import JobOutput, StepOutput
from holon_actors.durable.host.job_run import JobRun
from holon_actors.durable.host.journal import count_job, record_of
from holon_actors.durable.host.services import JobServices, Runner
from holon_actors.durable.host.step_run import StartedStep
from holon_actors.durable.replay import JobCall
from holon_actors.durable.rows import JobInput, JobRows, Outcome
from holon_actors.flows import Flow
from holon_actors.flows.job_output import current_sink
from holon_actors.runtime.errors import WrongIsolation
from holon_actors.runtime.submission import submit_valid

T = TypeVar("T")


class SingleStepRun:
    """A job whose `call` is its `SingleStep.first_call`. `free_slot` frees the slot of that."""

    # Once the step has been called.
    _output: JobOutput
    _step: StartedStep
    _outcome: Outcome

    def __init__(
        self,
        runner: Runner,
        services: JobServices,
        rows: JobRows,
        flow: Flow[Any, Any],
        given: JobInput,
        call: JobCall,
        free_slot: Release,
    ) -> None:
        self.head = rows.head
        self._runner = runner
        self._services = services
        self._rows = rows
        self._flow = flow
        self._given = given
        self._call = call
        self._free_slot = free_slot
        self._state: Literal["starting", "running", "finishing", "gone"] = "starting"
        self._is_released = False
        self._markers: tuple[bytes, ...] = ()  # that have come while it was starting

    # --- the usual course ---

    def start(self) -> asyncio.Future[bool]:
        """Write the start of the step, with all changes so far. Returns the result of that."""
        head = self.head
        call = self._call
        head.any_version = False
        head.version = self._flow.meta.version
        now = self._services.connection.now()
        record = self._record = record_of(call, 1, now, at_most_once=call.subject.at_most_once)
        record.attempts = 1
        record.may_have_run = True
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
        services = self._services
        if self._state != "starting" or written.cancelled() or not written.result():
            self.drop()
            return
        write_output = self.confirm_ownership  # that write has the output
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
        step = call.subject
        sink = StepOutput(self._output, call, 1)
        current_sink.set(sink)
        has_time = not services.time_slice.is_over()
        execution = submit_valid(
            services.steps.engine, step.flow, call.value, step.isolation, has_time=has_time
        )
        self._step = StartedStep(call, self._record, execution, sink, self._free_slot)
        self._state = "running"

    def _take_result(self, _: object = None) -> None:
        if self._state != "running":
            return
        execution = self._step.execution
        if not (
            execution.cancelled() or execution.exception() is not None or self._output.has_values
        ):
            with suppress(ValueError):  # the `JobRun` pauses the job
                data = values.dump_for_callers(execution.result())
                if not values.loads_plainly(data):
                    values.load(data)  # a constructor may reject it
                self._finish(data)
                return
        self._hand_over()

    def _finish(self, data: bytes) -> None:
        services = self._services
        head = self.head
        record = self._record
        self._state = "finishing"
        self._output.close()
        self._step.output.call = None  # or they would be left to the garbage collector
        self._free_slot()
        services.capacity.note_use(head, 0)
        services.leases.finished_steps.add(record.name)
        now = record.finished_at = services.connection.now()
        record.status = "done"
        record.may_have_run = False
        record.order = record.seq + 1
        record.protects_cleanup = True
        self._rows.save_result(record, data)
        record.size = len(data) if record.is_large else 0
        head.steps_done = 1
        self._outcome = self._rows.finish("done", data, now, services.retention_s)
        self._rows.take_due_span()
        count_job(services.steps.engine, head, [record], None, now, self._call.value)
        self._write().add_done_callback(self._unload, context=services.context)
        del self._step, self._call, self._output, self._given  # while it waits for the commit

    def _unload(self, written: asyncio.Future[bool]) -> None:
        if self._state != "finishing":
            return
        self.drop()
        if not written.cancelled() and written.result():
            self._runner.job_unloaded(self.head, self._outcome)
            if self._rows.has_sent_message:
                self._runner.poll_soon()
        else:
            self._services.report.job_lost(self.head)

    # --- all else ---

    def _new_run(self) -> JobRun:
        self._state = "gone"
        run = JobRun(self._runner, self._services, self._rows, self._flow)
        run.journal.continue_with(self._output)
        self._runner.replace(run)
        return run

    def _hand_over(self) -> JobRun:
        run = self._new_run()
        self._services.context.copy().run(run.continue_with, self._given, self._step)
        return run

    def _hand_over_unstarted(self) -> None:
        self._free_slot()
        self._rows.discard(self._record)
        run = self._new_run()
        run.start(self._given, [], None, is_unread=True)
        for key in self._markers:
            run.note_inbox_marker(key)
        if self._is_released:
            run.release()

    def note_inbox_marker(self, key: bytes) -> None:
        """See `JobRun`. Once the job has finished, a later poll deletes the marker."""
        if self._state == "running":
            self._hand_over().note_inbox_marker(key)
        elif key not in self._markers:
            self._markers += (key,)

    def confirm_ownership(self) -> None:
        """See `JobRun`."""
        if self._state == "running":
            self._hand_over().confirm_ownership()

    def release(self) -> None:
        """See `JobRun`."""
        self._is_released = True
        if self._state == "running":
            self._hand_over().release()

    def release_now(self) -> None:
        """See `JobRun`."""
        self._is_released = True
        if self._state == "running":
            self._hand_over().release_now()

    def drop(self) -> None:
        """See `JobRun`."""
        if self._state == "running":
            self._hand_over().drop()
        elif self._state != "gone":
            if self._state == "starting":
                self._free_slot()
            self._state = "gone"
            self._runner.remove(self)

    async def without_slot(self, wait: Awaitable[T]) -> T:
        """Free the slot of the step during a wait."""
        if self._state == "starting":  # the step is still within `_submit`
            await asyncio.sleep(0)
        if self._state == "running":
            self._hand_over()
        return await (self._runner.without_slot(wait) if self._state == "gone" else wait)

    @property
    def running_steps(self) -> list[str]:
        """The names of the steps in flight."""
        return [self._call.name] if self._state == "running" else []
