"""A ready-made supervisor: a fixed list of children, started in order and stopped in reverse order.

The restart types are those of Erlang/OTP. All children are first created without an instance of
their class, and are then constructed one after another. An error of a constructor is therefore not
raised in the supervisor. It is a failure of that child, about which the strategy decides. A
"permanent" child that ends without a failure is started as a new actor of the same name, with the
same backoff and restart budget.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Literal, TypeAlias

from holon_actors.actors.errors import ActorStopped, RestartsExhausted
from holon_actors.actors.kernel.actor import Actor
from holon_actors.actors.kernel.cells.cell import Cell
from holon_actors.actors.kernel.durations import parse_seconds
from holon_actors.actors.kernel.lifecycle import spawning
from holon_actors.actors.kernel.lifecycle.ordering import START_TIMEOUT_S, restart_in_order
from holon_actors.actors.kernel.reasons import FAILED
from holon_actors.actors.kernel.ref import ActorRef
from holon_actors.actors.kernel.signals import Terminated
from holon_actors.actors.kernel.supervision import OneForOne, Strategy, parse_shutdown
from holon_actors.errors import ConfigError
from holon_actors.typed_values.setting_checks import Duration
from holon_actors.util.wire_names import wire_named

if TYPE_CHECKING:
    from holon_actors.actors.placement.spec import Remote


RestartType: TypeAlias = Literal["permanent", "transient", "temporary"]

_SHUTDOWN_S = 5.0  # The time that a child has to stop, if nothing else sets a limit.


@wire_named("holon_actors.actors.supervisor.Child")
@dataclass(frozen=True, init=False)
class Child:
    """Tells a `Supervisor` how to create one of its children, and when to restart it.

    `restart` sets when the child is restarted: "permanent" whenever it terminates, "transient" only
    after a failure, "temporary" never. `shutdown` is the time that the child has to
    stop, also for a restart, before its code is cancelled. Without it, the child keeps the
    `shutdown` of its class, and a `Supervisor` in the same process waits for its own children. Any
    other child has 5 seconds. The other arguments are those of `ActorSystem.spawn`.

    A class's `shutdown` applies twice: first to the current message, and then to the `stopped` or
    `restarting` hook. A `Child`'s `shutdown` overrides the class's. It is the total time for the
    message, the hook, and the stop of the actor's own children. With `drain=True`, the time starts
    after the queued messages have been handled.
    """

    cls: type[Actor]
    args: tuple[Any, ...]
    kwargs: dict[str, Any] = field(hash=False)
    name: str | None
    restart: RestartType
    shutdown: float | None
    dispatcher: str | Remote
    mailbox: Any
    supervision: Strategy | None
    _has_default_shutdown = False

    def __init__(
        self,
        cls: type[Actor],
        *args: Any,
        name: str | None = None,
        restart: RestartType = "permanent",
        shutdown: Duration | None = None,
        dispatcher: str | Remote = "loop",
        mailbox: Any = None,
        supervision: Strategy | None = None,
        **kwargs: Any,
    ) -> None:
        if restart not in ("permanent", "transient", "temporary"):
            raise ConfigError(
                f'Child(restart={restart!r}): must be "permanent", "transient" or "temporary"'
            )
        if shutdown is not None:
            shutdown = parse_shutdown("Child", shutdown)
        elif not _has_own_limit(cls, dispatcher):
            shutdown = _SHUTDOWN_S
            object.__setattr__(self, "_has_default_shutdown", True)
        vars(self).update(
            cls=cls,
            args=args,
            kwargs=kwargs,
            name=name,
            restart=restart,
            shutdown=shutdown,
            dispatcher=dispatcher,
            mailbox=mailbox,
            supervision=supervision,
        )


def _has_own_limit(cls: type[Actor], dispatcher: str | Remote) -> bool:
    """Return whether a child needs no default time limit for its stop.

    It needs none if its class sets `shutdown`, or if it is a `Supervisor` in this process, whose
    children each have a limit. A `Supervisor` in another process or on another node does need one,
    because that process may hang as a whole.
    """
    if getattr(cls, "_shutdown_s", None) is not None:
        return True
    return getattr(cls, "_orders_children", False) and dispatcher in ("loop", "thread")


class Supervisor(Actor):
    """An actor that keeps its children running.

    Use it as `system.spawn(Supervisor, children=[Child(...)], strategy=OneForAll())`.

    A child is constructed when the previous one is ready: when its `started` hook has returned, and
    for a `Supervisor` when its children are ready. Messages to a child wait in its mailbox until
    then. If a child is not ready after `start_timeout`, a warning is logged, and the next
    one starts.

    An error of a child's constructor is a failure of that child. A "permanent" child that stops or
    is killed restarts with the backoff and the limit of the strategy, without a call of `decide`.

    The next child also starts early if a `started` hook asks a later sibling, which could not reply
    otherwise.

    Example:
        from holon_actors import Actor, ActorSystem, Child, OneForAll, Supervisor

        async with ActorSystem("files") as system:  # if one child fails, both restart
            children = [Child(Actor, name="reader"), Child(Actor, name="writer")]
            system.spawn(Supervisor, children=children, strategy=OneForAll())
    """

    _orders_children = True

    def __init__(
        self,
        children: list[Child] | tuple[Child, ...] = (),
        strategy: Strategy | None = None,
        start_timeout: Duration = START_TIMEOUT_S,
    ) -> None:
        start_timeout = parse_seconds("Supervisor(start_timeout)", start_timeout)
        if not start_timeout >= 0:
            raise ConfigError(
                f"Supervisor(start_timeout={start_timeout}): must be at least 0 seconds"
            )
        self._strategy = strategy or OneForOne()
        self._cell.supervise_with(self._strategy)
        self._cell.order.limit_starts_of_children(start_timeout)
        self._specs = tuple(children)
        # For the reference of each child: its cell (the kernel's object for it) and its index in
        # `_specs`. The key cannot serve as the cell: if this supervisor runs in a process of its
        # own, the reference in a `Terminated` is equal to the cell, but is another object.
        self._running: dict[ActorRef[Any], tuple[Cell, int]] = {}
        # Replacements for permanent children, which start on their own and not with their siblings.
        self._successors: set[Cell] = set()

    def started(self) -> None:
        self.system._from_loop(self._start_children)

    def receive(self, message: Any, sender: ActorRef[Any] | None) -> Any:
        if not isinstance(message, Terminated):
            return Actor.receive(self, message, sender)
        if message.ref in self._running:
            self.system._from_loop(self._ended, message.ref, message.reason)
        return None

    def _start_children(self) -> None:
        try:
            for index in range(len(self._specs)):
                self._add_child(index)
        finally:
            # Even if an invalid `Child` has raised, start the children that were added before it.
            # The supervisor's parent may decide to resume the supervisor after that error.
            restart_in_order([child for child, _ in self._running.values()])

    def _add_child(self, index: int) -> Cell:
        """Make a child that has no instance yet."""
        spec = self._specs[index]
        options = spawning.Options(
            spec.name, spec.mailbox, spec.dispatcher, spec.supervision, is_deferred=True
        )
        child = spawning.spawn(self._cell, spec.cls, spec.args, spec.kwargs or None, options)
        if spec.shutdown is not None:
            child.limit.set_total(spec.shutdown, is_default=spec._has_default_shutdown)
        child.order.take_position(index)
        child._note_ordered_start()
        if spec.restart == "temporary":
            child.failures.make_temporary()
        self._running[child] = (child, index)
        self.watch(child)
        return child

    def _ended(self, ref: ActorRef[Any], reason: str) -> None:
        """Replace a permanent child that has ended, unless it was stopped for a failure."""
        old, index = self._running.pop(ref)
        was_in_first_start = old.lifecycle.is_new and old not in self._successors
        self._successors.discard(old)
        if self._specs[index].restart != "permanent" or reason == FAILED:
            return
        strategy = self._strategy
        decision = old.failures.count_replacement()
        if decision.is_over_limit:
            raise RestartsExhausted(old.path, strategy.max_restarts, strategy._window_s, None)
        new = self._add_child(index)
        new.failures.inherit_restarts(old.failures)
        if strategy.restarts_only_the_failed and not was_in_first_start:
            self._successors.add(new)
            restart_in_order([new], decision.delay_s)
            return
        siblings = [
            child
            for child in self._cell._ordered_children()
            if child in self._running and child not in self._successors
        ]
        new.failures.restart_among(siblings, ActorStopped(old.address, reason), decision.delay_s)
