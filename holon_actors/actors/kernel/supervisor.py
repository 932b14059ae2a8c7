"""A ready-made supervisor: a fixed list of children, started in order and stopped in reverse order.

The restart types are those of Erlang/OTP. The strategy decides about failures. A "permanent" child
that ends without a failure is started as a new actor of the same name, within the same restart
budget.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import Any, Literal, TypeAlias

from holon_actors.actors.errors import ActorStopped, RestartsExhausted
from holon_actors.actors.kernel import _lifecycle
from holon_actors.actors.kernel._cell import Cell
from holon_actors.actors.kernel.actor import Actor
from holon_actors.actors.kernel.reasons import FAILED
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.kernel.signals import Terminated
from holon_actors.actors.kernel.supervision import OneForOne, Strategy, allow_restart
from holon_actors.errors import ConfigError
from holon_actors.util.wire_names import wire_named

__all__ = ["Child", "RestartType", "Supervisor"]

RestartType: TypeAlias = Literal["permanent", "transient", "temporary"]


@wire_named("holon_actors.actors.supervisor.Child")
@dataclass(frozen=True, init=False)
class Child:
    """The specification of a child of a `Supervisor`.

    `restart` sets when the child is restarted: "permanent" whenever it terminates, "transient" only
    after a failure, "temporary" never. `shutdown` is the time in seconds that the child has to stop
    before it is killed. The other arguments are those of `ActorSystem.spawn`.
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
        if shutdown < 0:
            raise ConfigError(f"Child(shutdown={shutdown}): must be at least 0 seconds")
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
    """

    _stops_children_in_order = True

    def __init__(
        self, children: list[Child] | tuple[Child, ...] = (), strategy: Strategy | None = None
    ) -> None:
        self._strategy = strategy or OneForOne()
        self._cell._policy = self._strategy
        self._specs = tuple(children)
        self._running: dict[int, ActorRef[Any]] = {}  # by index in `_specs`
        self._past: dict[int | None, tuple[float, ...]] = {}

    def started(self) -> None:
        for index in range(len(self._specs)):
            self._start(index)

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> None:
        match message:
            case Terminated(ref=ref, reason=reason):
                for index, running in self._running.items():
                    if running == ref:
                        self._ended(index, ref, reason)
                        return
            case _:
                self.unhandled(message)

    def _start(self, index: int) -> None:
        spec = self._specs[index]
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
        rare = ref._uncommon()
        rare.shutdown_s = spec.shutdown
        rare.temporary = spec.restart == "temporary"
        self._running[index] = ref
        self._keep_order()
        self.watch(ref)

    def _keep_order(self) -> None:
        """Keep the children in the order of their specifications, whenever they were started."""
        place = {ref: index for index, ref in self._running.items()}
        children = self._cell._children or {}
        # Children that a subclass has spawned in addition come last.
        ordered = sorted(children.items(), key=lambda item: place.get(item[1], len(self._specs)))
        self._cell._children = dict(ordered)

    def _ended(self, index: int, ref: ActorRef[Any], reason: str) -> None:
        """Start a permanent child again that has ended, unless the strategy has ended it for a
        failure.
        """
        del self._running[index]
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
        for other in strategy.affected(sorted({*self._running, index}), index):
            if other != index:
                self._restart(other, ActorStopped(ref.address, reason))
        self._start(index)

    def _restart(self, index: int, error: ActorStopped) -> None:
        cell = self._running[index]
        assert isinstance(cell, Cell)
        _lifecycle.restart_beside(cell, error)
