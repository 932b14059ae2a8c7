"""Errors of actors in processes of their own, named for what the caller does next."""

import signal

from holon_actors.actors.errors import ActorError
from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.actors.process.errors.ProcessDied")
class ProcessDied(ActorError, RuntimeError):
    """The process of an actor has died. The message in its handler may have been handled in part,
    so retry only what is idempotent.

    `exit_code` is the exit status, `signal` the name of the signal that killed the process, such as
    "SIGSEGV". At least one of the two is None; both are if the cause is unknown. `reason` describes
    the exit, and notes if the machine may have run out of memory.
    """

    # The traceback would show only Holon's own code, so the log leaves it out.
    traceback_tells = False

    def __init__(
        self, address: object, pid: int, exit_code: int | None, memory_short: bool = False
    ) -> None:
        killed = exit_code is not None and exit_code < 0
        self.address = address
        self.pid = pid
        self.signal = _signal_name(-exit_code) if exit_code is not None and killed else None
        self.exit_code = None if killed else exit_code
        if self.signal is not None:
            perhaps = ", possibly out of memory" if memory_short else ""
            self.reason = f"killed by {self.signal}{perhaps}"
        elif exit_code is not None:
            self.reason = f"exit status {exit_code}"
        else:
            self.reason = "unknown cause"
        super().__init__(f"the process {pid} of {address} has died: {self.reason}")


@wire_named("holon_actors.actors.process.errors.ProcessStartError")
class ProcessStartError(ActorError, RuntimeError):
    """The process of an actor failed before the actor's constructor ran. `reason` gives the
    cause.
    """

    def __init__(self, address: object, reason: str) -> None:
        super().__init__(f"{address} could not start its process: {reason}")
        self.address = address
        self.reason = reason


@wire_named("holon_actors.actors.process.errors.UnpicklableActor")
class UnpicklableActor(ActorError, TypeError):
    """An actor class, or an argument of its spawn, cannot be pickled for its process. Pass plain
    values, and open files, connections and locks in the actor's constructor.
    """

    def __init__(self, cls: str, reason: str) -> None:
        super().__init__(f"{cls} cannot be sent to a process: {reason}")
        self.cls = cls
        self.reason = reason


def _signal_name(number: int) -> str:
    try:
        return signal.Signals(number).name
    except ValueError:
        return f"signal {number}"
