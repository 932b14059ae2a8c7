"""The course of one attempt of a step: it gets its slots, its start is committed, and it runs.

A `StepRun` only puts three parts in order:

- The `Admission` waits for the slots of the step's limits and of the engine, and frees them. It
  raises `StepInterrupted` if the step may not run here now.
- The `StepJournal` writes the start and the outcome into the step's *record* in the store.
- The `StepFunction` calls the user's function, waits for it, and stops it.

These rules must hold:

1. The function is called only when its start is durable. So after a crash, the record shows whether
   the step may have run. A start whose function is not called is undone.
2. Each attempt ends in `_finish`, which frees its slots and notifies its job. The only exception is
   an engine that closes, as that may cancel a task before it begins.
3. An attempt that is *interrupted*, as by a shutdown, writes no outcome. Its job then decides
   whether the step runs again.

An attempt gets a task only if it has to wait for a slot or for its function, because a task would
make a trivial step about 5% dearer. `tests/durable/test_budgets.py` counts the calls of a step.

A step with `transaction=` commits in a database of the user's. `run_in_transaction` first looks
whether an earlier attempt has done so, and then returns that result without calling the function.

To *hold back* an attempt is to interrupt it, unless its function has been called. To *release* a
job is to give it back to the store, from where any engine can take it.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from contextvars import Context, copy_context
from typing import Any

from holon_actors.durable.host.running_job import RunningJob
from holon_actors.durable.host.step_admission import Admission, StepInterrupted
from holon_actors.durable.host.step_function import StepFunction
from holon_actors.durable.host.step_journal import StepJournal
from holon_actors.durable.replay import Limit, StepCall
from holon_actors.flows import active_probe
from holon_actors.flows.running import StepInfo, current_step, hides_errors, pause_for_wait

# Starts a task in a context. The task must not begin before this has returned.
type Spawn = Callable[[Coroutine[Any, Any, None], Context], object]


class StepRun:
    """One attempt of the step of `call`. Nothing happens before `start`.

    The parts are new, unless a `SingleStepRun`, the shortcut for a job of one step, has handed its
    step over. They then have the slots, the written start and the called function already.
    """

    def __init__(
        self,
        call: StepCall,
        job: RunningJob,
        admission: Admission,
        journal: StepJournal,
        function: StepFunction,
        spawn: Spawn,
    ) -> None:
        self.call = call
        self.function = function
        self._job = job
        self._admission = admission
        self._journal = journal
        self._spawn = spawn
        self._is_held_back = False
        # What `hold_back` cancels: first the task that waits for slots, and then the future that
        # waits for the commit of the start. The commit itself cannot be cancelled.
        self._wait: asyncio.Future[Any] | None = None

    @property
    def has_started(self) -> bool:
        """True once the start is recorded."""
        return self._journal.has_started

    @property
    def awaited_limit(self) -> Limit | None:
        """The limit that the step waits for, unless that is the engine's own."""
        return self._admission.awaited_limit

    # --- the course ---

    def start(self) -> None:
        """Start the attempt. It notifies its job later, and never within this call."""
        context = self._make_context()
        if self._journal.has_started:  # A `SingleStepRun` has called the function.
            self._spawn(self._run(self.function.wait_for_result), context)
        elif self._admission.enter_nowait():
            # The job is launching its steps, and commits afterwards. So it needs no wake.
            self._wait = self._journal.write_start()
            self._wait.add_done_callback(self._run_without_task, context=context)
        else:
            self._job.expect_step()  # The job puts its commit off until `note_step_arrived`.
            self._spawn(self._run(self._enter_and_call), context)

    def _run_without_task(self, _commit: object) -> None:
        """Call the function, and finish. Only a function that does not end at once gets a task."""
        try:
            self._call_function()
            if not self.function.has_ended:
                self._spawn(self._run(self.function.wait_for_result), copy_context())
                return
            self._journal.write_result(self.function.read_result())
        except BaseException as error:  # noqa: BLE001  # `_finish` raises what is no outcome.
            self._finish(error)
        else:
            self._finish(None)

    async def _run(self, wait_for_result: Callable[[], Awaitable[Any]]) -> None:
        """Wait for the result, and finish. This is the attempt's only task."""
        try:
            self._journal.write_result(await wait_for_result())
        except BaseException as error:  # noqa: BLE001  # `_finish` raises what is no outcome.
            self._finish(error)
        else:
            self._finish(None)

    async def _enter_and_call(self) -> Any:
        """Wait for the slots and for the commit of the start, and then return the step's result."""
        # A task that is cancelled before it begins would skip `_finish`. So `hold_back` gets the
        # task only now, and an earlier call of it is made up for here.
        self._wait = asyncio.current_task()
        self._job.note_step_arrived()
        if self._is_held_back:
            raise StepInterrupted
        await self._admission.enter()

        self._wait = self._journal.write_start()
        self._job.wake()  # Only the job commits.
        try:
            await self._wait
        except asyncio.CancelledError:
            self._is_held_back = True  # `_call_function` then undoes the start.

        if self.call.step.has_transaction and not self._is_held_back:
            return await self.function.run_in_transaction(
                self._call_and_wait, lambda: self._is_held_back
            )
        return await self._call_and_wait()

    def _call_and_wait(self) -> Awaitable[Any]:
        self._call_function()
        return self.function.wait_for_result()

    def _call_function(self) -> None:
        """Call the function, or undo the start. The wait for the commit has to be over."""
        has_other_owner = self._job.journal.is_fenced  # The store has then rejected a commit.
        if self._is_held_back or has_other_owner:
            self._journal.undo_start()
            raise StepInterrupted
        self.function.call()

    def _finish(self, error: BaseException | None) -> None:
        """End the attempt, which has either written its result or raised `error`."""
        try:
            if error is None or isinstance(error, StepInterrupted | asyncio.CancelledError):
                return
            if not self._is_outcome(error):
                raise error
            self._journal.write_error(error, has_function_ended=self.function.has_ended)
        finally:
            self.function.close()
            self._admission.leave()
            self._job.note_step_finished(self.call)

    def _is_outcome(self, error: BaseException) -> bool:
        """Return whether an error belongs to the step, and not to the end of the process."""
        if isinstance(error, KeyboardInterrupt):
            return False
        return isinstance(error, Exception) or self.function.has_ended

    def _make_context(self) -> Context:
        """Return the context variables that the user's function sees."""
        call = self.call
        head = self._job.head
        assert call.context is not None
        context = call.context.copy()
        context.run(active_probe.set, None)  # The flows that a step calls are no steps.
        info = StepInfo(head.id, call.key.text, head.key, used_retries=call.position.used_retries)
        context.run(current_step.set, info)
        # A step fails if it tries a wait that only a job can make, such as for an event. Its caller
        # may hide that error, as an agent does for its tools, and the job has to pause instead.
        if context.get(hides_errors):
            context.run(pause_for_wait.set, self._journal.note_rejected_wait)
        return context

    # --- for the job ---

    def hold_back(self) -> None:
        """Interrupt the attempt, unless its function has been called."""
        if self.function.is_called or self._is_held_back:
            return
        self._is_held_back = True
        if self._wait is not None:
            self._wait.cancel()

    def stop(self) -> None:
        """Cancel the step, or kill its process. A thread keeps running, and keeps its slots."""
        self.hold_back()
        self.function.stop()

    def stop_between_stages(self) -> None:
        """Let the step's running functions return, and start no further one."""
        self.hold_back()
        self.function.stop_between_stages()

    # --- for the step's own code, as when it makes calls that its job records ---

    async def without_slot[T](self, wait: Awaitable[T]) -> T:
        """Free the slot of the engine during a wait for a job, which may need it."""
        slot = self._admission.slot
        slot.begin_wait()
        try:
            return await wait
        finally:
            await slot.end_wait(is_stopped=self.function.is_stopped)

    def wake_job(self) -> None:
        """Have the job run its code."""
        self._job.wake()

    def replay_job(self) -> None:
        """Stop the step without an outcome, and release its job, which is then replayed."""
        self.stop()
        self._job.release()
