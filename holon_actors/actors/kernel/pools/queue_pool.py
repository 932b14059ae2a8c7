"""The cell of a pool with `routing="first-free"`, which keeps the messages in its own mailbox.

A worker calls `Rare.on_change` whenever it may have become free, or unable to go on. The pool hands
out messages in its own turns, one to each free worker. A worker may fail or stop before it has
begun that message, and the pool then takes the message back.

A *cell* is the kernel's object for one actor, and a *turn* is one run of it on the event loop. The
queue has *pooled* items, which carry the sender's trace: see `mailbox.py`.
"""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Any

from holon_actors.actors.kernel.cells.cell import Cell, wait_for_space
from holon_actors.actors.kernel.cells.cell_base import ensure_queue
from holon_actors.actors.kernel.cells.flags import ELSEWHERE
from holon_actors.actors.kernel.cells.state import State
from holon_actors.actors.kernel.lifecycle.spawning import Options
from holon_actors.actors.kernel.mailbox import Envelope, extract, is_pooled, opened
from holon_actors.actors.kernel.pools.pool_cell import BufferingPoolCell, PoolWorker
from holon_actors.actors.kernel.reasons import STOPPED
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.kernel.remote_children.forwarding_cell import ForwardingCell


class QueuePoolCell(BufferingPoolCell):
    """A pool with one queue for all workers."""

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self._free: dict[Cell, None] = {}  # The worker that has been free longest comes first.
        self._handed: dict[Cell, Envelope] = {}  # The message that each worker has from the pool.
        self._is_closed = False  # Whether `stop(drain=True)` was called.

    @property
    def receiver_class(self) -> type:
        return next(iter(self.child_cells), self).actor_class

    # --- messages in ---

    def _post(self, envelope: Envelope) -> None:
        if self._is_closed:
            self._give_up(envelope, self, STOPPED, self._nobody_left())
            return
        if self._free and self.depth == self.capacity and self._dispatcher.on_loop:
            self._hand_out()  # A burst must not be rejected while workers are free.
        Cell._post(self, self._pooled(envelope))

    async def send(self, message: Any, sender: ActorRef[Any] | None = None) -> None:
        if asyncio.get_running_loop() is not self.system.loop:
            await self.system._across(self, self.send, message, sender)
            return
        while True:  # Another thread may take the space for which this call has waited.
            if self.has_backpressure and not self._is_closed:
                await wait_for_space(self, sender)
            if self._is_closed or not self.is_alive:
                raise self._nobody_left()
            if self._offer(message, sender):
                return

    def try_send(self, message: Any, sender: ActorRef[Any] | None) -> bool:
        return not self._uncommon().senders and self._offer(message, sender)

    def _offer(self, message: Any, sender: ActorRef[Any] | None) -> bool:
        """Do what `tell` does, but return False if the sender has to wait for space."""
        if self._is_closed or not self.has_backpressure:
            self.tell(message, sender)
            return True
        rejected = ensure_queue(self).append(self._pooled((message, sender, None)))
        self._schedule()
        return rejected is None

    def stop(self, *, drain: bool = False) -> None:
        if drain:
            self._is_closed = True
            self._schedule()
        else:
            super().stop()

    def _status(self) -> tuple[int, str]:
        if not self.size:
            return super()._status()
        return self.depth, f"running {self.size} workers"

    # --- turns ---

    def _hand_out(self) -> None:
        while self._flags == ELSEWHERE and self._queue and self._free:
            worker = next(iter(self._free))
            del self._free[worker]
            if worker in self._members and _is_free(worker):
                self._hand_next(worker)

    def gated_turn(self) -> None:
        self._hand_out()
        self._after_messages()
        if self._may_drain_workers:
            super().stop(drain=True)
        super().gated_turn()

    @property
    def _may_drain_workers(self) -> bool:
        """True at the end of a drain, when no message can come back and need another worker."""
        return self._is_closed and not (self._draining or self._queue or self._handed)

    def _can_take_message(self) -> bool:
        return bool(self._free)

    def _reschedule(self) -> None:
        if self._may_drain_workers:
            self._schedule()
        else:
            super()._reschedule()

    def prepare_step(self) -> Cell | None:
        able = list(filter(_is_able, self._members))
        if not able or not self._queue:
            return None
        worker = min(able, key=lambda worker: (not worker.depth, worker.load))
        if not worker.depth:
            self._hand_next(worker)
        return worker

    def _hand_next(self, worker: Cell) -> None:
        """Move the next message of the queue into the mailbox of a worker."""
        item = ensure_queue(self).popleft()
        message, sender, reply, trace, _ = item
        self._processed += 1
        self._handed[worker] = item
        if not isinstance(worker, ForwardingCell):  # The other cells do not know pooled items.
            item = (message, sender, reply) if trace is None else (message, sender, reply, trace)
        worker._post(item)

    # --- workers ---

    def _spawn_worker(self, options: Options) -> Cell:
        worker = super()._spawn_worker(options)
        worker._uncommon().on_change = partial(self._note_change, worker)
        worker._attended = True  # Each turn of the worker must end with `_reschedule`.
        ensure_queue(worker)
        return worker

    def _admit(self, worker: PoolWorker) -> None:
        super()._admit(worker)
        self._note_change(worker.cell)

    def _note_change(self, worker: Cell) -> None:
        if worker.depth and not _is_able(worker) and not self.has_stopped:
            self._take_back_from(worker)
        if not worker.load or worker.has_stopped:
            self._handed.pop(worker, None)
        if _is_free(worker):
            self._free[worker] = None
        else:
            self._free.pop(worker, None)
        self._reschedule()

    def _take_back_from(self, worker: Cell) -> None:
        """Put what a worker has from the pool, and has not begun, at the head of the queue."""
        mailbox = ensure_queue(worker)
        handed = self._handed.get(worker)
        if isinstance(worker, ForwardingCell):
            items = extract(mailbox, is_pooled)
        elif handed is not None:
            items = [handed for _ in extract(mailbox, partial(_is_same_message, handed))]
        else:
            items = []
        if items:
            self._handed.pop(worker, None)
            self._processed -= len(items)
            ensure_queue(self).extendleft(reversed(items))


def _is_same_message(item: Any, other_item: Any) -> bool:
    """Return whether two items have the same message, sender and reply. A trace does not count."""
    return all(part is other for part, other in zip(opened(item), opened(other_item), strict=False))


def _is_able(worker: Cell) -> bool:
    """Return whether a worker has an instance that is going to handle its next message."""
    return worker._state is State.RUNNING and worker.keeps_instance and not worker._is_moving()


def _is_free(worker: Cell) -> bool:
    return not worker._flags & ~ELSEWHERE and not worker.load and _is_able(worker)
