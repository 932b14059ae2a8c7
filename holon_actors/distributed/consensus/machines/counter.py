"""A replicated number, as the smallest useful state machine."""

from typing import Any

from holon_actors.actors import message
from holon_actors.distributed.consensus.machines.errors import InvalidCommand, StateMismatch
from holon_actors.distributed.consensus.state_machine import StateMachine


@message(name="holon.counter.Add")
class Add:
    """Add `amount` (int, may be negative) to the counter. The result is the new total."""

    amount: int = 1


class Counter(StateMachine):
    """A replicated counter. `await group.propose(Add(5))` returns the new total, `await
    group.read(None)` the current one.
    """

    def __init__(self) -> None:
        self._total = 0

    def apply(self, command: Any) -> int:
        """Apply an `Add`. Raises `InvalidCommand`."""
        if not isinstance(command, Add) or type(command.amount) is not int:
            raise InvalidCommand(type(command).__name__, "the counter takes Add(amount: int)")
        self._total += command.amount
        return self._total

    def query(self, request: Any) -> int:
        """Return the total for any request."""
        return self._total

    def snapshot(self) -> int:
        """Return the total."""
        return self._total

    def restore(self, state: Any) -> None:
        """Set the total from a snapshot. Raises `StateMismatch`."""
        if type(state) is not int:
            raise StateMismatch("the counter", f"it is {type(state).__name__}, not int")
        self._total = state
