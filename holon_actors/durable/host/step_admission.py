"""Takes the slots that one attempt of a step needs, and frees them again.

A limit has *slots*, and a *permit* holds one of them. A *pacer* is a `rate_limit` or a `throttle`
around the step. All steps take these things in one order, so that none waits for another in a
circle:

1. The permits of the compositions around the step. The job keeps those, as other steps share them.
2. The pacers.
3. The step's own limits.
4. A slot of the engine.

A job decides after each wake whether it keeps waiting in memory, and how many slots it reports to
its engine. So whatever changes `awaited_limit` to a limit, or waits for a slot, wakes the job.

To *release* a job is to give it back to the store, from where any engine can take it. That also
cancels the task that is in `enter`. A job is *starting* until its first step runs, and must not
overtake an earlier job of its flow, key and priority until then. A *global* limit is shared by all
engines of the store.
"""

import asyncio
from collections.abc import Collection
from functools import partial
from typing import Any

from holon_actors.durable.claiming import LIMIT_WAIT_S, JobLimits, Release
from holon_actors.durable.host.running_job import RunningJob
from holon_actors.durable.host.services import PROCESSES, JobServices
from holon_actors.durable.host.timeouts import Timeouts
from holon_actors.durable.replay import Limit, Pause, Permit, StepCall, explain_labels
from holon_actors.flows.calling.body import AsyncCall, Wiring
from holon_actors.persistence.connection import Cancellable
from holon_actors.persistence.rows import life_cycle


class StepInterrupted(BaseException):
    """The attempt ends before its function is called. It has no outcome, and runs again."""


class EngineSlot:
    """The slot of the engine that one attempt holds, except while it waits for another job."""

    def __init__(self, job: RunningJob, limits: JobLimits) -> None:
        self._job = job
        self._limits = limits
        self._release: Release | None = None  # This is set while the slot is held.
        self._is_needed = False  # The job counts this slot: it is held, or awaited by `take`.
        self._waits = 0  # So many waits for other jobs are in progress.
        self._is_closed = False

    def hold(self, release: Release) -> None:
        """Keep a slot that has been taken. `release` frees it."""
        self._release = release
        self._is_needed = True
        self._job.count_needed_slots(1)

    async def take(self) -> None:
        """Wait for a slot."""
        self._is_needed = True
        self._job.count_needed_slots(1)
        self._job.wake()
        self._release = await self._limits.take_slot(self._job.head)

    def begin_wait(self) -> None:
        """Free the slot, because the step waits for a job that may need it."""
        self._waits += 1
        self._free()
        self._job.wake()

    async def end_wait(self, *, is_stopped: bool) -> None:
        """Take a slot again after the last wait, unless the step has been stopped."""
        self._waits -= 1
        is_waiting = self._waits > 0
        if is_waiting or is_stopped:
            return
        release = await self._limits.take_slot(self._job.head)
        # Meanwhile the step may have begun another wait, got a slot after that one, or finished.
        if self._waits or self._release or self._is_closed:
            release()
        else:
            self.hold(release)
            self._job.wake()

    def close(self) -> None:
        """Free the slot for good."""
        self._is_closed = True
        self._free()

    def _free(self) -> None:
        if self._is_needed:
            self._is_needed = False
            self._job.count_needed_slots(-1)
        release = self._release
        self._release = None
        if release is not None:
            release()


