"""The delivery of a pool with `size=PerNode(n)`, whose workers come and go with their hosts.

A message goes directly into the mailbox of a worker, but as a pooled item, so it may later move to
another worker. The pooled items in all mailboxes are the *backlog*. The pool's own mailbox has the
messages without a worker: while there is no host, and for a moment after a worker has ended.

When messages move depends on the routing:

- With "consistent-hash", only when their worker has ended or cannot start. A worker that is still
  ending keeps getting the messages of its keys. Otherwise new messages could overtake the unread
  ones that its host returns.
- With "broadcast", never.
- With any other routing, the backlog is shared out evenly whenever the workers change. A new worker
  gets its share when it has started.

A *host* is another node on which workers run. A *marker* is a signal of the kernel that waits in
the mailbox behind the earlier messages. The package's docstring defines the other terms.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future
from functools import partial
from typing import TYPE_CHECKING, Any

from holon_actors.actors.kernel.asks.thread_asks import AskFuture, gathered
from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.mailbox import (
    Envelope,
    Pooled,
    Queue,
    QueueBase,
    extract,
    in_any_order,
    is_marker,
    is_pooled,
    opened,
    tag_of,
    with_tag,
)
from holon_actors.actors.kernel.pools.delivery import Delivery, PoolPhase, RoutedDelivery, give_up
from holon_actors.actors.kernel.pools.staffing import PoolWorker, Staffing
from holon_actors.actors.kernel.reasons import NODE_LOST, STOPPED
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.kernel.signals import Drained

if TYPE_CHECKING:
    from holon_actors.actors.kernel.pools.pool_cell import PoolCell


def _arrival(item: Any) -> int:
    """Return a pooled item's number in the order of arrival."""
    pooled: Pooled = tag_of(item)
    return pooled.arrival


# --- moving messages between mailboxes ---
#
# Only pooled items move. A message that was sent to a worker's own reference keeps its place. Moved
# items were accepted before, so the capacity of a mailbox does not apply to them. Only the event
# loop's thread may call these functions.


def take_pooled(queue: Queue) -> list[Any]:
    """Remove and return the pooled items."""
    return extract(queue, is_pooled)


def by_arrival(items: Iterable[Any]) -> list[Any]:
    """Return pooled items in the order in which the pool got them."""
    return sorted(items, key=_arrival)


def level(queues: Sequence[Queue], more: list[Any]) -> None:
    """Give the queues equal shares of their pooled items and of the items in `more`.

    A queue gives up only what exceeds its share. Those items are picked evenly from its whole
    length, so that no worker gets only the newest messages.
    """
    counts = [sum(map(is_pooled, in_any_order(queue))) for queue in queues]
    share, remainder = divmod(sum(counts) + len(more), len(queues))
    # A shortfall is negative if the queue has more than its share.
    shortfalls = [share - count for count in counts]
    # The fullest queues keep the remainder, so that as few items as possible move.
    fullest_first = sorted(range(len(queues)), key=counts.__getitem__, reverse=True)
    for index in fullest_first[:remainder]:
        shortfalls[index] += 1
    moving = list(more)
    for queue, count, shortfall in zip(queues, counts, shortfalls, strict=True):
        if shortfall < 0:
            moving += extract(queue, _evenly(-shortfall, count))
    for queue, items in zip(queues, _dealt(by_arrival(moving), shortfalls), strict=True):
        merge(queue, items)


def _evenly(picks: int, count: int) -> Callable[[Any], bool]:
    """Return a test that accepts `picks` of the next `count` pooled items, at even distances.

    For example, `_evenly(2, 6)` accepts the third and the sixth.
    """
    credit = 0

    def accepts(item: Any) -> bool:
        nonlocal credit
        if not is_pooled(item):
            return False
        due, credit = divmod(credit + picks, count)
        return due > 0

    return accepts


def _dealt(items: list[Any], counts: list[int]) -> list[list[Any]]:
    """Split the items round-robin into lists, called hands, whose lengths are `counts`.

    For example, the items a, b, c, d with the counts [1, 3] give [a] and [b, c, d]. A count below 1
    gives an empty hand. Each pass fills all hands that still need items, by slices, until the
    smallest of them is full.
    """
    hands: list[list[Any]] = [[] for _ in counts]
    start = 0
    hand_size = 0
    for next_size in sorted({count for count in counts if count > 0}):
        takers = [hand for hand, count in zip(hands, counts, strict=True) if count >= next_size]
        end = start + (next_size - hand_size) * len(takers)
        for offset, hand in enumerate(takers):
            hand += items[start + offset : end : len(takers)]
        start = end
        hand_size = next_size
    return hands


