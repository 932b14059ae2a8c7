"""The delivery of a pool with `routing="first-free"`, which keeps the messages in its own mailbox.

Each worker reports whenever it may have become free, or unable to go on. The pool hands out
messages in its own turns, one to each free worker. A worker may fail or stop before it has begun
that message, and the pool then takes the message back.

`Delivery` has the phase of the pool, the `free` workers and the staffing. A cell's `depth` counts
its unread messages, and its `load` the current one too. The package defines the other terms.
"""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.cells.state import State
from holon_actors.actors.kernel.mailbox import (
    Envelope,
    extract,
    find_trace,
    is_pooled,
    opened,
    with_tag,
)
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
        if self.phase is not PoolPhase.OPEN:
            give_up(envelope, pool, STOPPED, pool.make_closed_error())
            return
        if self.free and pool.depth == pool.capacity and pool.dispatcher.on_loop:
            self._hand_out()  # A burst must not be rejected while workers are free.
        pool.put_in_own_mailbox(self._pooled(envelope))

    async def send(self, message: Any, sender: ActorRef[Any] | None) -> None:
        pool = self._pool
        while True:  # Another thread may take the space for which this call has waited.
            if pool.has_backpressure and self.phase is PoolPhase.OPEN:
                await pool.wait_for_space(sender)
            if self.phase is not PoolPhase.OPEN or not pool.is_alive:
                raise pool.make_closed_error()
            if not pool.has_backpressure:
                self.post((message, sender, None))
                return
            if pool.offer(self._pooled((message, sender, None))):
                return

    def close(self) -> None:
        self.enter_phase(PoolPhase.CLOSED)
        self._pool._schedule()  # The pool's turn starts the drain, even if it has no message.

    def is_emptied(self) -> bool:
        return not (self._pool.depth or self._handed)

    # --- turns ---

    def take_turn(self) -> None:
        self._hand_out()
        self._pool._after_messages()

    def _hand_out(self) -> None:
        pool = self._pool
        while self.free and pool.depth and pool.may_take_message:
            worker = next(iter(self.free))
            del self.free[worker]
            if worker in self._staffing.members and _is_free(worker):
                self._hand_next(worker)

    def prepare_step(self) -> Cell | None:
        able = list(filter(_is_able, self._staffing.members))
        if not able or not self._pool.depth:
            return None
        # A worker that has a message from an earlier step comes first, as that message is older.
        worker = min(able, key=lambda worker: (not worker.depth, worker.load))
        if not worker.depth:
            self._hand_next(worker)
        return worker

    def _hand_next(self, worker: Cell) -> None:
        """Move the next message of the queue into the mailbox of a worker."""
        item = self._handed[worker] = self._pool.take_next()
        if not self._are_workers_remote:  # The other cells do not know pooled items.
            trace = find_trace(item)
            item = opened(item) if trace is None else with_tag(opened(item), trace)
        worker._post(item)

    # --- workers ---

    def admit(self, worker: Cell) -> None:
        worker.follow_changes(partial(self._note_change, worker))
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
        self._pool._reschedule()  # This gives it a turn only if it can now hand out or drain.

    def _take_back_from(self, worker: Cell) -> None:
        """Put what a worker has from the pool, and has not begun, at the head of the queue."""
        mailbox = worker.ensure_queue()
        handed = self._handed.get(worker)
        if self._are_workers_remote:
            items = extract(mailbox, is_pooled)
        elif handed is not None:
            items = [handed for _ in extract(mailbox, partial(_is_same_message, handed))]
        else:
            items = []
        if items:
            self._handed.pop(worker, None)
            self._pool.put_back_taken(items)


def _is_same_message(item: Any, other_item: Any) -> bool:
    """Return whether two items have the same message, sender and reply. A trace does not count."""
    return all(part is other for part, other in zip(opened(item), opened(other_item), strict=True))


def _is_able(worker: Cell) -> bool:
    """Return whether a worker has an instance that is going to handle its next message."""
    return worker.state is State.RUNNING and worker.keeps_instance and not worker._is_moving()


def _is_free(worker: Cell) -> bool:
    return worker.may_take_message and not worker.load and _is_able(worker)
