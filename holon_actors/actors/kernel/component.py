"""Keeps Holon's own top-level actors running: those of an engine, a server, a client or Raft.

Such a *component* may share a system with the user's actors. Its path is below `/user`, where peers
look for it, and it stops with `/user`. But the user's supervision strategy must not affect it. So
each component has its own strategy: it does not restart with a sibling, and its restarts do not
count against a sibling's limit.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from holon_actors.actors.errors import ActorError
from holon_actors.actors.kernel.lifecycle import spawning
from holon_actors.actors.kernel.reasons import FAILED
from holon_actors.actors.kernel.signals import Signal
from holon_actors.actors.kernel.supervision import Backoff, Directive, OneForOne, Strategy, judge
from holon_actors.actors.kernel.watchers import WatcherBase

if TYPE_CHECKING:
    from holon_actors.actors.kernel.actor import Actor
    from holon_actors.actors.kernel.cells.cell import Cell
    from holon_actors.actors.kernel.ref import ActorRef
    from holon_actors.actors.system import ActorSystem


_BACKOFF = Backoff(initial=0.01, max=1.0)

ALWAYS_RESTART = OneForOne(max_restarts=sys.maxsize, window=10.0, backoff=_BACKOFF)
# For an actor that retries the same work after a restart. Without a limit, a failure that recurs
# would keep its callers waiting forever.
LIMITED_RESTARTS = OneForOne(max_restarts=20, window=300.0, backoff=_BACKOFF)
NEVER_RESTART = OneForOne(decide=lambda _: Directive.STOP)


class Component(WatcherBase):
    """Spawns `cls(*args)`, and keeps it running. Raises the errors of `ActorSystem.spawn`.

    `strategy` decides about the actor's failures, and `supervision` about those of its children. If
    the actor fails while handling an ask, that ask raises `ActorStopped`: it may have had effects.

    A restart keeps the reference, so peers do not notice it. An actor that has a session with its
    peers needs `replace` instead: it terminates, and a new actor takes its name. Peers of all
    releases then start over, as after a restart of the process, so no lost message matters.

    `on_replace` is called when `ref` has changed. `on_end` is called when the actor has terminated
    for good, with the error if it has failed too often. Unlike a `stopped` hook, it is also called
    if the actor is stopped between two instances.
    """

    def __init__(
        self,
        system: ActorSystem,
        cls: type[Actor],
        *args: Any,
        name: str | None = None,
        strategy: Strategy = ALWAYS_RESTART,
        supervision: Strategy = ALWAYS_RESTART,
        replace: bool = False,
        on_replace: Callable[[], None] = lambda: None,
        on_end: Callable[[BaseException | None], None] = lambda _: None,
    ) -> None:
        self._system = system
        self._cls = cls
        self._args = args
        # With `replace`, the kernel only stops the failed actor, and this object applies
        # `strategy`.
        kernel_strategy = NEVER_RESTART if replace else strategy
        self._options = spawning.Options(
            name, supervision=supervision, own_strategy=kernel_strategy
        )
        # The strategy for replacing a failed actor, or None if the actor is not to be replaced.
        self._replacing = strategy if replace else None
        self._on_replace = on_replace
        self._on_end = on_end
        self._past: tuple[float, ...] = ()  # The times of the replacements within the window.
        self._backoff: asyncio.TimerHandle | None = None  # Set while a replacement is delayed.
        system._bind()
        self._cell = self._spawn()
        self._cell.dispatcher.call_on_loop(self._cell._add_watcher, self)

    @property
    def ref(self) -> ActorRef[Any]:
        """The newest actor."""
        return self._cell

    def tell(self, message: Any) -> None:
        """Send a message, unless the actor has failed. `on_replace` can update its successor."""
        if self._cell.stop_reason != FAILED:
            self._cell.tell(message)

    def stop(self) -> None:
        """Stop the actor for good, after its current message."""
        self._cell.dispatcher.call_on_loop(self._stop_replacing)
        self._cell.stop()

    def kill(self) -> None:
        """Stop the actor for good, now."""
        self._cell.dispatcher.call_on_loop(self._stop_replacing)
        self._cell.kill()

    def _stop_replacing(self) -> None:
        self._replacing = None
        if self._backoff is not None:
            self._backoff.cancel()
            self._backoff = None
            self._on_end(None)

    def _spawn(self) -> Cell:
        system = self._system
        return system._spawn_below(system._user, self._cls, self._args, {}, self._options)

    def _signal(self, signal: Signal, sender: object = None) -> None:
        """Handle the `Terminated` of the actor."""
        error = self._cell.lifecycle.failure if self._cell.stop_reason == FAILED else None
        if error is None:
            self._on_end(None)
        else:
            self._on_failure(error)

    def _on_failure(self, error: BaseException) -> None:
        """Replace the failed actor, now or after a backoff, or call `on_end` if it may not be."""
        if self._replacing is None:
            self._on_end(error)
            return
        system = self._system
        decision = judge(self._replacing, error, self._past, system.clock(), system.rng)
        self._past = decision.past
        if decision.directive is not Directive.RESTART:
            self._on_end(error)
        elif len(decision.past) == 1:
            # The first replacement has no backoff, so that the path is never without an actor.
            self._replace()
        else:
            self._backoff = system.loop.call_later(decision.delay_s, self._replace)

    def _replace(self) -> None:
        """Spawn a new actor under the name of the failed one, unless the system is stopping."""
        self._backoff = None
        guardian = self._system._user
        if guardian.is_ending or not guardian.is_alive:
            self._on_end(None)
            return
        try:
            successor = self._spawn()
        except ActorError as error:  # The name is taken, or the system has `max_actors`.
            self._on_failure(error)
            return
        successor.order.succeed(self._cell)
        self._cell = successor
        successor._add_watcher(self)
        self._on_replace()
