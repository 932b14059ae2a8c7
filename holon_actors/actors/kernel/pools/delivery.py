"""Takes a pool's messages to its workers: what all kinds of delivery share, and the direct one.

With direct delivery, the sender picks a worker by the pool's routing, and puts the message into
that worker's mailbox. The message never moves to another worker, because it may be a reply to this
particular one. The package's docstring lists the other kinds, and defines the terms.
"""

from __future__ import annotations

import asyncio
import math
import threading
from collections.abc import Awaitable, Callable, Sequence
from enum import IntEnum
from functools import partial
from itertools import count
from typing import TYPE_CHECKING, Any

from holon_actors.actors.errors import ActorStopped
from holon_actors.actors.kernel.asks.thread_asks import reject_anywhere
from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.mailbox import Envelope, Pooled, opened
from holon_actors.actors.kernel.pools.routing import Router, make_router
from holon_actors.actors.kernel.pools.staffing import PoolWorker, Staffing
from holon_actors.actors.kernel.reasons import STOPPED
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.kernel.signals import Signal

if TYPE_CHECKING:
    from holon_actors.actors.kernel.pools.pool_cell import PoolCell, PoolSettings


class PoolPhase(IntEnum):
    """How far `stop(drain=True)` has come. A pool only moves forward, and may skip a phase."""

    OPEN = 0
    CLOSED = 1  # The pool takes no further message, and still hands out those in its queue.
    DRAINING = 2  # It can no longer be resized. Messages may still move, also to a new host.
    DRAINED = 3  # The workers were told to drain, and the pool ends with the last of them.


class Delivery:
    """The place where the messages of a pool wait. Any thread may call `post` and `close`."""

    def __init__(self, pool: PoolCell, settings: PoolSettings) -> None:
        self._pool = pool
        self._arrivals = count()
        self.phase = PoolPhase.OPEN
        # Held from the choice of a worker until it has the message, as any thread may send one.
        self.lock = threading.RLock()
        self.route: Router[PoolWorker] = make_router(
            settings.routing, settings.key, pool.system.rng, pool._key_failed
        )
        self.is_broadcast = settings.routing == "broadcast"
        # Whether any worker may get any message.
        self.is_shared = settings.routing not in ("consistent-hash", "broadcast")
        self.workers: tuple[PoolWorker, ...] = ()  # The routing chooses among these.
        # The workers that wait for a message from the pool's queue, the longest waiting first.
        self.free: dict[Cell, None] = {}

    def follow(self, staffing: Staffing) -> None:
        """Deliver to the workers of `staffing`, which reports their changes to this object."""
        self._staffing = staffing

    def enter_phase(self, phase: PoolPhase) -> bool:
        """Move on to a phase. Return False if the pool has reached it before."""
        with self.lock:
            is_new = phase > self.phase
            if is_new:
                self.phase = phase
            return is_new

    def start_drain(self) -> None:
        """Have the pool drain its workers, unless it has begun to."""
        if self.enter_phase(PoolPhase.DRAINING):
            self._pool.dispatcher.call_on_loop(self._pool.drain_workers)

    def forget_workers(self) -> None:
        """Route to no worker any more."""
        with self.lock:
            self.workers = ()

    def post(self, envelope: Envelope) -> None:
        """Deliver a message without waiting."""
        raise NotImplementedError

    async def send(self, message: Any, sender: ActorRef[Any] | None) -> None:
        """Deliver a message as soon as its mailbox has space."""
        raise NotImplementedError

    def close(self) -> None:
        """Take no further message, as the pool is to drain."""
        self.start_drain()

    def count_waiting(self) -> int:
        """Return the number of messages that wait for any worker."""
        return self._pool.depth

    def admit(self, worker: Cell) -> None:
        """Note that a worker has become a member."""

    def update_routing(self) -> None:
        """Recompute which workers get messages, after a change of the members."""

    def share_backlog(self) -> None:
        """Give the waiting messages to the present workers, after a change of the hosts."""

    def take_turn(self) -> None:
        """Do this delivery's part of a turn of the pool."""

    def prepare_step(self) -> Cell | None:
        """Give a worker the next message of a paused pool and return it, if the pool can."""
        return None

    def is_emptied(self) -> bool:
        """Return whether a closed pool has no message left that may need another worker."""
        return True

    def _pooled(self, envelope: Envelope) -> Any:
        """Return the pooled item for a message: its envelope, with the tag `Pooled`."""
        tracer = self._pool.dispatcher.tracer
        trace = None if tracer is None else tracer.sender_span()
        sampled = trace if trace is not None and trace.sampled else None
        return (*envelope, Pooled(next(self._arrivals), sampled))


