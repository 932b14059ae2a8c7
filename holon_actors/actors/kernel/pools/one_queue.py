"""The delivery of a pool with `routing="first-free"`, which keeps the messages in its own mailbox.

A worker calls `Rare.on_change` whenever it may have become free, or unable to go on. The pool hands
out messages in its own turns, one to each free worker. A worker may fail or stop before it has
begun that message, and the pool then takes the message back.

The package's docstring defines the terms.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.cells.cell import Cell, wait_for_space
from holon_actors.actors.kernel.cells.cell_base import ensure_queue
from holon_actors.actors.kernel.cells.flags import ELSEWHERE
from holon_actors.actors.kernel.cells.state import State
from holon_actors.actors.kernel.mailbox import Envelope, extract, is_pooled, opened
from holon_actors.actors.kernel.pools.delivery import Delivery, PoolPhase, give_up
from holon_actors.actors.kernel.reasons import STOPPED
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.kernel.remote_dispatcher import RemoteDispatcher

if TYPE_CHECKING:
    from holon_actors.actors.kernel.pools.pool_cell import PoolCell, PoolSettings


class QueueDelivery(Delivery):
    """Keeps one queue for all workers."""

    def __init__(self, pool: PoolCell, settings: PoolSettings) -> None:
        super().__init__(pool, settings)
        self._handed: dict[Cell, Envelope] = {}  # The message that each worker has from the pool.
        self._are_workers_remote = isinstance(settings.dispatcher, RemoteDispatcher)

    # --- messages in ---

    def post(self, envelope: Envelope) -> None:
        pool = self._pool
        if pool._phase is not PoolPhase.OPEN:
            give_up(envelope, pool, STOPPED, pool._nobody_left())
            return
        if self.free and pool.depth == pool.capacity and pool._dispatcher.on_loop:
            self._hand_out()  # A burst must not be rejected while workers are free.
        Cell._post(pool, self._pooled(envelope))

    async def send(self, message: Any, sender: ActorRef[Any] | None) -> None:
        pool = self._pool
        while True:  # Another thread may take the space for which this call has waited.
            if pool.has_backpressure and pool._phase is PoolPhase.OPEN:
                await wait_for_space(pool, sender)
            if pool._phase is not PoolPhase.OPEN or not pool.is_alive:
                raise pool._nobody_left()
            if not pool.has_backpressure:
                self.post((message, sender, None))
                return
            rejected = ensure_queue(pool).append(self._pooled((message, sender, None)))
            pool._schedule()
            if rejected is None:
                return

    def close(self) -> None:
        self._pool._enter_phase(PoolPhase.CLOSED)
        self._pool._schedule()

    def is_emptied(self) -> bool:
        return not (self._pool._queue or self._handed)

    # --- turns ---

    def take_turn(self) -> None:
        self._hand_out()
        self._pool._after_messages()

    def _hand_out(self) -> None:
        pool = self._pool
        while pool._flags == ELSEWHERE and pool._queue and self.free:
            worker = next(iter(self.free))
            del self.free[worker]
            if worker in pool._staffing.members and _is_free(worker):
                self._hand_next(worker)

    def prepare_step(self) -> Cell | None:
        able = list(filter(_is_able, self._pool._staffing.members))
        if not able or not self._pool._queue:
            return None
        worker = min(able, key=lambda worker: (not worker.depth, worker.load))
        if not worker.depth:
            self._hand_next(worker)
        return worker

    def _hand_next(self, worker: Cell) -> None:
        """Move the next message of the queue into the mailbox of a worker."""
        item = ensure_queue(self._pool).popleft()
        message, sender, reply, trace, _ = item
        self._pool._processed += 1
        self._handed[worker] = item
        if not self._are_workers_remote:  # The other cells do not know pooled items.
            item = (message, sender, reply) if trace is None else (message, sender, reply, trace)
        worker._post(item)

    # --- workers ---

    def admit(self, worker: Cell) -> None:
        worker._uncommon().on_change = partial(self._note_change, worker)
        worker._attended = True  # Each turn of the worker must end with `_reschedule`.
        ensure_queue(worker)
        self._note_change(worker)

    def share_backlog(self) -> None:
        self._pool._reschedule()  # The free workers get the messages in the pool's next turn.

    def _note_change(self, worker: Cell) -> None:
        if worker.depth and not _is_able(worker) and not self._pool.has_stopped:
            self._take_back_from(worker)
        if not worker.load or worker.has_stopped:
            self._handed.pop(worker, None)
        if _is_free(worker):
            self.free[worker] = None
        else:
            self.free.pop(worker, None)
        self._pool._reschedule()

    def _take_back_from(self, worker: Cell) -> None:
        """Put what a worker has from the pool, and has not begun, at the head of the queue."""
        mailbox = ensure_queue(worker)
        handed = self._handed.get(worker)
        if self._are_workers_remote:
            items = extract(mailbox, is_pooled)
        elif handed is not None:
            items = [handed for _ in extract(mailbox, partial(_is_same_message, handed))]
        else:
            items = []
        if items:
            self._handed.pop(worker, None)
            self._pool._processed -= len(items)
            ensure_queue(self._pool).extendleft(reversed(items))


def _is_same_message(item: Any, other_item: Any) -> bool:
    """Return whether two items have the same message, sender and reply. A trace does not count."""
    return all(part is other for part, other in zip(opened(item), opened(other_item), strict=False))


def _is_able(worker: Cell) -> bool:
    """Return whether a worker has an instance that is going to handle its next message."""
    return worker._state is State.RUNNING and worker.keeps_instance and not worker._is_moving()


def _is_free(worker: Cell) -> bool:
    return not worker._flags & ~ELSEWHERE and not worker.load and _is_able(worker)
