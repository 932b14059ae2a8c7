"""`ActorSystem`: how a program outside of the actors creates them and talks to them.

An `ActorSystem` object is only a handle. The system itself is a `Running`, which all handles share
unless they are `transientUnique`.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import timedelta
from typing import TYPE_CHECKING, Any, ClassVar

from holon_actors.actors import ActorRef, SystemNotRunning
from holon_actors.compat.thespian.actor import reference_of, reject_sources
from holon_actors.compat.thespian.address import ActorAddress
from holon_actors.compat.thespian.errors import ActorSystemStartupFailure
from holon_actors.interprocess.log_setup import enable_own_loggers

if TYPE_CHECKING:
    from holon_actors import blocking
    from holon_actors.compat.thespian._running import Running


class ActorSystem:
    """Runs Thespian actors on Holon, with the methods of Thespian's `ActorSystem`. All objects
    created without `transientUnique` are one system, until `shutdown`.

    - `systemBase`: "simpleSystemBase" (the default) runs all actors in one thread, the three
      "multiproc" bases run each in a process. A `holon_actors.blocking.ActorSystem` is a system
      with which to share the actors.
    - `capabilities`: what `actorSystemCapabilityCheck` of the actors sees. With
      `"Process Startup Method": "fork"`, each process is a copy of the program as it is now. The
      default is the start method of `multiprocessing`.
    - `logDefs`: a dictionary for `logging.config.dictConfig`. Without one, logging stays as it is.

    Raises `ActorSystemStartupFailure`, and `UnsupportedByHolon` for a convention of systems.

    Example:
        from holon_actors.compat.thespian import Actor, ActorSystem

        class Greeter(Actor):
            def receiveMessage(self, name, sender):
                self.send(sender, f"Hello, {name}")

        system = ActorSystem(transientUnique=True)
        assert system.ask(system.createActor(Greeter), "Ada") == "Hello, Ada"
        system.shutdown()
    """

    _shared: ClassVar[Running | None] = None  # the system of all handles without `transientUnique`
    _inside_actor: ClassVar[bool] = False  # true in the process of an actor

    def __init__(
        self,
        systemBase: str | blocking.ActorSystem | None = None,
        capabilities: dict[str, Any] | None = None,
        logDefs: dict[str, Any] | bool | None = None,
        transientUnique: bool = False,
    ) -> None:
        if ActorSystem._inside_actor:
            raise ActorSystemStartupFailure(
                "an actor in its own process has no ActorSystem; use self.createActor and self.send"
            )
        # Imported here, as the processes of the actors import this module, and make no system.
        from holon_actors.compat.thespian._running import BASES, Running  # noqa: PLC0415

        shared = None if transientUnique else ActorSystem._shared
        if isinstance(logDefs, dict):
            base = shared.base if systemBase is None and shared is not None else systemBase
            _configure_logging(
                logDefs, has_processes=isinstance(base, str) and BASES.get(base, False)
            )
        if shared is None or (systemBase is not None and systemBase != shared.base):
            shared = Running(systemBase or "simpleSystemBase", capabilities or {})
            if not transientUnique:
                ActorSystem._shared = shared
        self._running = shared
        # All handles of a system share one endpoint, so that `ActorSystem().listen()` gets the
        # reply to `ActorSystem().tell(...)`.
        self._endpoint = shared.endpoint

    @property
    def holon(self) -> blocking.ActorSystem:
        """The Holon system in which the actors run, for example to spawn Holon actors."""
        self._running.shared.mixed = True
        return self._running.holon

    @property
    def capabilities(self) -> dict[str, Any]:
        """The capabilities of the system."""
        return self._running.shared.capabilities

    def createActor(
        self,
        actorClass: type | str,
        targetActorRequirements: dict[str, Any] | None = None,
        globalName: str | None = None,
        sourceHash: str | None = None,
    ) -> ActorAddress:
        """Create a top-level actor and return its address. If there is an actor called
        `globalName`, return the address of that one.

        The class may be a Thespian actor, a Holon actor, or the full name of either. Raises what
        the constructor raises, `InvalidActorSpecification`, `NoCompatibleSystemForActor`, or
        `ActorSystemRequestTimeout`.
        """
        if sourceHash is not None:
            reject_sources()
        self._check_running()
        return self._running.create(actorClass, targetActorRequirements, globalName)

    def tell(self, actorAddr: ActorRef[Any], msg: Any) -> None:
        """Send a message. With the simple base, return when the actors have nothing left to do.
        Raises `InvalidActorAddress`.
        """
        self._send(actorAddr, msg)
        self._endpoint.settle()

    def ask(
        self, actorAddr: ActorRef[Any], msg: Any, timeout: timedelta | float | None = None
    ) -> Any:
        """Send a message, and return the next message that any actor sends to this object. See
        `listen`. Raises `InvalidActorAddress`.
        """
        self._send(actorAddr, msg)
        return self.listen(timeout)

    def listen(self, timeout: timedelta | float | None = None) -> Any:
        """Return the next message that any actor sends to this object, or None if none arrives
        within `timeout`. With the simple base, return None as soon as none can arrive.
        """
        self._check_running()
        seconds = timeout.total_seconds() if isinstance(timeout, timedelta) else timeout
        return self._endpoint.receive(math.inf if seconds is None else max(0.0, seconds))

    def _send(self, target: ActorRef[Any], message: Any) -> None:
        ref = reference_of(target)
        self._check_running()
        self._endpoint.tell(ref, message)

    def _check_running(self) -> None:
        if self._running.closed:
            raise SystemNotRunning(
                "the actor system has been shut down; create a new ActorSystem()"
            )

    @contextmanager
    def private(self) -> Iterator[ActorSystem]:
        """Return a context with a separate `ActorSystem` object for another thread. Only replies to
        messages from this object arrive there.
        """
        self._check_running()
        other = object.__new__(ExternalContext)
        other._running = self._running
        other._endpoint = self._running.new_endpoint()
        try:
            yield other
        finally:
            other._endpoint.close()

    def updateCapability(self, capabilityName: str, capabilityValue: Any = None) -> None:
        """Set a capability, or remove it with None. Actors that need it exit."""
        self._check_running()
        update = self._running.shared.update_capability
        self._running.holon._loop.call(update, capabilityName, capabilityValue)

    def shutdown(self) -> None:
        """Have all actors exit after their unread messages, and shut the system down. Actors that
        remain after 10 seconds are killed.
        """
        if ActorSystem._shared is self._running:
            ActorSystem._shared = None
        self._running.close()

    def systemUpdate(self, updateType: str, *args: Any, **kwargs: Any) -> None:
        """Do nothing. These are settings of Thespian's own parts."""

    def loadActorSource(self, fname: Any) -> str:
        """Raise `UnsupportedByHolon`."""
        reject_sources()

    def unloadActorSource(self, sourceHash: str) -> None:
        """Raise `UnsupportedByHolon`."""
        reject_sources()


class ExternalContext(ActorSystem):
    """The `ActorSystem` object that `ActorSystem.private` returns."""


def _configure_logging(definitions: dict[str, Any], *, has_processes: bool) -> None:
    import logging.config  # noqa: PLC0415  # slow to import

    # With processes, Thespian applies the definitions in one that only writes the log. They
    # disable no logger of the program or its actors there.
    logging.config.dictConfig({"disable_existing_loggers": not has_processes, **definitions})
    enable_own_loggers()
