"""The parts of a member that outlive a restart of its actor.

The *core* is the pure Raft algorithm, and its *effects* are the work that it asks for, such as
syncing the log or applying committed entries. These parts hold the effects that are not finished.
The core survives a restart and never returns an effect twice, so the parts must survive too.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable
from typing import TYPE_CHECKING

from holon_actors.actors import PipeFailed
from holon_actors.distributed.consensus.member.apply_queue import ApplyQueue
from holon_actors.distributed.consensus.member.calls import MemberCall
from holon_actors.distributed.consensus.member.log_writer import LogWriter
from holon_actors.distributed.consensus.member.peer_transport import PeerTransport
from holon_actors.distributed.consensus.member.pending_calls import PendingCalls
from holon_actors.distributed.consensus.member.snapshotting import Snapshotting
from holon_actors.distributed.consensus.wire.peer_messages import Blobs
from holon_actors.util.loops.eager_tasks import cancelled_from_outside

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell
    from holon_actors.distributed.consensus.member.member_state import MemberState


class LastingParts:
    """Carries out the core's effects, and sends the results to `actor`."""

    def __init__(
        self, member_state: MemberState, actor: Cell, log: logging.LoggerAdapter[logging.Logger]
    ) -> None:
        applier = member_state.applier
        blobs = Blobs()
        self._actor = actor
        self._tasks: dict[asyncio.Task[None], None] = {}
        self.calls: PendingCalls[MemberCall] = PendingCalls()
        self.apply_queue = ApplyQueue(applier, self.calls, member_state.make_reply)
        self.peer_transport = PeerTransport(member_state, actor.system, actor, log, blobs)
        self.writer = LogWriter(member_state.log, blobs, self._hand_to_actor)
        self.snapshots = Snapshotting(applier, member_state.log.snapshots, self._pipe, actor.tell)
        # A result whose delivery made the last instance of the actor fail. The next instance
        # handles it.
        self.unhandled: object = None

    def close(self) -> None:
        """Cancel the work, and send no more results."""
        self.writer.close()
        self.snapshots.close()
        for task in tuple(self._tasks):
            task.cancel()

    def _hand_to_actor(self, result: object) -> None:
        self._actor.hand((result, None, None))

    def _pipe(self, work: Awaitable[object]) -> None:
        """Run `work` and send its result to the actor. Unlike with `pipe_to_self`, the work
        survives a restart of the actor.
        """
        task = self._actor.system._start_task(self._report(work))
        self._tasks[task] = None
        task.add_done_callback(self._tasks.pop)

    async def _report(self, work: Awaitable[object]) -> None:
        try:
            result = await work
        except asyncio.CancelledError as error:
            if cancelled_from_outside():
                raise
            result = PipeFailed(error)
        except Exception as error:  # noqa: BLE001  # sent to the actor
            result = PipeFailed(error)
        if self._actor.is_alive:
            self._actor.tell(result)