def give_up(item: Any, recipient: Cell, reason: str, error: BaseException) -> None:
    """Fail an ask with `error`, or make a tell a dead letter for `reason`."""
    message, sender, reply = opened(item)
    if reply is not None:
        reject_anywhere(recipient.system, reply, error)
    elif not isinstance(message, Signal):
        recipient.system.dead_letter(message, sender, recipient, reason)


class RoutedDelivery(Delivery):
    """A delivery whose routing chooses the worker when a message arrives."""

    def _list_able(self) -> tuple[PoolWorker, ...]:
        """Return the members that can start, or all members if none can."""
        staffing = self._staffing
        members = tuple(staffing.members.values())
        if not staffing.unable:
            return members
        return tuple(worker for worker in members if worker.cell not in staffing.unable) or members

    async def _send_while_able(
        self, worker: PoolWorker, send: Callable[[], Awaitable[None]]
    ) -> bool:
        """Await `send`, which may wait for room in the worker's mailbox. Returns False instead if
        the worker keeps failing to start, as it would never have room.
        """
        if worker.cell in self._staffing.unable and worker not in self.workers:
            return False
        if not worker.cell.has_backpressure:
            await send()
            return True
        wait = asyncio.timeout(None)  # It has no deadline until `_end_futile_waits` sets one.
        try:
            async with wait:
                worker.waits[wait] = None
                await send()
        except TimeoutError:
            return False
        finally:
            worker.waits.pop(wait, None)
        return True

    def _end_futile_waits(self) -> None:
        """Wake the senders that wait for space at a worker that cannot start."""
        staffing = self._staffing
        for cell in staffing.unable:
            worker = staffing.members.get(cell) or staffing.removed.get(cell)
            if worker is not None and worker not in self.workers:
                waits, worker.waits = worker.waits, {}
                for wait in waits:
                    # A deadline in the past expires the timeout at once.
                    wait.reschedule(-math.inf)


class DirectDelivery(RoutedDelivery):
    """Leaves each message with the worker that the routing has chosen. It gets no asks, as
    `DirectPoolCell` leaves those to the workers.
    """

    def post(self, envelope: Envelope) -> None:
        message, sender, _ = envelope
        pool = self._pool
        with self.lock:
            if not self.workers:
                pool.system.dead_letter(message, sender, pool, STOPPED)
                return
            for worker in self.route(self.workers, message):
                worker.cell.tell(message, sender)

    def choose(self, message: Any) -> Sequence[PoolWorker]:
        """Return the workers that get a message. Raises `ActorStopped` if the pool has none."""
        with self.lock:
            if not self.workers:
                raise self._pool.make_closed_error()
            return self.route(self.workers, message)

    async def send(self, message: Any, sender: ActorRef[Any] | None) -> None:
        while True:  # Choose again if the worker drops out during the wait for space.
            sent = [await self._send_to(worker, message, sender) for worker in self.choose(message)]
            if self.is_broadcast or all(sent):
                return

    async def _send_to(
        self, worker: PoolWorker, message: Any, sender: ActorRef[Any] | None
    ) -> bool:
        """Return False if the worker has stopped or cannot start, while the pool continues."""
        try:
            return await self._send_while_able(worker, partial(worker.cell.send, message, sender))
        except ActorStopped:
            if self._pool.stop_reason is not None or not self.workers or worker in self.workers:
                raise
            return False

    def update_routing(self) -> None:
        with self.lock:
            self.workers = self._list_able() if self.phase is PoolPhase.OPEN else ()
        self._end_futile_waits()

    def close(self) -> None:
        with self.lock:
            self.workers = ()
            super().close()
