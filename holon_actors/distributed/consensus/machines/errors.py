"""Errors common to the ready state machines."""

from holon_actors.errors import HolonError
from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.distributed.consensus.machines.errors.InvalidCommand")
class InvalidCommand(HolonError, ValueError):
    """A command or query is invalid. Correct it; nothing has changed.

    `command` is the name of its class, and `reason` describes the problem.
    """

    def __init__(self, command: str, reason: str) -> None:
        super().__init__(f"{command}: {reason}")
        self.command = command
        self.reason = reason


@wire_named("holon_actors.distributed.consensus.machines.errors.StateMismatch")
class StateMismatch(HolonError, ValueError):
    """A snapshot belongs to another state machine. Use the machine that created it."""

    def __init__(self, machine: str, reason: str) -> None:
        super().__init__(f"not a snapshot of {machine}: {reason}")
        self.machine = machine
        self.reason = reason
