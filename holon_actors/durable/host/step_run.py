"""The course of one attempt of a step: it gets its slots, its start is committed, and it runs.

A `StepRun` only puts three parts in order:

- The `Admission` waits for the slots of the step's limits and of the engine, and frees them. It
  raises `Interrupted` if the step may not run here now.
- The `StepJournal` writes the start and the outcome into the step's *record* in the store.
- The `StepFunction` calls the user's function, waits for it, and stops it.

These rules must hold:

1. The function is called only when its start is durable. So after a crash, the record shows whether
   the step may have run. A start whose function is not called is undone.
2. However the attempt ends, it frees its slots, and notifies its job once.
3. An attempt that is *interrupted*, as by a shutdown, writes no outcome, and the step runs again.

A step with `transaction=` commits in a database of the user's. `run_in_transaction` first looks
whether an earlier attempt has done so, and then returns that result without calling the function.

To *hold back* an attempt is to interrupt it, unless its function has been called. To *release* a
job is to give it back to the store, from where any engine can take it.
"""

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from contextlib import suppress
from contextvars import Context
from typing import Any

from holon_actors.durable.host.running_job import RunningJob
from holon_actors.durable.host.step_admission import Admission, Interrupted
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
    ) -> None:
        self.call = call
        self.function = function
        self._job = job
        self._admission = admission
        self._journal = journal
        self._is_held_back = False
        self._task: asyncio.Task[Any] | None = None  # This is set only if it waits for slots.
        # The wait for the start to be durable. None before this attempt has written its start.
        self._commit: asyncio.Future[bool] | None = None

    @property
    def has_started(self) -> bool:
        """True once the start is recorded."""
        return self._journal.has_started

    @property
    def awaited_limit(self) -> Limit | None:
        """The limit that the step waits for, unless that is the engine's own."""
        return self._admission.awaited_limit

    # --- the course ---

    def start(self, spawn: Spawn) -> None:
        """Start the attempt's only task, which skips the stages that have been passed."""
        if not self._journal.has_started:
            if self._admission.enter_nowait():
                # This saves most steps a wake of their job, whose next commit takes the start.
                self._commit = self._journal.write_start()
            else:
                self._job.expect_step()
        spawn(self._run(), self._make_context())

    async def _run(self) -> None:
        try:
            if not self._journal.has_started:
                await self._wait_for_slots()
                self._commit = self._journal.write_start()
                self._job.wake()  # Only the job commits.
            if self._commit is not None:
                with suppress(asyncio.CancelledError):  # `_call_function` then undoes the start.
                    await self._commit
            if self.call.step.has_transaction and not self._is_held_back:
                result = await self.function.run_in_transaction(
                    self._call_function, lambda: self._is_held_back
                )
            else:
                result = await self._call_function()
            self._journal.write_result(result)
        except Interrupted, asyncio.CancelledError:
            pass  # The attempt has no outcome. Its job decides whether the step runs again.
        except BaseException as error:
            if not self._is_outcome(error):
                raise
            self._journal.write_error(error, has_function_ended=self.function.has_ended)
        finally:
            self.function.close()
            self._admission.leave()
            self._job.note_step_finished(self.call)

    async def _wait_for_slots(self) -> None:
        # A task that is cancelled before it begins would skip the `finally` of `_run`. So
        # `hold_back` gets the task only now, and an earlier call of it is made up for here.
        self._task = asyncio.current_task()
        self._job.note_step_arrived()  # This answers `expect_step`.
        if self._is_held_back:
            raise Interrupted
        await self._admission.enter()

    def _call_function(self) -> Awaitable[Any]:
        """Call the function, now that the wait for the commit is over. Return its result's wait."""
        if not self.function.is_called:
            assert self._commit is not None
            has_other_owner = self._job.journal.is_fenced
            if self._commit.cancelled() or self._is_held_back or has_other_owner:
                self._journal.undo_start()
                raise Interrupted
            self.function.call()
        return self.function.wait_for_result()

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
        if context.get(hides_errors):
            context.run(pause_for_wait.set, self._journal.note_rejected_wait)
        return context

    # --- for the job ---

    def hold_back(self) -> None:
        """Interrupt the attempt, unless its function has been called."""
        if self.function.is_called or self._is_held_back:
            return
        self._is_held_back = True
        if self._commit is not None:
            self._commit.cancel()  # This ends only the wait. The task has to undo the start.
        elif self._task is not None:
            self._task.cancel()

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
