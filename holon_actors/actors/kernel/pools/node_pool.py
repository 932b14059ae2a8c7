"""The cell of a pool with `size=PerNode(n)`, whose workers come and go with their hosts.

As in every pool, a message goes directly into the mailbox of a worker. Here it goes as a *pooled*
item (see `mailbox.py`), which carries its number in the order of arrival, and may later move to
another worker. The pooled items in all mailboxes are the *backlog*. The pool's own mailbox has the
messages without a worker: while there is no host, and for a moment after a worker has ended.

When messages move depends on the routing:

- With "consistent-hash", only when their worker has ended or cannot start. A worker that is still
  ending keeps getting the messages of its keys. Otherwise new messages could overtake the unread
  ones that its host returns.
- With "broadcast", never.
- With any other routing, the backlog is shared out evenly whenever the workers change. A new worker
  gets its share when it has started.

A *cell* is the kernel's object for one actor. A *host* is another node on which workers run. As in
`pools.py`, the *members* are the workers that are neither removed nor stopping, and a member is
*unable* while it keeps failing to start. A *marker* is a signal of the kernel that waits in the
mailbox behind the earlier messages. An *envelope* is the mailbox entry `(message, sender, reply)`,
where `reply` is the future of an ask, or None.
"""

from __future__ import annotations

import asyncio
import itertools
from collections import deque
from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from concurrent.futures import Future
from dataclasses import replace
from functools import partial
from operator import itemgetter
from typing import Any, Protocol

from holon_actors.actors.errors import NodeUnreachable
from holon_actors.actors.kernel.asks.thread_asks import AskFuture, gathered
from holon_actors.actors.kernel.cells.cell import Cell, admit_senders, wait_for_space
from holon_actors.actors.kernel.cells.cell_base import ensure_queue
from holon_actors.actors.kernel.events import ActorFailed
from holon_actors.actors.kernel.lifecycle import transitions
from holon_actors.actors.kernel.mailbox import (
    Envelope,
    Queue,
    QueueBase,
    extract,
    in_any_order,
    is_marker,
    is_pooled,
)
from holon_actors.actors.kernel.pools.pool_cell import (
    IDLE_CHECK_S,
    BufferingPoolCell,
    PerNode,
    PoolWorker,
)
from holon_actors.actors.kernel.reasons import NODE_LOST, STOPPED
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.kernel.remote_children.forwarding_cell import ForwardingCell
from holon_actors.actors.kernel.signals import Drained
from holon_actors.actors.kernel.supervision import Directive
from holon_actors.errors import ConfigError

# Returns a pooled item's number in the order of arrival.
_arrival = itemgetter(4)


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


class Host(Protocol):
    """A node during one session of its link. A node that returns is another host."""

    @property
    def node(self) -> str: ...
    @property
    def is_gone(self) -> bool: ...
    @property
    def is_leaving(self) -> bool: ...


