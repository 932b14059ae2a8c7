"""Prepares an engine for the first call of a flow, and cleans up after the engine's last call.

`prepare` opens the flow's resources and starts its worker processes, so that no caller waits for
them. `release` stops the processes and closes the resources.

A *resource* is something that flows share and that has to be opened, such as a connection or a
model. The `Placement` of a flow says which resources it needs, and which of its stages run in
worker processes.
"""

from __future__ import annotations

import asyncio
import logging
from contextlib import AsyncExitStack, suppress
from typing import TYPE_CHECKING, Any

from holon_actors.flows.errors import ResourceError
from holon_actors.flows.stages import Limit
from holon_actors.runtime.processes.process_stage import Stage
from holon_actors.typed_values.setting_checks import require_posix

if TYPE_CHECKING:
    from holon_actors.runtime.engine_state import EngineState
    from holon_actors.runtime.isolation.resolver import Placement
    from holon_actors.runtime.processes.worker_slot import WorkerSlot


_log = logging.getLogger("holon_actors.resources")


async def prepare(state: EngineState, name: str, placement: Placement) -> None:
    """Open the resources of a flow in the processes that will run it."""
    if placement.in_processes:
        require_posix(f"the process isolation of flow {name!r}")
    await state.workload.resources.open_all_async(placement.resources, name)
    for stage, limit in placement.in_processes:
        error = await _prepare_processes(state, stage, limit)
        if error is None:
            continue
        if stage.resources or isinstance(error, ResourceError):
            raise error
        _log.warning("flow %r will fail when it is called: %s", name, error)


async def _prepare_processes(
    state: EngineState, stage: Stage, limit: Limit | None
) -> BaseException | None:
    """Start the worker processes of a stage, and open its resources in each. Returns the first
    error, or None.
    """
    pool = state.processes.of(limit)

    async def prepare_one(slot: WorkerSlot) -> tuple[bool, Any]:
        try:
            return await slot.prepare(stage)
        except asyncio.CancelledError:
            await slot.close()
            raise

    count = 1 if limit is None else limit.most
    async with pool.preparing, AsyncExitStack() as taken:
        slots = []
        for _ in range(count):
            slots.append(await pool.take(stage))
            taken.callback(pool.give_back, slots[-1])
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(prepare_one(slot)) for slot in slots]
    outcomes = (task.result() for task in tasks)
    return next((error for succeeded, error in outcomes if not succeeded), None)


def has_to_release(state: EngineState) -> bool:
    """Return whether an engine has had resources, worker processes or threads for stages."""
    resources = state.workload.resources
    return bool(
        state.offloader.was_used or resources.was_used or len(resources) or len(state.processes)
    )


async def release(state: EngineState, grace_s: float) -> list[BaseException]:
    """End the stages and processes of an engine that has stopped, and close its resources. Threads
    that still use them get `grace_s` seconds. Returns the errors of closing.
    """
    workload = state.workload
    state.offloader.close()
    if state.offloader.was_used or workload.resources.was_used:
        ended = asyncio.Event()
        workload.on_grant_end = ended.set
        with suppress(TimeoutError):
            async with asyncio.timeout(grace_s):
                while len(workload.planner.grants) or workload.suspended:
                    ended.clear()
                    await ended.wait()
    errors = await state.processes.close()
    try:
        await workload.resources.close_async()
    except Exception as error:  # noqa: BLE001  # raised by `Engine.shutdown`
        errors.append(error)
    return errors
