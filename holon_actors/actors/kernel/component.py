"""Holon's own top-level actors: those of an engine, a server, a client or a Raft member.

They may share a system with the user's actors. Their paths are below `/user`, where peers look for
them, and they stop with that guardian. But its strategy does not apply to them: each has its own,
and neither restarts with a sibling nor counts against the limit of one.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Callable
from typing import TYPE_CHECKING, Any

from holon_actors.actors.errors import ActorError
from holon_actors.actors.kernel.lifecycle import spawning
from holon_actors.actors.kernel.lifecycle.ordering import succeed
from holon_actors.actors.kernel.reasons import FAILED
from holon_actors.actors.kernel.signals import Signal
from holon_actors.actors.kernel.supervision import Backoff, Directive, OneForOne, Strategy, judge
from holon_actors.actors.kernel.watchers import Watcher

if TYPE_CHECKING:
    from holon_actors.actors.kernel.actor import Actor
    from holon_actors.actors.kernel.cells.cell import Cell
    from holon_actors.actors.kernel.ref import ActorRef
    from holon_actors.actors.system import ActorSystem


_BACKOFF = Backoff(initial=0.01, max=1.0)

ALWAYS_RESTART = OneForOne(max_restarts=sys.maxsize, window=10.0, backoff=_BACKOFF)
# For an actor that gets the same work again, so that its callers would wait for ever.
LIMITED_RESTARTS = OneForOne(max_restarts=20, window=300.0, backoff=_BACKOFF)
NEVER_RESTART = OneForOne(decide=lambda _: Directive.STOP)


class Component(Watcher):
    """Spawns `cls(*args)`, and keeps it running. Raises the errors of `ActorSystem.spawn`.

    `strategy` decides about the actor's failures, and `supervision` about those of its children. An
    ask at which it fails raises `ActorStopped`, as the message may have had effects.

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
        self._system, self._cls, self._args = system, cls, args
        own = NEVER_RESTART if replace else strategy
        self._options = spawning.Options(name, supervision=supervision, own_strategy=own)
        self._replacing = strategy if replace else None
        self._on_replace, self._on_end = on_replace, on_end
        self._past: tuple[float, ...] = ()  # the times of the replacements that count
        self._backoff: asyncio.TimerHandle | None = None  # while there is no actor
        system._bind()
        self._cell = self._spawn()
        system._on_loop(self._cell._add_watcher, self)

    @property
    def ref(self) -> ActorRef[Any]:
        """The newest actor."""
        return self._cell

    def tell(self, message: Any) -> None:
        """Send a message, unless the actor has failed: `on_replace` informs the next one."""
        if self._cell._reason != FAILED:
            self._cell.tell(message)

    def stop(self) -> None:
        """Stop the actor for good, after its current message."""
        self._system._on_loop(self._stop_replacing)
        self._cell.stop()

    def kill(self) -> None:
        """Stop the actor for good, now."""
        self._system._on_loop(self._stop_replacing)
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

    def _signal(self, signal: Signal, sender: Any = None) -> None:
        error = self._cell._failure if self._cell._reason == FAILED else None
        if error is None:
            self._on_end(None)
        else:
            self._on_failure(error)

    def _on_failure(self, error: BaseException) -> None:
        if self._replacing is None:
            self._on_end(error)
            return
        system = self._system
        decision = judge(self._replacing, error, self._past, system.clock(), system.rng)
        self._past = decision.past
        if decision.directive is not Directive.RESTART:
            self._on_end(error)
        elif len(decision.past) == 1:
            self._replace()  # at once, so that the path is never without an actor
        else:
            self._backoff = system.loop.call_later(decision.delay_s, self._replace)

    def _replace(self) -> None:
        self._backoff = None
        if self._system._user.is_ending or not self._system._user.is_alive:
            self._on_end(None)
            return
        try:
            new = self._spawn()
        except ActorError as error:  # its name is taken, or the system is full
            self._on_failure(error)
            return
        succeed(new, self._cell)
        self._cell = new
        new._add_watcher(self)  # type: ignore[arg-type]  # has the methods of a watcher
        self._on_replace()
