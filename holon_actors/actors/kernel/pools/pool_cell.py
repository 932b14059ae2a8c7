"""Pools: several workers of one class behind one reference.

The pool is the parent of its workers, but has no mailbox in their way. The sender picks a worker by
the pool's routing, and puts the message directly into that worker's mailbox. A message never moves
to another worker, because it may be a reply to this particular one. So the pool keeps a worker for
as long as it has messages:

- A worker that exceeds its restart limit restarts all the same. The failure escalates only when all
  workers have exceeded theirs.
- A restart of the pool restarts its workers, which keep their mailboxes.
- A worker that `resize` removes gets no further message, and stops when it has nothing left to do.

The *members* are the workers that have not been removed and are not stopping. A member is *unable*
while it keeps failing to start, and gets no messages then, unless all members are unable.

Messages do move in two other kinds of pool: `pools.node_pool` for `size=PerNode(n)`, and
`pools.queue_pool` for `routing="first-free"`.

A *cell* is the kernel's object for one actor, and is also its reference. A failure *escalates* when
the worker passes it on, so that the pool itself fails.
"""

from __future__ import annotations

import asyncio
import math
import threading
from collections.abc import Awaitable, Callable, Generator
from concurrent.futures import Future
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import count, islice
from numbers import Integral
from typing import TYPE_CHECKING, Any, TypeVar

from holon_actors.actors.errors import ActorStopped
from holon_actors.actors.kernel.actor import Actor
from holon_actors.actors.kernel.asks.thread_asks import AskFuture, gathered, reject_anywhere
from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.cells.flags import ELSEWHERE, EXITS, HELD
from holon_actors.actors.kernel.cells.state import State
from holon_actors.actors.kernel.handlers import find_concurrent_method
from holon_actors.actors.kernel.lifecycle import hooks, spawning, transitions
from holon_actors.actors.kernel.lifecycle.shutdown_limit import DEFAULT_S
from holon_actors.actors.kernel.lifecycle.spawning import Options
from holon_actors.actors.kernel.mailbox import Envelope, Mailbox, opened
from holon_actors.actors.kernel.pools.routing import make_router
from holon_actors.actors.kernel.reasons import STOPPED
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.kernel.signals import Signal
from holon_actors.actors.kernel.supervision import Directive, FailureDecision, Strategy
from holon_actors.errors import ConfigError
from holon_actors.util.wire_names import wire_named

if TYPE_CHECKING:
    from holon_actors.actors.placement.spec import Remote
    from holon_actors.actors.system import ActorSystem


M_contra = TypeVar("M_contra", contravariant=True)

# The shortest and the longest time between two checks whether a removed worker is idle.
IDLE_CHECK_S = 0.02
_IDLE_CHECK_MAX_S = 1.0
# The delay between the restarts of a worker that keeps failing to start while the others run.
_START_RETRY_S = 1.0


@wire_named("holon.PerNode")
@dataclass(frozen=True)
class PerNode:
    """A pool size of `count` workers on each node that can run them.

    Use it as `system.spawn_pool(Worker, size=PerNode(2), dispatcher=Remote())`. `pool.size` is the
    current total, and `resize` takes another `PerNode`.

    A host that joins takes its share of the unread messages. With "consistent-hash" it takes its
    share of the keys instead, for new messages, and with "broadcast" it gets only new messages.

    The workers of a host that is lost or shuts down end, which is no failure. Their unread messages
    go to the other workers, even if their mailboxes are full, and those of one key stay in order.
    Broadcasts and messages to a worker's own reference become dead letters instead. So do the
    messages in flight on a lost host, where an ask raises `NodeUnreachable`. A host that is only
    busy, or that leaves the cluster and keeps running, keeps its workers.

    `mailbox` applies to each worker. Without a host the pool waits, and keeps its messages in one
    such mailbox of its own. `stop(drain=True)` then waits too, unless there are no messages. With
    "first-free", all messages wait in the pool's mailbox.

    Raises `ConfigError` if `count` is not an integer of at least 1.
    """

    count: int

    def __post_init__(self) -> None:
        if not _is_count(self.count):
            raise ConfigError(f"PerNode({self.count!r}): must be an integer of at least 1")


