"""Decides which calls wait for cancelled work, so that an undo does not overtake what it undoes.

A *turn* is all that the code of a job does after one result. Only the tasks that run in the same
turn can act on each other. So a call waits for what was cancelled in its turn, and for all that the
tasks of this turn were waiting for already. Other branches continue.
"""

from __future__ import annotations

from collections.abc import Collection

from holon_actors.durable.replay.calls import Barrier, Call
from holon_actors.durable.replay.tasks import JobTask

__all__ = ["Barriers"]


class Barriers:
    """The barriers that the later calls of each task wait for."""

    def __init__(self) -> None:
        # Of this turn. Steps that a cancellation has spared wait for those that it has reached.
        self._cancelled = Barrier()
        self._spared = Barrier()
        self.is_in_use = False

    def add(self, call: Call) -> None:
        """Have what follows this turn wait until the call has left its barrier."""
        barrier = self._cancelled if call.is_withdrawn else self._spared
        if call not in barrier.calls:
            call.holds += (barrier,)
            barrier.calls[call] = None
        self.is_in_use = True

    def end_turn(self, active: Collection[JobTask], calls: Collection[Call]) -> None:
        """Give the calls of a turn their barriers. The `active` tasks have run in it."""
        barriers = {self._cancelled: None, self._spared: None}
        self._cancelled = Barrier()
        self._spared = Barrier()
        for task in active:
            barriers.update(dict.fromkeys(task.barriers))
            task.barriers = ()
        barriers = {each: None for each in barriers if each.calls}
        if not barriers:
            return
        for call in calls:
            call.barriers = tuple(each for each in barriers if each not in call.holds)
        # The creator of a task may act on what that has done at any later time.
        for affected in {each for task in active for each in task.lineage()}:
            kept = (each for each in affected.barriers if each.calls and each not in barriers)
            affected.barriers = (*kept, *barriers)
