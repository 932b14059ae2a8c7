"""The time limits of asks in a simulation.

The actor kernel keeps the time limit of an ask with the actor that is asked. In a simulation the
node of that actor may pause or crash, and its timers with it, while an actor of another node waits.
So the limits of such *foreign* asks are kept outside of all nodes.

A `Life` is one simulated node from a start to its crash, and `NODE` holds the life whose code is
running. A `Cell` is the kernel's object for a local actor.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextvars import Context
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.asks.deadlines import AskDeadlines
from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.testing._kernel.recording import RunRecorder
from holon_actors.testing._kernel.waits import Waits
from holon_actors.testing._loop.life import NODE, Life

if TYPE_CHECKING:
    from holon_actors.testing._loop.loop import SimLoop


class RootClock:
    """A clock whose timers belong to no node, and fire even if the node that set them is paused or
    crashed.
    """

    def __init__(self, loop: SimLoop) -> None:
        self._loop = loop
        self._context = Context()

    def time(self) -> float:
        """Return the true virtual seconds."""
        return self._loop.now_ns / 1e9

    def call_at(self, when: float, callback: Callable[[], object]) -> asyncio.TimerHandle:
        """Call `callback` at a true time, in virtual seconds."""
        return self._context.run(self._loop.call_at, when, callback)


class _Bucket:
    """The asks of an actor system with the same timeout. Reports their end to the recorder and to
    `Waits`.
    """

    __slots__ = ("_deadlines", "_foreign", "_life", "_own", "_recorder", "_waits")

    def __init__(self, own: Any, foreign: Any, life: Life | None, deadlines: SimDeadlines) -> None:
        self._own = own
        self._deadlines = deadlines
        self._foreign = foreign
        self._life = life
        self._recorder = deadlines.recorder
        self._waits = deadlines.waits

    def add(self, reply: asyncio.Future[Any], cell: Any, message: Any) -> None:
        bucket = self._own if NODE.get() is self._life else self._foreign
        bucket.add(reply, cell, message)
        if not isinstance(cell, Cell):
            self._deadlines.start_remote(reply, cell, message)

    def discard(self, reply: asyncio.Future[Any]) -> None:
        bucket = self._own if NODE.get() is self._life else self._foreign
        bucket.discard(reply)
        wait = self._waits.end(reply)
        if wait is not None and reply.done() and not reply.cancelled():
            recorder = self._recorder
            error = reply.exception()
            outcome = reply.result() if error is None else error
            recorder.append((recorder.now_ns, "answered", wait.target, wait.asker, outcome))


class SimDeadlines(AskDeadlines):
    """The time limits of asks to the actors of one system. `foreign` has the limits of asks from
    outside of its node. `find` returns the actor for a reference to another node.
    """

    __slots__ = ("_find", "_foreign", "_life", "recorder", "waits")

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        foreign: AskDeadlines,
        life: Life | None,
        recorder: RunRecorder,
        waits: Waits,
        find: Callable[[ActorRef[Any]], Cell | None],
    ) -> None:
        super().__init__(loop)
        self._find = find
        self._foreign = foreign
        self._life = life
        self.recorder = recorder
        self.waits = waits

    def start_remote(self, reply: asyncio.Future[Any], ref: ActorRef[Any], message: Any) -> None:
        """Record an ask from this system to an actor of another node."""
        asker = self.recorder.current
        self.recorder.note("asked", asker, ref, message)
        self.waits.start_remote(asker, self._find(ref), message, reply)

    def bucket(self, timeout_s: float) -> Any:
        of_node = super().bucket(timeout_s)
        return _Bucket(of_node, self._foreign.bucket(timeout_s), self._life, self)

    def seconds_left(self) -> dict[Any, float]:
        return super().seconds_left() | self._foreign.seconds_left()