class NodePoolCell(BufferingPoolCell):
    """A pool with `PerNode`. A subclass finds the hosts, and calls `note_hosts` and `take_back`."""

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        # The host of each worker that has not ended, and the worker's number on that host.
        self._places: dict[Cell, tuple[Host, int]] = {}
        self._staffed: dict[Host, None] = {}  # The hosts that have been given their workers.
        self._ending: dict[Cell, PoolWorker] = {}  # The workers that have started to stop.
        self._starting: dict[Cell, None] = {}  # The workers that have never been ready.
        self._routed: tuple[PoolWorker, ...] = ()  # The workers when the backlog was last shared.
        self._is_update_due = False
        # Whether a draining pool's messages are all handled, and the workers were told to drain.
        self._is_drained = False

    # --- for the subclass to define ---

    def _eligible_hosts(self) -> Collection[Host]:
        """Return the hosts that take new workers now."""
        raise NotImplementedError

    def _worker_kind(self, host: Any) -> Callable[..., Cell]:
        """Return the factory for the cell of a worker that is tied to `host`."""
        raise NotImplementedError

    # --- inspection ---

    @property
    def state_name(self) -> str:
        name = super().state_name
        return "waiting" if name == "running" and not self._members else name

    def _status(self) -> tuple[int, str]:
        depth = self.depth + sum(cell.depth for cell in list(self._places))
        if not self.size:
            return depth, "waiting for a host"
        return depth, f"running {self.size} workers"

    # --- messages ---

    def _post(self, envelope: Envelope) -> None:
        with self._lock:
            workers = self._workers
            if self._draining:
                self._give_up(envelope, self, STOPPED, self._nobody_left())
            elif not workers:
                super()._post(self._pooled(envelope))
            elif self._routing == "broadcast":
                _broadcast(workers, self._pooled(envelope))
            else:
                message = envelope[0]
                (worker,) = self._pick(workers, message)
                worker.cell._post(self._pooled(envelope))

    async def send(self, message: Any, sender: ActorRef[Any] | None = None) -> None:
        if asyncio.get_running_loop() is not self.system.loop:
            await self.system._across(self, self.send, message, sender)
            return
        envelope = (message, sender, None)
        while True:  # Choose again if the workers change during the wait for space.
            if self._draining or self._reason is not None:
                raise self._nobody_left()
            with self._lock:
                workers = self._workers
                chosen = self._pick(workers, message) if workers else ()
            if chosen and self._routing == "broadcast":
                await self._send_to_all(chosen, envelope)
                return
            cell = chosen[0].cell if chosen else self
            if await self._enter(cell, envelope, workers):
                return

    async def _send_to_all(self, workers: Iterable[PoolWorker], envelope: Envelope) -> None:
        for worker in workers:
            await self._send_while_able(worker, partial(self._send_copy, worker.cell, envelope))

    async def _send_copy(self, cell: Cell, envelope: Envelope) -> None:
        """Send one worker its copy of a broadcast. If it has ended, that is a dead letter."""
        if not await self._enter(cell, envelope, None):
            if self._reason is not None or self._is_drained:
                raise self._nobody_left()
            self._give_up(envelope, cell, STOPPED, cell._ended_error())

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
            await wait_for_space(cell, sender)
            queue = cell._queue
            if queue is None or not cell.is_alive:
                # Until the worker is gone, "consistent-hash" would only choose it again.
                await transitions.until_gone(cell)
                return False
            if workers is not None and (self._workers is not workers or self._draining):
                admit_senders(cell)  # The free slot goes to the next sender.
                return False
            # The append fails if another thread has taken the slot.
            if queue.append(self._pooled(envelope)) is None:
                cell._schedule()
                return True

    # --- the backlog ---

    def _update_routing(self) -> None:
        """Recompute which workers get messages, and have the backlog shared out among them."""
        members = tuple(self._members.values())
        able = tuple(worker for worker in members if worker.cell not in self._unable)
        workers = able or members
        if self._routing == "consistent-hash":
            workers = (*self._ending.values(), *workers)
        elif self._is_shared:
            # A slow start, such as loading a model, must not delay what others could handle.
            ready = tuple(worker for worker in workers if worker.cell not in self._starting)
            workers = ready or workers
        with self._lock:
            if workers != self._workers:
                self._workers = workers
            if self._is_shared:
                # Share the backlog in a later callback. The workers of a host come and go together,
                # and this way the messages move only once for all of them.
                self.note_hosts()
            if not self._is_shared or not self._routed:
                self._share_backlog()
        self._end_futile_waits()

    @property
    def _is_shared(self) -> bool:
        """True if any worker may get any message."""
        return self._routing not in ("consistent-hash", "broadcast")

    def _share_backlog(self) -> None:
        """Give each message without a worker to one, and even out the mailboxes if allowed."""
        with self._lock:
            workers = self._workers
            has_changed = workers is not self._routed
            self._routed = workers
            if not workers or self._reason is not None:
                return
            if not has_changed and not self._queue:
                return
            items = self._take_unserved(workers)
            if self._is_shared:
                level([ensure_queue(worker.cell) for worker in workers], items)
            elif self._routing == "broadcast":
                for item in items:
                    _broadcast(workers, item)
            else:
                self._share_by_key(workers, items)
        for cell in (self, *self._places):
            cell._after_messages()
            cell._reschedule()

    def _take_unserved(self, workers: tuple[PoolWorker, ...]) -> list[Any]:
        """Take the messages that have no worker, or one that is no longer among `workers`."""
        items = take_pooled(ensure_queue(self))
        if self._routing != "broadcast":
            takers = {worker.cell for worker in workers}
            for cell in (*self._ending, *self._unable, *self._starting):
                if cell not in takers:
                    items += take_pooled(ensure_queue(cell))
        return by_arrival(items)

    def _share_by_key(self, workers: tuple[PoolWorker, ...], items: list[Any]) -> None:
        """Put each item into the mailbox of the worker that its key belongs to."""
        shares: dict[Cell, list[Any]] = {}
        for item in items:
            message = item[0]
            (worker,) = self._pick(workers, message)
            shares.setdefault(worker.cell, []).append(item)
        for cell, share in shares.items():
            merge(ensure_queue(cell), share)

    def take_back(self, cell: Cell) -> None:
        """Take the pool's messages from a worker that has just ended, and still has its mailbox."""
        host, _ = self._places.pop(cell)
        with self._lock:
            self._ending.pop(cell, None)
            self._starting.pop(cell, None)
            if self._reason is None and self._routing != "broadcast" and cell._queue:
                merge(ensure_queue(self), by_arrival(take_pooled(cell._queue)))
            self._update_routing()
        if host.is_gone and not host.is_leaving and cell._queue:
            lost = NodeUnreachable(cell.address, f"the link to its host {host.node} is lost")
            for item in extract(cell._queue, lambda item: not is_marker(item)):
                self._give_up(item, cell, NODE_LOST, lost)
        self.note_hosts()

    # --- hosts and workers ---

    def note_hosts(self) -> None:
        """Adapt the pool soon, as the hosts or the workers may have changed."""
        if not self._is_update_due:
            self._is_update_due = True
            self.system.loop.call_soon(self._update, context=self.system._context.copy())

    def _update(self) -> None:
        """Give workers to the eligible hosts that have none yet, and share out the backlog."""
        self._is_update_due = False
        if self._reason is not None or self._is_drained:
            return
        if self._members:
            self._staffed = {host: None for host in self._staffed if not host.is_gone}
        else:
            # The pool has no worker left, so even hosts whose workers have stopped get new ones.
            self._staffed = {}
        try:
            self._staff([host for host in self._eligible_hosts() if host not in self._staffed])
        except Exception as error:  # noqa: BLE001  # `spawn` has no caller here to raise it to.
            self._publish_failure(ActorFailed(self, error, None, Directive.RESUME))
        self._share_backlog()

    def _checked_size(self, where: str, size: object) -> int:
        if not isinstance(size, PerNode):
            raise ConfigError(
                f"{where}(size={size!r}): this pool follows its hosts; write PerNode({size!r})"
            )
        return size.count

    def _surplus(self) -> list[Cell]:
        surplus = []
        for cell in self._members:
            _, number = self._places[cell]
            if number >= self._size:
                surplus.append(cell)
        return surplus

    def _fill(self, *, is_deferred: bool = False) -> None:
        hosts = dict.fromkeys((*self._staffed, *self._eligible_hosts()))
        self._staff([host for host in hosts if not host.is_gone])

    def _staff(self, hosts: list[Host]) -> None:
        """Give each host the workers that it lacks."""
        if not hosts:
            return
        present = {self._places[cell]: cell for cell in (*self._removed, *self._members)}
        all_names = (f"worker-{number}" for number in itertools.count(1))
        free_names = (name for name in all_names if self._child(name) is None)
        try:
            for host in hosts:
                self._staffed[host] = None
                for number in range(self._size):
                    cell = present.get((host, number))
                    if cell is None:
                        self._add_worker(host, number, next(free_names))
                    elif cell in self._removed:
                        self._admit(self._removed[cell])
        finally:
            self._update_routing()

    def _add_worker(self, host: Host, number: int, name: str) -> None:
        cell = self._spawn_worker(replace(self._options, name=name, cell=self._worker_kind(host)))
        self._places[cell] = (host, number)
        self._starting[cell] = None
        # "consistent-hash" assigns keys by this name, so they follow the node and the number there.
        self._members[cell] = PoolWorker(cell, f"{host.node}/{number}")

    def note_ready(self, cell: Cell) -> None:
        """Give a worker its share of the messages, as it has started."""
        if cell in self._starting:
            del self._starting[cell]
            self._update_routing()

    def dismiss(self, cell: Cell) -> None:
        """Treat a worker as ending, although it still finishes its work on a host that leaves."""
        worker = self._members.pop(cell, None)
        if worker is not None:
            self._ending[cell] = worker
            self._update_routing()

    def _child_stops(self, child: Cell) -> None:
        worker = self._members.get(child)
        if worker is not None:
            self._ending[child] = worker
        super()._child_stops(child)

    def _last_worker_stops(self, child: Cell) -> None:
        host, _ = self._places[child]
        if self._is_drained or not host.is_gone:
            super()._last_worker_stops(child)

    # --- draining ---

    def stop(self, *, drain: bool = False) -> None:
        if not drain:
            super().stop()
            return
        with self._lock:
            was_draining, self._draining = self._draining, True
        if not was_draining:
            self.system._on_loop(self._drain_when_handled)

    def _drain_when_handled(self) -> None:
        """Drain the workers once the pool's messages are handled.

        Until then, any worker may have to take over another's messages, and hosts may join. The
        pool does not wait for a worker that cannot start.
        """
        system = self.system
        if self._reason is not None:
            return
        able_cells = (cell for cell in self._places if cell not in self._unable)
        if self._queue or self._ending or any(map(_has_pooled, able_cells)):
            context = system._context.copy()
            system.loop.call_later(IDLE_CHECK_S, self._drain_when_handled, context=context)
        elif self._members or self._removed:
            self._is_drained = True
            self._drain_workers()
        else:
            transitions.request_stop(self)


