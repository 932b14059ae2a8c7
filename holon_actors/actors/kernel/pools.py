"""Pools: several workers of one class behind one reference.

A message goes from the sender directly into the mailbox of a worker, and never through a mailbox of
the pool. The pool is the parent of the workers and restarts them by its supervision. A worker that
has ended for good gets no more messages.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from concurrent.futures import Future
from typing import TYPE_CHECKING, Any

from holon_actors.actors.errors import ActorStopped
from holon_actors.actors.kernel import _spawn
from holon_actors.actors.kernel._cell import Cell
from holon_actors.actors.kernel._thread_asks import AskFuture, gathered
from holon_actors.actors.kernel.actor import Actor
from holon_actors.actors.kernel.mailbox import Mailbox
from holon_actors.actors.kernel.reasons import STOPPED
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.kernel.routing import make_router
from holon_actors.actors.kernel.signals import Terminated
from holon_actors.actors.kernel.supervision import Strategy
from holon_actors.errors import ConfigError

if TYPE_CHECKING:
    from holon_actors.actors.system import ActorSystem

__all__ = ["spawn_pool"]


class _Worker:
    """The name and the load of a worker, for `routing`."""

    __slots__ = ("cell", "name")

    def __init__(self, cell: Cell) -> None:
        self.cell = cell
        self.name = cell.name

    @property
    def load(self) -> int:
        return self.cell.load


class _PoolCell(Cell):
    """The reference of a pool, which passes each message to the workers chosen by the routing."""

    __slots__ = ("_draining", "_error", "_route", "_workers")

    _error: BaseException | None  # the last failure that has cost a worker
    _route: Callable[[tuple[_Worker, ...], Any], tuple[_Worker, ...]]
    _workers: tuple[_Worker, ...]

    def __init__(self, *args: Any) -> None:
        super().__init__(*args)
        self._draining = False  # ends with its last worker

    def tell(self, message: Any, sender: ActorRef[Any] | None = None) -> None:
        workers = self._workers
        if not workers:
            self.system.dead_letter(message, sender, self, STOPPED)
            return
        for worker in self._pick(workers, message):
            worker.cell.tell(message, sender)

    async def ask(
        self, message: Any, timeout: float | None = None, *, sender: ActorRef[Any] | None = None
    ) -> Any:
        workers = self._workers
        if not workers:
            raise self._nobody_left()
        chosen = self._pick(workers, message)
        if len(chosen) == 1 and chosen is not workers:
            return await chosen[0].cell.ask(message, timeout, sender=sender)
        asks = [worker.cell.ask(message, timeout, sender=sender) for worker in chosen]
        return await asyncio.gather(*asks)

    def ask_future(
        self, message: Any, timeout: float | None = None, *, sender: ActorRef[Any] | None = None
    ) -> Future[Any]:
        workers = self._workers
        if not workers:
            nobody = AskFuture()
            nobody.set_exception(self._nobody_left())
            return nobody
        chosen = self._pick(workers, message)
        asks = [worker.cell.ask_future(message, timeout, sender=sender) for worker in chosen]
        return asks[0] if len(chosen) == 1 and chosen is not workers else gathered(asks)

    _ask_blocking = ActorRef._ask_blocking

    async def send(self, message: Any, sender: ActorRef[Any] | None = None) -> None:
        workers = self._workers
        if not workers:
            raise self._nobody_left()
        for worker in self._pick(workers, message):
            await worker.cell.send(message, sender)

    def stop(self, *, drain: bool = False) -> None:
        if not drain:
            super().stop()
            return
        self._draining = True
        workers, self._workers = self._workers, ()
        for worker in workers:
            worker.cell.stop(drain=True)
        self.system._on_loop(self._stop_if_drained)

    def _stop_if_drained(self) -> None:
        if self._draining and not self._children:
            super().stop()

    def _nobody_left(self) -> ActorStopped:
        return ActorStopped(self.address, self._reason or STOPPED, self._failure or self._error)

    def _pick(self, workers: tuple[_Worker, ...], message: Any) -> tuple[_Worker, ...]:
        try:
            return self._route(workers, message)
        except Exception as error:  # noqa: BLE001  # the user's key function; `tell` never raises
            # Report the error, and send the message to the first worker.
            self._key_failed(error, message)
            return (workers[0],)


class _Pool(Actor):
    """The parent of the workers."""

    def __init__(
        self,
        cls: type[Actor],
        args: tuple[Any, ...],
        kwargs: dict[str, Any],
        size: int,
        route: Any,
        options: _spawn.Options,
    ) -> None:
        cell = self._cell
        assert isinstance(cell, _PoolCell)
        self._pool = cell
        cell._error = None
        cell._route = route
        workers = []
        if cell._draining:  # the pool has failed meanwhile, and its workers have ended
            size = 0
            cell._stop_if_drained()
        for n in range(1, size + 1):
            worker = self.spawn(
                cls,
                *args,
                name=f"worker-{n}",
                mailbox=options.mailbox,
                dispatcher=options.dispatcher,
                **kwargs,
            )
            assert isinstance(worker, Cell)
            self.watch(worker)
            workers.append(_Worker(worker))
        cell._workers = tuple(workers)

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        if isinstance(message, Terminated):
            remaining = (w for w in self._pool._workers if w.cell is not message.ref)
            self._pool._workers = tuple(remaining)
            if isinstance(message.ref, Cell):
                self._pool._error = message.ref._failure or self._pool._error
            self._pool._stop_if_drained()

    def restarting(self, error: BaseException, message: Any) -> None:
        self._pool._error = error
        self.stopped()

    def stopped(self) -> None:
        self._pool._workers = ()


def spawn_pool(
    system: ActorSystem,
    parent: Cell,
    cls: type[Actor],
    args: tuple[Any, ...],
    kwargs: dict[str, Any],
    *,
    size: int,
    routing: str,
    key: Callable[[Any], Any] | None,
    name: str | None,
    mailbox: Mailbox | None,
    dispatcher: str,
    supervision: Strategy | None,
) -> ActorRef[Any]:
    """Make a pool. `ActorSystem.spawn_pool` describes the arguments."""
    if size < 1:
        raise ConfigError(f"spawn_pool(size={size}): must be at least 1")
    route = make_router(routing, key, system.rng)
    workers = _spawn.Options(mailbox=mailbox, dispatcher=dispatcher)
    pool = _spawn.Options(name=name, supervision=supervision, cell=_PoolCell)
    return _spawn.spawn(parent, _Pool, (cls, args, kwargs, size, route, workers), None, pool)
