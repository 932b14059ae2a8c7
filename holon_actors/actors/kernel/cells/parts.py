"""The second layer of a cell: its *parts*, which each own some state together with its rules.

    cell.lifecycle        the state, and the steps of a start, a restart or a stop
    cell.failures         the decisions about failures, and the restarts that count against a limit
    cell.order            the place in the ordered starts and restarts of the siblings
    cell.limit            the time limit of a stop or a restart
    cell.calls            the running calls of concurrent methods
    cell.side_work        the timers, pipes, lifespans and deferred replies of the instance
    cell.registrations    the watches, groups and subscriptions

A system may have a million idle actors, so a part is created only when it is first asked for. Code
that only reads, as for a snapshot of all actors, uses the properties here, which create nothing.
"""

from __future__ import annotations

import asyncio
import math
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from holon_actors.actors.errors import ActorStopped
from holon_actors.actors.kernel.cells.calls import NO_CALLS, Calls
from holon_actors.actors.kernel.cells.registrations import Registrations
from holon_actors.actors.kernel.cells.side_work import SideWork
from holon_actors.actors.kernel.cells.state import (
    ENDED,
    HAS_STOPPED,
    Phase,
    State,
)
from holon_actors.actors.kernel.cells.tree import TreeNode, reader_of
from holon_actors.actors.kernel.lifecycle.failures import Failures
from holon_actors.actors.kernel.lifecycle.ordering import Order
from holon_actors.actors.kernel.lifecycle.stop_limit import StopLimit
from holon_actors.actors.kernel.lifecycle.transitions import Lifecycle
from holon_actors.actors.kernel.reasons import KILLED, STOPPED

if TYPE_CHECKING:
    from holon_actors.actors.kernel.dispatcher import Dispatcher
    from holon_actors.actors.kernel.mailbox import Envelope
    from holon_actors.actors.kernel.remote_children.gate import Gate
    from holon_actors.actors.kernel.supervision import Strategy


@dataclass(slots=True, eq=False, repr=False)
class Rare:
    """What few actors need. It is kept outside of the cell to make an idle actor small."""

    failures: Failures | None = None
    order: Order | None = None
    limit: StopLimit | None = None
    side_work: SideWork | None = None
    registrations: Registrations | None = None

    # `instance` owns this: the handler that was in place before each `become`, the latest last.
    behaviours: list[Callable[[Any, Any], Any] | None] = field(default_factory=list)

    # The layer of the mailbox, `cell_base`, owns the rest.
    is_settling: bool = False  # Whether a shutdown waits for the actor's tells.
    take_own_tell: Callable[[Any, Any], bool] | None = None  # See `CellBase.watch_own_tells`.
    stash: list[Envelope] = field(default_factory=list)
    signals: deque[Envelope] | None = None  # These are handled ahead of the mailbox.
    # A future for each caller that waits in `send` for space, in the order in which they came.
    senders: list[asyncio.Future[None]] = field(default_factory=list)
    # Each mark `(n, t)` says that the messages up to number `n` had arrived by the time `t`.
    marks: list[tuple[int, float]] = field(default_factory=list)
    on_change: Callable[[], None] | None = None  # See `CellBase.follow_changes`.
    gate: Gate | None = None  # This is set while the actor or an ancestor prepares to move.