def merge(queue: Queue, items: list[Any]) -> None:
    """Insert pooled items, sorted `by_arrival`, among a queue's items in the order of arrival.

    The messages of one key thus stay in order.
    """
    if not items:
        return
    if isinstance(queue, QueueBase) and queue.reorders:
        present = by_arrival(take_pooled(queue))
    else:
        present = extract(queue, lambda item: True)
    merged = list(_merged(present, items))
    queue.extendleft(reversed(merged))


def _merged(present: list[Any], items: list[Any]) -> Iterator[Any]:
    """Yield `present`, with each of `items` ahead of the pooled items that arrived after it."""
    incoming = deque(items)
    for item in present:
        if is_pooled(item):
            while incoming and _arrival(incoming[0]) < _arrival(item):
                yield incoming.popleft()
        elif is_marker(item) and isinstance(item[0], Drained):
            # The worker stops at this marker, so it would never handle an item behind it.
            yield from incoming
            incoming.clear()
        yield item
    yield from incoming


def take_back(
    pool: PoolCell, staffing: Staffing, delivery: Delivery, worker: Cell, lost: BaseException | None
) -> None:
    """Move the pool's messages from a worker that has just ended to the pool's own mailbox.

    `lost` is the error for the worker's other messages, if its host is lost.
    """
    queue = worker.ensure_queue()
    with delivery.lock:
        if pool.stop_reason is None and not delivery.is_broadcast:
            merge(pool.ensure_queue(), by_arrival(take_pooled(queue)))
        staffing.update_routing()
    if lost is not None:
        for item in extract(queue, lambda item: not is_marker(item)):
            give_up(item, worker, NODE_LOST, lost)


def has_backlog(pool: PoolCell, staffing: Staffing) -> bool:
    """Return whether a message may still need another worker. Unable workers do not count."""
    able_cells = (cell for cell in pool.child_cells if cell not in staffing.unable)
    return bool(pool.depth or staffing.ending) or any(map(_has_pooled, able_cells))


def _has_pooled(cell: Cell) -> bool:
    """Return whether a worker has any of the pool's messages, in flight or in its mailbox."""
    if any(map(is_pooled, cell._list_items_in_flight())):
        return True
    return any(map(is_pooled, in_any_order(cell.ensure_queue())))


