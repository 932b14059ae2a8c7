"""A ready-made supervisor: a fixed list of children, started in order and stopped in reverse order.

The restart types are those of Erlang/OTP. The strategy decides about failures. A "permanent" child
that ends without a failure is started as a new actor of the same name, within the same restart
budget.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from functools import partial
from typing import Any, Literal, TypeAlias

from holon_actors.actors.errors import ActorStopped, RestartsExhausted
from holon_actors.actors.kernel import _lifecycle, _spawn
from holon_actors.actors.kernel._cell import Cell
from holon_actors.actors.kernel._ordering import is_ready, set_position, set_start_timeout
from holon_actors.actors.kernel._rare import START_TIMEOUT_S
from holon_actors.actors.kernel._shutdown_limit import set_shutdown
from holon_actors.actors.kernel.actor import Actor
from holon_actors.actors.kernel.reasons import FAILED
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.kernel.signals import Terminated
from holon_actors.actors.kernel.supervision import (
    OneForOne,
    Strategy,
    allow_restart,
    check_shutdown,
)
from holon_actors.errors import ConfigError
from holon_actors.util.wire_names import wire_named

__all__ = ["Child", "RestartType", "Supervisor"]

RestartType: TypeAlias = Literal["permanent", "transient", "temporary"]


@wire_named("holon_actors.actors.supervisor.Child")
@dataclass(frozen=True, init=False)
class Child:
    """The specification of a child of a `Supervisor`.

    `restart` sets when the child is restarted: "permanent" whenever it terminates, "transient" only
    after a failure, "temporary" never. `shutdown` is the time in seconds that the child has to
    stop, also for a restart, before its code is cancelled. The other arguments are those of
    `ActorSystem.spawn`.
    """

    cls: type[Actor]
    args: tuple[Any, ...]
    kwargs: dict[str, Any] = field(hash=False)
    name: str | None
    restart: RestartType
    shutdown: float
    dispatcher: str
    mailbox: Any
    supervision: Strategy | None

    def __init__(
        self,
        cls: type[Actor],
        *args: Any,
        name: str | None = None,
        restart: RestartType = "permanent",
        shutdown: float = 5.0,
        dispatcher: str = "loop",
        mailbox: Any = None,
        supervision: Strategy | None = None,
        **kwargs: Any,
    ) -> None:
        if restart not in ("permanent", "transient", "temporary"):
            raise ConfigError(
                f'Child(restart={restart!r}): must be "permanent", "transient" or "temporary"'
            )
        check_shutdown("Child", shutdown)
        values = {
            "cls": cls,
            "args": args,
            "kwargs": kwargs,
            "name": name,
            "restart": restart,
            "shutdown": shutdown,
            "dispatcher": dispatcher,
            "mailbox": mailbox,
            "supervision": supervision,
        }
        for key, value in values.items():
            object.__setattr__(self, key, value)


class Supervisor(Actor):
    """An actor that keeps its children running.

    Use it as `system.spawn(Supervisor, children=[Child(...)], strategy=OneForAll())`.

    A child is constructed when the previous one is ready: when its `started` hook has returned, and
    for a `Supervisor` when its children are ready. Messages to a child wait in its mailbox until
    then. If a child is not ready after `start_timeout` seconds, a warning is logged, and the next
    one starts.
    """

    _orders_children = True

    def __init__(
        self,
        children: list[Child] | tuple[Child, ...] = (),
        strategy: Strategy | None = None,
        start_timeout: float = START_TIMEOUT_S,
    ) -> None:
        if not start_timeout >= 0:
            raise ConfigError(
                f"Supervisor(start_timeout={start_timeout}): must be at least 0 seconds"
            )
        self._strategy = strategy or OneForOne()
        self._cell._policy = self._strategy
        set_start_timeout(self._cell, start_timeout)
        self._specs = tuple(children)
        self._running: dict[ActorRef[Any], int] = {}  # with the index in `_specs`
        self._past: dict[int | None, tuple[float, ...]] = {}

    def started(self) -> None:
        last_started: Cell | None = None
        deferred: list[Cell] = []
        for index in range(len(self._specs)):
            if deferred or (last_started is not None and not is_ready(last_started)):
                deferred.append(self._start(index, is_deferred=True))
            else:
                last_started = self._start(index, is_deferred=False)
        if deferred:
            self.system._on_loop(partial(_lifecycle.restart, deferred, after=last_started))

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        if not isinstance(message, Terminated):
            self.unhandled(message)
        elif (index := self._running.pop(message.ref, None)) is not None:
            self._ended(index, message.ref, message.reason)

    def _start(self, index: int, *, is_deferred: bool) -> Cell:
        spec = self._specs[index]
        if is_deferred:
            options = _spawn.Options(
                spec.name, spec.mailbox, spec.dispatcher, spec.supervision, is_deferred=True
            )
            arguments = (self._cell, spec.cls, spec.args, spec.kwargs or None, options)
            ref: ActorRef[Any] = self.system._from_loop(_spawn.spawn, *arguments)
        else:
            ref = self.spawn(
                spec.cls,
                *spec.args,
                name=spec.name,
                dispatcher=spec.dispatcher,
                mailbox=spec.mailbox,
                supervision=spec.supervision,
                **spec.kwargs,
            )
        assert isinstance(ref, Cell)
        set_shutdown(ref, spec.shutdown)
        set_position(ref, index)
        if spec.restart == "temporary":
            _lifecycle.make_temporary(ref)
        self._running[ref] = index
        self.watch(ref)
        return ref

    def _ended(self, index: int, ref: ActorRef[Any], reason: str) -> None:
        """Start a permanent child again that has ended, unless the strategy has ended it for a
        failure.
        """
        if self._specs[index].restart != "permanent" or reason == FAILED:
            return
        strategy = self._strategy
        counted = index if strategy.counts_per_child else None
        allowed, self._past[counted] = allow_restart(
            self._past.get(counted, ()),
            self.system.clock(),
            strategy.max_restarts,
            strategy.window,
        )
        if not allowed:
            raise RestartsExhausted(ref.path, strategy.max_restarts, strategy.window, None)
        was_waiting = isinstance(ref, Cell) and ref._lifecycle.is_new  # for its first start
        if strategy.restarts_only_the_failed and not was_waiting:
            self._start(index, is_deferred=False)
            return
        new = self._start(index, is_deferred=True)
        self.system._on_loop(self._restart_group, new, ActorStopped(ref.address, reason))

    def _restart_group(self, new: Cell, error: ActorStopped) -> None:
        listed = [child for child in self._cell._ordered_children() if child in self._running]
        if new.is_alive:
            _lifecycle.restart_group(listed, new, error)