class CellParts(TreeNode):
    """Creates the parts of a cell, and answers questions about them."""

    __slots__ = ("_calls", "_dispatcher", "_life", "_rare")

    _calls: Calls
    _dispatcher: Dispatcher
    _life: Lifecycle  # This may be a shared one, which nobody may change: see `transitions`.
    _rare: Rare | None

    dispatcher: Dispatcher = reader_of("_dispatcher")  # It gives the actor its turns.
    # Until `ensure_calls`, the instance shares an empty object with all others.
    calls: Calls = reader_of("_calls")

    # --- the parts ---

    @property
    def lifecycle(self) -> Lifecycle:
        """The actor's own lifecycle. Only for the event loop's thread, and not to be kept."""
        life: Lifecycle = self._life
        if life.is_shared:
            life = self._life = Lifecycle(self, life.state, life.reason)  # type: ignore[arg-type]
        return life

    def share_lifecycle(self, shared: Lifecycle) -> None:
        """Free the actor's own lifecycle, as a shared one says the same."""
        self._life = shared

    @property
    def failures(self) -> Failures:
        """The decisions about the actor's failures."""
        return self._uncommon().failures or self._add_part("failures", Failures(self))  # type: ignore[arg-type]

    @property
    def order(self) -> Order:
        """The actor's place among its siblings."""
        return self._uncommon().order or self._add_part("order", Order(self))  # type: ignore[arg-type]

    @property
    def limit(self) -> StopLimit:
        """The time limit of the actor's stop or restart."""
        return self._uncommon().limit or self._add_part("limit", StopLimit(self))  # type: ignore[arg-type]

    @property
    def side_work(self) -> SideWork:
        """What runs or waits beside the handlers of the instance."""
        return self._uncommon().side_work or self._add_part("side_work", SideWork())

    @property
    def registrations(self) -> Registrations:
        """The actor's watches, groups and subscriptions."""
        rare = self._rare or self._uncommon()
        return rare.registrations or self._add_part("registrations", Registrations())

    def ensure_calls(self) -> Calls:
        """Return the instance's own `calls`, which is needed to add a call or a failure."""
        if self._calls is NO_CALLS:
            self._uncommon()  # The end of an actor looks for parts only if it has this.
            self._calls = Calls(self)  # type: ignore[arg-type]
        return self._calls

    def _end_side_work(self, rare: Rare) -> None:
        """Cancel what runs beside the handlers of an instance that has ended."""
        if rare.side_work is not None:
            rare.side_work.cancel()
        if self._calls is not NO_CALLS:
            self._calls.cancel_warning()
            self._calls = NO_CALLS

    def _uncommon(self) -> Rare:
        """Return the rarely needed fields, and create them on first use."""
        rare = self._rare
        if rare is None:
            with self._dispatcher.lock:  # The actor's thread may need them at the same moment.
                rare = self._rare
                if rare is None:
                    rare = self._rare = Rare()
        return rare

    def _add_part[Part](self, name: str, part: Part) -> Part:
        """Keep a new part and return it, unless the actor's thread has just added its own."""
        with self._dispatcher.lock:
            earlier: Part | None = getattr(self._rare, name)
            if earlier is None:
                setattr(self._rare, name, part)
        return earlier or part

    # --- questions that create no part ---

    @property
    def state(self) -> State:
        """The state of the actor."""
        return self._life.state

    @property
    def state_name(self) -> str:
        """The state as `ActorSnapshot` shows it."""
        return self._life.state.value

    @property
    def is_alive(self) -> bool:
        return self._life.state not in ENDED

    @property
    def has_stopped(self) -> bool:
        """True once the actor has ended, with its last hook."""
        return self._life.state is HAS_STOPPED

    @property
    def stop_reason(self) -> str | None:
        """Why the actor has ended, or is to end. None until a stop is requested."""
        return self._life.reason

    @property
    def has_failed(self) -> bool:
        """True if an error has ended the instance, whatever the `stop_reason` is."""
        return self._life.error is not None

    @property
    def _failure(self) -> BaseException | None:
        """The error that has ended the actor, or None if it has not failed."""
        return self._life.failure

    @property
    def is_ending(self) -> bool:
        """True if the instance is to end, by a stop or a restart."""
        return self._life.reason is not None or self._life.phase is Phase.RETIRING

    @property
    def is_retiring(self) -> bool:
        """True while a restart ends the old instance."""
        return self._life.phase is Phase.RETIRING

    @property
    def is_retired(self) -> bool:
        """True between two instances."""
        return self._life.phase is Phase.RETIRED

    @property
    def is_stopping_children(self) -> bool:
        """True while a stop or a restart waits for the children to end."""
        return self._life.stops_children

    @property
    def awaits_decision_about_parent(self) -> bool:
        """True if the actor has passed a failure on to its parent, and still waits."""
        life = self._life
        return life.state is State.FAILED and life.has_escalated and not self.is_restart_planned

    async def wait_ended(self) -> None:
        """Wait until the actor has ended, including its last hook."""
        if self._life.state is not HAS_STOPPED:
            await self.lifecycle.wait_ended()

    @property
    def drains_children(self) -> bool:
        """True if the actor stops for `shutdown(drain=True)`, which its children must outlast."""
        return self._life.drains_children

    @property
    def keeps_instance(self) -> bool:
        """True unless a restart or a stop is due."""
        return self._life.is_active and not self.is_restart_planned

    @property
    def is_restart_planned(self) -> bool:
        """True while an ordered start or restart is going to give the actor its next instance."""
        order = None if self._rare is None else self._rare.order
        return order is not None and order.is_restart_planned

    @property
    def age_rank(self) -> tuple[float, int]:
        """A key that sorts siblings in start order: the place in a `Supervisor`, then the uid."""
        order = None if self._rare is None else self._rare.order
        return math.inf if order is None else order.position, self._uid

    @property
    def own_strategy(self) -> Strategy | None:
        """The strategy that applies to the actor instead of its parent's, if there is one."""
        failures = None if self._rare is None else self._rare.failures
        return None if failures is None else failures.own_strategy

    @property
    def has_side_work(self) -> bool:
        """False if `side_work` has never been needed, and so is empty."""
        return self._rare is not None and self._rare.side_work is not None

    @property
    def restarts(self) -> int:
        """The number of completed restarts."""
        return self._life.restarts

    @property
    def moves(self) -> int:
        """How many of the `restarts` were for a move to another host, also that of a sibling."""
        return self._life.moves

    @property
    def generation(self) -> int:
        """The number of instances that were replaced."""
        return self._life.generation

    # --- errors for callers ---

    def _ended_error(self, default_reason: str = STOPPED) -> ActorStopped:
        """Return the error for callers who wait for this actor, which has ended."""
        return ActorStopped(self.address, self._life.reason or default_reason, self._life.failure)

    def _restarted_error(self) -> ActorStopped:
        """Return the error for an ask whose instance is replaced before it has replied."""
        cause = self._life.cause
        return ActorStopped(self.address, "restarted", None if cause is None else cause.error)

    def _interruption(self) -> ActorStopped:
        """Return the error for an ask whose handler is cancelled or abandoned."""
        if self._life.reason is None:
            return self._restarted_error()
        return ActorStopped(self.address, KILLED)

    def no_reply_error(self) -> ActorStopped:
        """Return the error for an ask whose instance ends without a reply."""
        return self._restarted_error() if self._life.reason is None else self._ended_error()