def _is_count(size: object) -> bool:
    return isinstance(size, Integral) and int(size) >= 1


class PoolRef(ActorRef[M_contra]):
    """The reference of a pool, from `ActorSystem.spawn_pool`."""

    __slots__ = ()

    @property
    def size(self) -> int:
        """The number of workers, without those that have stopped or are being removed."""
        raise NotImplementedError

    def resize(self, size: int | PerNode) -> Awaitable[None]:
        """Add or remove workers, without losing a message. Any thread may call this.

        A removed worker gets no further message, and stops when it has handled those that it has.
        Await the result to wait for that. With "consistent-hash", some keys move to another worker,
        which may start on a key before the previous worker has finished with it.

        `size` is a `PerNode` if the pool was spawned with one, and else a number. Raises
        `ConfigError` if it is of the other kind or below 1, `ActorStopped` if the pool has stopped,
        and the errors of `spawn`.

        A removed worker also finishes its stash and its deferred replies. It waits ten seconds for
        its `pipe_to_self` work, and does not wait for its children. An actor in a process can
        resize only the pools that it has spawned.
        """
        raise NotImplementedError


@dataclass(slots=True, eq=False, repr=False)
class PoolWorker:
    """A worker, with its name and load for `routing`."""

    cell: Cell
    name: str
    over_limit_at: float = -math.inf  # When the worker last exceeded its restart limit.
    removed_at: float = math.inf  # When `resize` removed the worker.
    # A timeout for each `send` that waits for space in this mailbox. Expiring it ends the wait.
    waits: dict[asyncio.Timeout, None] = field(default_factory=dict)

    @property
    def load(self) -> int:
        return self.cell.load

    def is_idle(self, now: float) -> bool:
        """Return whether stopping this removed worker would lose nothing.

        Work of `pipe_to_self` delays the stop by at most `DEFAULT_S` seconds after the removal.
        """
        cell = self.cell
        if cell.has_work or self.waits or cell._uncommon().senders:
            return False
        return not cell._has_pipes() or now - self.removed_at >= DEFAULT_S


class _Removal:
    """The result of `resize`. Awaiting it, which is optional, waits for the removed workers."""

    def __init__(self, cells: list[Cell], is_removed: Callable[[Cell], bool]) -> None:
        self._cells = cells
        self._is_removed = is_removed

    def __await__(self) -> Generator[Any, None, None]:
        for cell in self._cells:
            while self._is_removed(cell):  # A later `resize` may make the worker a member again.
                yield from asyncio.sleep(IDLE_CHECK_S).__await__()