def _has_pooled(cell: Cell) -> bool:
    """Return whether a worker has any of the pool's messages, in flight or in its mailbox."""
    assert isinstance(cell, ForwardingCell)
    if any(map(is_pooled, cell.in_flight)):
        return True
    return any(map(is_pooled, in_any_order(ensure_queue(cell))))


def _broadcast(workers: tuple[PoolWorker, ...], item: Any) -> None:
    """Give each worker a pooled item. An ask gets the list of their replies, or the first error."""
    message, sender, reply, *rest = item
    if reply is None:
        for worker in workers:
            worker.cell._post(item)
        return
    parts = [AskFuture() for _ in workers]
    combined = gathered(parts)
    system = workers[0].cell.system
    combined.add_done_callback(partial(system._on_loop, _pass_outcome, reply))
    for worker, part in zip(workers, parts, strict=True):
        copy: Any = (message, sender, part, *rest)
        worker.cell._post(copy)
    system._on_loop(reply.add_done_callback, lambda _: combined.cancel())


def _pass_outcome(reply: Any, combined: Future[Any]) -> None:
    """Copy the combined replies of a broadcast, or their error, to the asker's future."""
    if combined.cancelled() or reply.done():
        return
    error = combined.exception()
    if error is None:
        reply.set_result(combined.result())
    else:
        reply.set_exception(error)