class Admission:
    """The slots of one attempt. Whichever way it has got them, `leave` has to follow."""

    def __init__(
        self, call: StepCall, job: RunningJob, services: JobServices, timeouts: Timeouts
    ) -> None:
        self.slot = EngineSlot(job, services.steps.limits)
        # The limit that the step waits for, unless that is the engine's own.
        self.awaited_limit: Limit | None = None
        self._call = call
        self._job = job
        self._services = services
        self._timeouts = timeouts
        # The step was in flight during so many crashes. It then waits, and gets a further limit.
        self._crashes = 0 if call.record is None else call.record.crashes
        self._own_permits: list[Permit] = []

    def adopt(self, free_slot: Release, permit: Permit | None) -> None:
        """Take over the slot of the engine, and the step's own permit, from a `SingleStepRun`."""
        self.slot.hold(free_slot)
        if permit is not None:
            self._own_permits = [permit]

    def enter_nowait(self) -> bool:
        """Take a free slot of the engine, if the step needs nothing else. Return whether it has."""
        step = self._call.step
        if step.pacing or step.has_transaction or self._find_missing_labels():
            return False
        if self._call.position.permits or self._list_own_limits():
            return False
        release = self._services.steps.limits.take_free_slot(self._job.head)
        if release is None:
            return False
        self.slot.hold(release)
        return True

    async def enter(self) -> None:
        """Wait for all that the step needs.

        Raises `StepInterrupted` after it has paused or released the job, and the errors of a pacer.
        """
        self._check_labels()
        # An earlier job may still be loading, and has to reach its first limit before this one.
        await self._services.wait_list_jobs.order.arrive(self._job.head)
        await self._wait_after_crashes()
        await self._take_shared_permits()
        await self._take_own_permits()
        permits = [*self._call.position.permits, *self._own_permits]
        await self._take_engine_slot(permits)
        # Another engine may have taken a global slot meanwhile, if this one has had no lease.
        is_confirmed = await self._services.steps.limits.confirm(permits)
        if not is_confirmed or self._is_suspended():
            # The job is released, so that it takes all its slots again, in their order.
            self._job.release()
            raise StepInterrupted

    def leave(self) -> None:
        """Free the slot of the engine, and those of the step's own limits."""
        self.slot.close()
        for permit in self._own_permits:
            permit.free_slot()

    # --- the stages of `enter` ---

    def _check_labels(self) -> None:
        missing = self._find_missing_labels()
        if missing:
            step = self._call.step
            detail = explain_labels(step.flow, missing, self._job.head.flow)
            self._job.pause(Pause("labels", step.name, detail))
            raise StepInterrupted

    async def _wait_after_crashes(self) -> None:
        now = self._services.connection.local_time()
        delay_s = self._services.steps.limits.crashed.delay_s(self._crashes, now)
        if delay_s:
            await asyncio.sleep(delay_s)

    async def _take_shared_permits(self) -> None:
        call = self._call
        for passed, permit in enumerate(call.position.permits):
            self._job.add_permit(permit)
            # The wait for this limit counts only for the timeouts around the limit.
            self._timeouts.start_around(call, passed)
            await self._hold(permit)
        # The wait for the step's own limits counts for each timeout around the step.
        if call.step.pacing or call.step.limits:
            self._timeouts.start_around(call)

    async def _take_own_permits(self) -> None:
        # A step would wait for itself if it took a limit again that a composition holds for it.
        held = {permit.limit.key for permit in self._call.position.permits}
        limits = [limit for limit in self._list_own_limits() if limit.key not in held]
        self._own_permits = [Permit(limit) for limit in limits]
        pacing_limit = self._call.step.pacing_limit
        if pacing_limit is None:
            for permit in self._own_permits:
                await self._hold(permit)
        else:
            await self._take_own_permits_after_pacers(Permit(pacing_limit))

    async def _take_own_permits_after_pacers(self, pacing: Permit) -> None:
        """Get the permit `pacing`, pass the pacers, and then get the step's own permits.

        The job may go back to the store only while it waits for `pacing`. If it left later, it
        would lose the permits that it has got from the pacers.
        """
        head = self._job.head
        pass_pacers: AsyncCall = _return_unchanged
        is_test = self._services.steps.stand_in is not None  # Pacers use real time.
        pacers = () if is_test else self._call.step.pacing
        for pacer in reversed(pacers):
            pass_pacers = pacer.body.asynchronous(Wiring(pacer.label, [pass_pacers]))
        try:
            await self._hold(pacing)
            await pass_pacers(self._call.value)
            for permit in self._own_permits:
                await self._services.steps.limits.hold(permit, head, head.priority)
        finally:
            pacing.free_slot()

    async def _hold(self, permit: Permit) -> None:
        """Wait until a permit holds a slot. Release a job that would overtake an earlier one."""
        job = self._job
        limits = self._services.steps.limits
        self.awaited_limit = permit.limit
        job.wake()
        acquire = partial(limits.hold, permit, job.head, job.head.priority)
        if not life_cycle.is_starting(job.head):
            await acquire()
        else:
            order = self._services.wait_list_jobs.order
            if not await order.pass_limit(job.head, permit.limit, acquire):
                job.release(permit.limit.name)
                limits.give_back(permit)
                raise StepInterrupted
        self.awaited_limit = None

    async def _take_engine_slot(self, permits: list[Permit]) -> None:
        """Wait for a slot of the engine. If that takes long while the step holds a global permit,
        the job may move to an engine with a free slot, as other engines may be waiting for that
        permit.
        """
        global_limits = [permit.limit for permit in permits if permit.limit.is_global]
        if not global_limits:
            await self.slot.take()
            return
        services = self._services
        timer: Cancellable

        def plan_move() -> Cancellable:
            return services.connection.call_later(LIMIT_WAIT_S, try_to_move, services.context)

        def try_to_move() -> None:
            nonlocal timer
            self._job.leave_full_engine(global_limits[0].name)
            timer = plan_move()

        timer = plan_move()
        try:
            await self.slot.take()
        finally:
            timer.cancel()

    # --- what the step needs ---

    def _is_suspended(self) -> bool:
        """Return whether an operator has suspended the flow, so that its jobs must not start."""
        # A step that makes recorded calls of its own may finish, and needs these inner steps.
        is_inner = self._call.position.open_step is not None
        return not is_inner and self._services.capacity.suspended.holds_back(self._job.head)

    def _find_missing_labels(self) -> Collection[str]:
        """Return the labels that the step requires, and this engine lacks."""
        required = self._call.step.flow.meta.requires
        return frozenset(required) - self._services.registry.labels if required else ()

    def _list_own_limits(self) -> list[Limit]:
        """Return the step's own limits, in the order in which it passes them."""
        step = self._call.step
        slots = self._services.steps
        if not step.limits and not self._crashes:  # This saves most steps the rest.
            return [PROCESSES] if slots.is_in_process(step) else []
        limits = [limit for limit in step.limits if limit.rate is None]
        if not limits and slots.is_in_process(step):
            limits.append(PROCESSES)  # A process for each slot of the engine would be too many.
        crashed = slots.limits.crashed.limit_after(self._crashes)
        if crashed is not None:
            limits.append(crashed)
        # Rates come last, as the step has to start soon after it has passed them.
        return limits + [limit for limit in step.limits if limit.rate is not None]


async def _return_unchanged(value: Any) -> Any:
    return value