class PoolCell(Cell, PoolRef[Any]):
    """The reference of a pool, which passes each message to the workers chosen by the routing."""

    __slots__ = (
        "_draining",
        "_error",
        "_idle_check",
        "_lock",
        "_members",
        "_options",
        "_removed",
        "_route",
        "_routing",
        "_size",
        "_spawn_cell",
        "_unable",
        "_worker_class",
        "_workers",
    )

    _route: Callable[[tuple[PoolWorker, ...], Any], tuple[PoolWorker, ...]]
    _routing: str
    _worker_class: type[Actor]
    _options: Options  # The options with which the workers are spawned.
    _spawn_cell: Callable[[Options], Cell]

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self._draining = False  # Whether the pool is to end with its last worker.
        self._error: BaseException | None = None  # The last failure that has ended a worker.
        self._size = 0  # The requested number of workers.
        self._members: dict[Cell, PoolWorker] = {}
        self._removed: dict[Cell, PoolWorker] = {}  # Removed by `resize`, but not stopped yet.
        self._unable: dict[Cell, None] = {}  # The members that keep failing to start.
        self._workers: tuple[PoolWorker, ...] = ()  # The members that get messages.
        self._idle_check: asyncio.TimerHandle | None = None
        # Held from the choice of a worker until it has the message, as any thread may send one.
        self._lock = threading.RLock()

    # --- messages ---

    def tell(self, message: Any, sender: ActorRef[Any] | None = None) -> None:
        with self._lock:
            workers = self._workers
            if not workers:
                self.system.dead_letter(message, sender, self, STOPPED)
                return
            for worker in self._pick(workers, message):
                worker.cell.tell(message, sender)

    async def ask(
        self, message: Any, timeout: float | None = None, *, sender: ActorRef[Any] | None = None
    ) -> Any:
        if asyncio.get_running_loop() is not self.system._loop:
            return await asyncio.wrap_future(self.ask_future(message, timeout, sender=sender))
        with self._lock:
            workers = self._workers
            if not workers:
                raise self._nobody_left()
            chosen = self._pick(workers, message)
        # Only a broadcast returns `workers` itself. Its reply is a list even for a single worker.
        if len(chosen) == 1 and chosen is not workers:
            return await chosen[0].cell.ask(message, timeout, sender=sender)
        asks = [worker.cell.ask(message, timeout, sender=sender) for worker in chosen]
        return await asyncio.gather(*asks)

    def ask_future(
        self, message: Any, timeout: float | None = None, *, sender: ActorRef[Any] | None = None
    ) -> Future[Any]:
        with self._lock:
            workers = self._workers
            if not workers:
                failed_ask = AskFuture()
                failed_ask.set_exception(self._nobody_left())
                return failed_ask
            chosen = self._pick(workers, message)
            asks = [worker.cell.ask_future(message, timeout, sender=sender) for worker in chosen]
        is_broadcast = chosen is workers
        if len(chosen) == 1 and not is_broadcast:
            return asks[0]
        return gathered(asks)

    _ask_blocking = ActorRef._ask_blocking

    def choose_recipient(self, message: Any) -> Cell:
        """Return the worker for an ask from another process, or the pool if `ask` is needed.

        That worker then sends its reply itself, before its next message can change the value.
        """
        with self._lock:
            if not self._workers or self._routing == "broadcast":
                return self
            (worker,) = self._pick(self._workers, message)
            return worker.cell

    async def send(self, message: Any, sender: ActorRef[Any] | None = None) -> None:
        if asyncio.get_running_loop() is not self.system.loop:
            await self.system._across(self, self.send, message, sender)
            return
        while True:  # Choose again if the worker drops out during the wait for space.
            with self._lock:
                workers = self._workers
                if not workers:
                    raise self._nobody_left()
                chosen = self._pick(workers, message)
            sent = [await self._send_to(worker, message, sender) for worker in chosen]
            is_broadcast = chosen is workers
            if is_broadcast or all(sent):
                return

    async def _send_to(
        self, worker: PoolWorker, message: Any, sender: ActorRef[Any] | None
    ) -> bool:
        """Return False if the worker has stopped or cannot start, while the pool continues."""
        try:
            return await self._send_while_able(worker, partial(worker.cell.send, message, sender))
        except ActorStopped:
            if self._reason is not None or not self._workers or worker in self._workers:
                raise
            return False

    async def _send_while_able(
        self, worker: PoolWorker, send: Callable[[], Awaitable[None]]
    ) -> bool:
        """Await `send`, which may wait for room in the worker's mailbox. Returns False instead if
        the worker keeps failing to start, as it would never have room.
        """
        if worker.cell in self._unable and worker not in self._workers:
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
        for cell in self._unable:
            worker = self._members.get(cell) or self._removed.get(cell)
            if worker is not None and worker not in self._workers:
                waits, worker.waits = worker.waits, {}
                for wait in waits:
                    # A deadline in the past expires the timeout at once.
                    wait.reschedule(-math.inf)

    def _nobody_left(self) -> ActorStopped:
        """Return the error for a caller who finds the pool without workers."""
        error = self._error if self._failure is None else self._failure
        return ActorStopped(self.address, self._reason or STOPPED, error)

    def _pick(self, workers: tuple[PoolWorker, ...], message: Any) -> tuple[PoolWorker, ...]:
        """Return the workers that get a message: one, or for a broadcast `workers` itself."""
        try:
            return self._route(workers, message)
        except EXITS:
            raise
        except BaseException as error:  # noqa: BLE001
            # The user's key function has raised, but `tell` never does. Report the error, and send
            # the message to the first worker.
            self._key_failed(error, message)
            return (workers[0],)

    def _update_routing(self) -> None:
        """Recompute which workers get messages, after a change of the members."""
        members = () if self._draining else tuple(self._members.values())
        able = members
        if self._unable:
            able = tuple(worker for worker in members if worker.cell not in self._unable)
        with self._lock:
            self._workers = able or members
        self._end_futile_waits()

    # --- size ---

    @property
    def size(self) -> int:
        return len(self._members)

    def resize(self, size: int | PerNode) -> Awaitable[None]:
        return self.system._from_loop(self._resize, self._checked_size("resize", size))

    def _checked_size(self, where: str, size: Any) -> int:
        if isinstance(size, PerNode):
            raise ConfigError(f"{where}(size={size!r}): a pool of a fixed size takes a number")
        if not _is_count(size):
            raise ConfigError(f"{where}(size={size!r}): must be at least 1")
        return int(size)

    def _resize(self, size: int) -> _Removal:
        if self._reason is not None or self._draining:
            raise self._nobody_left()
        self._size = size
        now = self.system.clock()
        for cell in self._surplus():
            worker = self._removed[cell] = self._members.pop(cell)
            worker.removed_at = now
        self._fill()
        if self._removed:
            self._check_removed_later()
        return self._removal()

    def _surplus(self) -> list[Cell]:
        """Return the members that exceed the requested size, youngest first."""
        surplus = list(self._members)[self._size :]
        return surplus[::-1]

    def _removal(self) -> _Removal:
        children = (self._children or {}).values()
        return _Removal([cell for cell in children if self._is_removed(cell)], self._is_removed)

    def _is_removed(self, cell: Cell) -> bool:
        return cell._state is not State.STOPPED and cell not in self._members

    def _fill(self, *, is_deferred: bool = False) -> None:
        """Add workers up to the requested size.

        "consistent-hash" assigns keys by the names of the workers, so each new worker takes the
        first free name. With `is_deferred`, a constructor's error is not raised here, but counts as
        a failure of that worker.
        """
        taken = {worker.name for worker in self._members.values()}
        removed = {worker.name: worker for worker in self._removed.values()}
        all_names = (f"worker-{number}" for number in count(1))
        free_names = (name for name in all_names if name not in taken)
        missing = max(self._size - len(self._members), 0)
        try:
            for name in islice(free_names, missing):
                worker = removed.get(name)
                if worker is None:
                    # An earlier worker may still be stopping under this name. The new actor then
                    # gets a generated name, and uses this one only for routing.
                    is_free = self._child(name) is None
                    options = replace(
                        self._options, name=name if is_free else None, is_deferred=is_deferred
                    )
                    worker = PoolWorker(self._spawn_worker(options), name)
                self._admit(worker)
        finally:
            self._update_routing()

    def _spawn_worker(self, options: Options) -> Cell:
        cell = self._spawn_cell(options)
        cell._flags |= self._flags & HELD
        if not options.is_deferred:
            return spawning.constructed(cell)
        transitions.restart([cell])
        return cell

    def _admit(self, worker: PoolWorker) -> None:
        """Make a member of a worker that is new, or that `resize` has removed."""
        self._removed.pop(worker.cell, None)
        worker.removed_at = math.inf
        if worker.cell._reason is None:
            self._members[worker.cell] = worker

    def _check_removed_later(self) -> None:
        """Schedule the next check for idle removed workers. The checks slow down over time."""
        system = self.system
        if self._idle_check is not None:
            self._idle_check.cancel()
        waited_s = system.clock() - max(worker.removed_at for worker in self._removed.values())
        delay_s = min(max(waited_s / 10, IDLE_CHECK_S), _IDLE_CHECK_MAX_S)
        self._idle_check = system.loop.call_later(
            delay_s, self._stop_idle_removed, context=system._context.copy()
        )

    def _stop_idle_removed(self) -> None:
        self._idle_check = None
        now = self.system.clock()
        for cell, worker in tuple(self._removed.items()):
            if not worker.is_idle(now):
                continue
            is_remote_and_active = cell.node is not None and cell._has_pipes()
            if is_remote_and_active and find_concurrent_method(self._worker_class) is not None:
                # A host reports concurrent calls as pipes. This stop gives them all their time.
                transitions.request_stop(cell)
            else:
                transitions.stop(cell, STOPPED)
        if self._removed:
            self._check_removed_later()

    # --- failures and stops ---

    def _review(self, child: Cell, decision: FailureDecision) -> FailureDecision:
        """Restart a worker that is over its restart limit, unless all members are over theirs."""
        worker = self._members.get(child) or self._removed.get(child)
        if worker is None or not decision.is_over_limit or not self._policy.counts_per_child:
            return decision
        now = worker.over_limit_at = self.system.clock()
        window_start = now - self._policy.window
        are_all_over = all(member.over_limit_at > window_start for member in self._members.values())
        if are_all_over and not (child._current is None and self._outlasts_failed_start(child)):
            return decision
        backoff = self._policy.backoff
        delay_s = backoff.delay_s(len(decision.past), self.system.rng) if backoff else 0.0
        if child._current is None:
            # The worker failed without using up a message, so it could keep failing forever.
            delay_s = max(delay_s, min(_START_RETRY_S, self._policy.window / 2))
            self._unable[child] = None
            self._update_routing()
        return FailureDecision(Directive.RESTART, delay_s, decision.past[1:])

    def _outlasts_failed_start(self, child: Cell) -> bool:
        """Return whether the pool goes on although no worker can start, as it expects a host."""
        return False

    def _child_restarted(self, child: Cell) -> None:
        if child in self._unable:
            del self._unable[child]
            self._update_routing()

    def _keeps_children(self) -> bool:
        return True

    def _restart_workers(self, error: BaseException) -> None:
        """Give all workers a new instance and a new restart limit, and replace those that have
        stopped.
        """
        workers = [*self._members.values(), *self._removed.values()]
        for worker in workers:
            worker.over_limit_at = -math.inf
        transitions.restart_afresh(self, [worker.cell for worker in workers], error)
        if not self._draining:
            self._fill(is_deferred=True)

    def _child_stops(self, child: Cell) -> None:
        if self._failure is not None and child._failure is None:
            # The worker stops because the pool has failed, and its callers should learn why.
            transitions.share_failure(child, self._failure)
        self._removed.pop(child, None)
        self._unable.pop(child, None)
        if self._members.pop(child, None) is not None:
            if child._failure is not None:
                self._error = child._failure
            if self._reason is not None and self._policy.restarts_only_the_failed:
                # All workers are about to stop. Listing the rest for each would be quadratic.
                with self._lock:
                    self._workers = ()
            else:
                self._update_routing()
        if not self._removed and self._idle_check is not None:
            self._idle_check.cancel()
            self._idle_check = None
        if not (self._members or self._removed) and self._reason is None:
            self._last_worker_stops(child)

    def _last_worker_stops(self, child: Cell) -> None:
        """Stop the pool: as failed if a worker has ended by a failure, unless the pool drains."""
        if self._error is None or self._draining:
            transitions.stop(self, STOPPED)
        else:
            transitions.stop_failed(self, self._error)

    def stop(self, *, drain: bool = False) -> None:
        if not drain:
            super().stop()
            return
        with self._lock:
            self._draining = True
            self._workers = ()
        self.system._on_loop(self._drain_workers)

    def _drain_workers(self) -> None:
        for cell in (*self._members, *self._removed):
            cell.stop(drain=True)


