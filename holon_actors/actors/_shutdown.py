"""The shutdown of a system: stop all actors, kill late actors, and abandon actors that survive a
kill.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from holon_actors.actors.kernel.lifecycle import transitions
from holon_actors.actors.kernel.lifecycle.overdue import abandon
from holon_actors.actors.kernel.reasons import STOPPED
from holon_actors.actors.kernel.snapshot import take_snapshot
from holon_actors.util.wire_names import wire_named

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell
    from holon_actors.actors.system import ActorSystem


# Seconds that actors which were killed at the time limit have for their last `finally` blocks.
_FINALLY_S = 0.2
_KILLS = 3
# Seconds that are left to the actors of the system, if those of other nodes have used up the time.
_AFTER_GUESTS_S = 1.0
# Seconds that other nodes have to acknowledge messages that were sent to them.
_ACKNOWLEDGE_S = 1.0


@wire_named("holon_actors.actors._shutdown.ShutdownReport")
@dataclass(frozen=True, slots=True)
class ShutdownReport:
    """The paths of the actors that stopped in time during a shutdown, and of those abandoned.

    An abandoned actor was killed at the timeout. An actor on a thread may still be running there.
    """

    stopped: tuple[str, ...]
    abandoned: tuple[str, ...]


def start_shutdown(system: ActorSystem, timeout_s: float) -> asyncio.Future[ShutdownReport]:
    """Shut a system down in a new task. Return a future for the report.

    Callers wait for the future, not for the task, because the tasks of a simulated node never end
    if the node crashes. Callers outside of the node must get a result all the same.
    """
    report: asyncio.Future[ShutdownReport] = system.loop.create_future()
    system._start_task(_shut_down(system, timeout_s)).add_done_callback(
        partial(_set_report, report)
    )
    return report


def _set_report(
    report: asyncio.Future[ShutdownReport], ended: asyncio.Task[ShutdownReport]
) -> None:
    if report.done():
        return  # the simulated node has crashed since
    if ended.cancelled():
        report.cancel()
    elif (error := ended.exception()) is not None:
        report.set_exception(error)
    else:
        report.set_result(ended.result())


async def _shut_down(system: ActorSystem, timeout_s: float) -> ShutdownReport:
    try:
        return await _stop_all(system, timeout_s)
    finally:
        if system._process_table is not None:
            await system._process_table.close()


async def _stop_all(system: ActorSystem, timeout_s: float) -> ShutdownReport:
    late: set[str] = set()
    if system._placed is not None:
        started = system.clock()
        late.update(await system._placed.leave(timeout_s))
        timeout_s = max(timeout_s - (system.clock() - started), min(timeout_s, _AFTER_GUESTS_S))
    await system.cluster._depart(timeout_s)
    before = [snapshot.path for snapshot in take_snapshot(system._user, 0.0)]
    user = system._user
    transitions.stop(user, STOPPED)
    try:
        async with asyncio.timeout(timeout_s):
            await transitions.until_gone(user)
            await system._threads.wait_ended(system.loop)
    except TimeoutError:
        late.update(snapshot.path for snapshot in take_snapshot(user, 0.0))
        late.update(system._threads.alive())
        await _kill_all(system)
    if system._own is not None:
        await _stop_own(system._own)
    if system._node is not None:
        await system._node.close(0.0 if system._only_asks else _ACKNOWLEDGE_S)
    await _tasks_ended(system)
    await system._handlers.close()
    system._asks.cancel()
    system._dispatcher.close()
    system.events._close()
    system._log.close()
    return ShutdownReport(
        stopped=tuple(path for path in before if path not in late), abandoned=tuple(sorted(late))
    )


async def _stop_own(own: Cell) -> None:
    transitions.stop(own, STOPPED)
    try:
        async with asyncio.timeout(_ACKNOWLEDGE_S):
            await transitions.until_gone(own)
    except TimeoutError:
        transitions.kill(own)
        abandon(own)


async def _kill_all(system: ActorSystem) -> None:
    for _ in range(_KILLS):  # a handler may ignore a cancellation
        transitions.kill(system._user)
        try:
            async with asyncio.timeout(_FINALLY_S):
                await transitions.until_gone(system._user)
        except TimeoutError:
            continue
        return
    abandon(system._user)
    try:
        async with asyncio.timeout(_FINALLY_S):
            await transitions.until_gone(system._user)
    except TimeoutError:
        return  # a hook ignores cancellations; its actor is reported as abandoned


async def _tasks_ended(system: ActorSystem) -> None:
    """Wait a moment until cancelled tasks (pipes) have run their last `finally` blocks."""
    mine = asyncio.current_task()
    others = [task for task in system._tasks if task is not mine]
    if others:
        await asyncio.wait(others, timeout=_FINALLY_S)
