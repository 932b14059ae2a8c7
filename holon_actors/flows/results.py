"""`Ok` and `Err`: the outcome of a flow as a value, for pattern matching.

match flows.result(parse)(text):
    case Ok(value):
        ...
    case Err(error):
        ...
"""

from dataclasses import dataclass
from typing import Generic, Literal, NoReturn, TypeVar

from holon_actors.util.wire_names import wire_named

T_co = TypeVar("T_co", covariant=True)
D = TypeVar("D")


@wire_named("holon_actors.flows.results.Ok")
@dataclass(frozen=True, slots=True)
class Ok(Generic[T_co]):
    """The outcome of a flow that returned `value`."""

    value: T_co

    @property
    def is_ok(self) -> Literal[True]:
        """Always True."""
        return True

    def unwrap(self) -> T_co:
        """Return the value."""
        return self.value

    def unwrap_or(self, default: object) -> T_co:
        """Return the value; `default` is ignored."""
        return self.value


@wire_named("holon_actors.flows.results.Err")
@dataclass(frozen=True, slots=True)
class Err:
    """The outcome of a flow that raised `error`."""

    error: Exception

    @property
    def is_ok(self) -> Literal[False]:
        """Always False."""
        return False

    def unwrap(self) -> NoReturn:
        """Raise the error."""
        raise self.error

    def unwrap_or(self, default: D) -> D:
        """Return `default`."""
        return default

    def __eq__(self, other: object) -> bool:
        """Compare by type and arguments, as unpickled errors are new objects."""
        if not isinstance(other, Err):
            return NotImplemented
        mine = self.error
        theirs = other.error
        if mine is theirs:
            return True
        return type(mine) is type(theirs) and mine.args == theirs.args

    def __hash__(self) -> int:
        return hash((type(self.error), str(self.error)))