class BufferingPoolCell(PoolCell):
    """A pool whose own mailbox has the messages that no worker has yet. Its handler never gets
    them. A subclass decides in `_post` where a message goes.
    """

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self._flags = ELSEWHERE
        self._arrivals = count()  # Numbers the messages in the order in which they came.

    def _construct(self) -> None:
        try:
            hooks.build(self)
        except BaseException:
            transitions.discard(self)
            raise

    def _wait_constructed(self) -> None:
        """Return at once, as the constructor has run."""

    def _can_take_message(self) -> bool:
        return False

    ask = Cell.ask
    ask_future = Cell.ask_future
    _ask_blocking = Cell._ask_blocking

    def tell(self, message: Any, sender: ActorRef[Any] | None = None) -> None:
        self._post((message, sender, None))

    def _pooled(self, envelope: Envelope) -> Any:
        """Return the pooled item for a message: its envelope, trace and arrival number."""
        tracer = self.system._tracer
        trace = None if tracer is None else tracer.sender_span()
        sampled = trace if trace is not None and trace.sampled else None
        return (*envelope, sampled, next(self._arrivals))

    def prepare_step(self) -> Cell | None:
        """Give a worker the next message of a paused pool and return it, if the pool can."""
        return None

    def _give_up(self, item: Any, recipient: Cell, reason: str, error: BaseException) -> None:
        """Fail an ask with `error`, or make a tell a dead letter for `reason`."""
        message, sender, reply = opened(item)
        if reply is not None:
            reject_anywhere(self.system, reply, error)
        elif not isinstance(message, Signal):
            self.system.dead_letter(message, sender, recipient, reason)