class BacklogDelivery(RoutedDelivery):
    """Puts each message into the mailbox of a worker, and moves it when the workers change."""

    _routed: tuple[PoolWorker, ...] = ()  # The workers when the backlog was last shared.

    def count_waiting(self) -> int:
        return sum(cell.depth for cell in [self._pool, *self._pool.child_cells])

    def post(self, envelope: Envelope) -> None:
        pool = self._pool
        with self.lock:
            workers = self.workers
            if self.phase is not PoolPhase.OPEN:
                give_up(envelope, pool, STOPPED, pool.make_closed_error())
            elif not workers:
                pool.put_in_own_mailbox(self._pooled(envelope))
            elif self.is_broadcast:
                _broadcast(workers, self._pooled(envelope))
            else:
                message = envelope[0]
                (worker,) = self.route(workers, message)
                worker.cell._post(self._pooled(envelope))

    async def send(self, message: Any, sender: ActorRef[Any] | None) -> None:
        pool = self._pool
        envelope = (message, sender, None)
        while True:  # Choose again if the workers change during the wait for space.
            if self.phase is not PoolPhase.OPEN or pool.stop_reason is not None:
                raise pool.make_closed_error()
            with self.lock:
                workers = self.workers
                chosen = self.route(workers, message) if workers else ()
            if chosen and self.is_broadcast:
                for worker in chosen:
                    send_copy = partial(self._send_copy, worker.cell, envelope)
                    await self._send_while_able(worker, send_copy)
                return
            cell = chosen[0].cell if chosen else pool
            if await self._enter(cell, envelope, workers):
                return

    async def _send_copy(self, cell: Cell, envelope: Envelope) -> None:
        """Send one worker its copy of a broadcast. If it has ended, that is a dead letter."""
        if not await self._enter(cell, envelope, None):
            if self._pool.stop_reason is not None or self.phase is PoolPhase.DRAINED:
                raise self._pool.make_closed_error()
            give_up(envelope, cell, STOPPED, cell._ended_error())

    async def _enter(
        self, cell: Cell, envelope: Envelope, workers: tuple[PoolWorker, ...] | None
    ) -> bool:
        """Put a message into the mailbox of `cell` as soon as there is space.

        Return False if the actor ends first, or if `workers`, among which `cell` was chosen, are no
        longer the pool's workers.
        """
        if not cell.has_backpressure:
            if cell.has_stopped:
                return False
            Cell._post(cell, self._pooled(envelope))
            return True
        while True:
            _, sender, _ = envelope
            await cell.wait_for_space(sender)
            if not cell.is_alive:
                # Until the worker is gone, "consistent-hash" would only choose it again.
                await cell.wait_ended()
                return False
            is_open = self.phase is PoolPhase.OPEN
            if workers is not None and (self.workers is not workers or not is_open):
                cell.admit_senders()  # The free slot goes to the next sender.
                return False
            # The append fails if another thread has taken the slot.
            if cell.offer(self._pooled(envelope)):
                return True

    def update_routing(self) -> None:
        staffing = self._staffing
        workers = self._list_able()
        if self.is_shared and staffing.starting:
            # A slow start, such as loading a model, must not delay what others could handle.
            ready = tuple(worker for worker in workers if worker.cell not in staffing.starting)
            workers = ready or workers
        elif not self.is_shared and not self.is_broadcast:
            workers = (*staffing.ending.values(), *workers)
        with self.lock:
            if workers != self.workers:
                self.workers = workers
            # The staffing has a shared backlog evened out later, once for all workers of a host.
            if not self.is_shared or not self._routed:
                self.share_backlog()
        self._end_futile_waits()

    def share_backlog(self) -> None:
        """Give each message without a worker to one, and even out the mailboxes if allowed."""
        pool = self._pool
        with self.lock:
            workers = self.workers
            has_changed = workers is not self._routed
            self._routed = workers
            if not workers or pool.stop_reason is not None:
                return
            if not has_changed and not pool.depth:
                return
            items = self._take_unserved(workers)
            if self.is_shared:
                level([worker.cell.ensure_queue() for worker in workers], items)
            elif self.is_broadcast:
                for item in items:
                    _broadcast(workers, item)
            else:
                self._share_by_key(workers, items)
        changed_cells: list[Cell] = [pool]
        if self.is_shared or items:
            changed_cells += pool.child_cells
        for cell in changed_cells:
            if not cell.has_stopped:
                cell.follow_mailbox()

    def _take_unserved(self, workers: tuple[PoolWorker, ...]) -> list[Any]:
        """Take the messages that have no worker, or one that is no longer among `workers`."""
        staffing = self._staffing
        items = take_pooled(self._pool.ensure_queue())
        if not self.is_broadcast:
            takers = {id(worker.cell) for worker in workers}  # A cell's own hash is much slower.
            for cell in (*staffing.ending, *staffing.unable, *staffing.starting):
                if id(cell) not in takers:
                    items += take_pooled(cell.ensure_queue())
        return by_arrival(items)

    def _share_by_key(self, workers: tuple[PoolWorker, ...], items: list[Any]) -> None:
        """Put each item into the mailbox of the worker that its key belongs to."""
        shares: dict[Cell, list[Any]] = {}
        for item in items:
            message = item[0]
            (worker,) = self.route(workers, message)
            shares.setdefault(worker.cell, []).append(item)
        for cell, share in shares.items():
            merge(cell.ensure_queue(), share)


def _broadcast(workers: Sequence[PoolWorker], item: Any) -> None:
    """Give each worker a pooled item. An ask gets the list of their replies, or the first error."""
    message, sender, reply = opened(item)
    if reply is None:
        for worker in workers:
            worker.cell._post(item)
        return
    parts = [AskFuture() for _ in workers]
    combined = gathered(parts)
    dispatcher = workers[0].cell.dispatcher
    combined.add_done_callback(partial(dispatcher.call_on_loop, _pass_outcome, reply))
    for worker, part in zip(workers, parts, strict=True):
        worker.cell._post(with_tag((message, sender, part), tag_of(item)))
    dispatcher.call_on_loop(reply.add_done_callback, lambda _: combined.cancel())


def _pass_outcome(reply: Any, combined: Future[Any]) -> None:
    """Copy the combined replies of a broadcast, or their error, to the asker's future."""
    if combined.cancelled() or reply.done():
        return
    error = combined.exception()
    if error is None:
        reply.set_result(combined.result())
    else:
        reply.set_exception(error)