class _Pool(Actor):
    """The parent of the workers."""

    _cell: PoolCell

    def __init__(
        self,
        cls: type[Actor],
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        *,
        size: int | PerNode,
        routing: str,
        route: Any,
        options: Options,
    ) -> None:
        pool = self._cell
        if pool._size:  # This is a restart, and the cell still has its settings and workers.
            return
        pool._spawn_cell = partial(spawning.spawn, pool, cls, args, kwargs or None)
        pool._worker_class = cls
        pool._options = options
        pool._routing = routing
        pool._route = route
        pool._size = pool._checked_size("spawn_pool", size)
        pool._fill()

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        """Ignore the signals about workers. Messages never come here."""

    def restarted(self, error: BaseException) -> None:
        """Restart the workers."""
        self._cell._restart_workers(error)


def spawn_pool(
    system: ActorSystem,
    parent: Cell,
    cls: type[Actor],
    args: tuple[Any, ...],
    kwargs: dict[str, Any],
    *,
    size: int | PerNode,
    routing: str,
    key: Callable[[Any], Any] | None,
    name: str | None,
    mailbox: Mailbox | None,
    dispatcher: str | Remote,
    supervision: Strategy | None,
) -> PoolRef[Any]:
    """Make a pool. `ActorSystem.spawn_pool` describes the arguments."""
    has_one_queue = routing == "first-free"
    kind: Callable[..., Cell] = PoolCell
    if isinstance(size, PerNode):
        if not hasattr(dispatcher, "_pool_kind"):
            raise ConfigError(f"spawn_pool(size={size!r}) needs dispatcher=Remote(...)")
        spawning.check_class(cls)
        kind = dispatcher._pool_kind(system, cls, (list(args), kwargs), has_one_queue=has_one_queue)
    elif has_one_queue:
        # Imported here, as that module needs this one.
        from holon_actors.actors.kernel.pools.queue_pool import QueuePoolCell  # noqa: PLC0415

        kind = QueuePoolCell
    route = make_router(routing, key, system.rng)
    worker_options = Options(mailbox=None if has_one_queue else mailbox, dispatcher=dispatcher)
    pool_options = Options(name=name, supervision=supervision, cell=kind)
    if isinstance(size, PerNode) or has_one_queue:
        pool_options = replace(pool_options, mailbox=mailbox)
    settings = {"size": size, "routing": routing, "route": route, "options": worker_options}
    cell = spawning.spawn(parent, _Pool, (cls, args, kwargs), settings, pool_options)
    assert isinstance(cell, PoolCell)
    return cell
