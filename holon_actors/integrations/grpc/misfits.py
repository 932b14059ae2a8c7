"""`Misfit`, the error for a value that a field of a protobuf message cannot hold."""

from holon_actors.errors import HolonError
from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.integrations.grpc.misfits.Misfit")
class Misfit(HolonError, TypeError, ValueError):
    """A value does not fit a field. `path` has the fields, indexes and keys that lead to it."""

    def __init__(self, reason: str, path: tuple[str | int, ...] = ()) -> None:
        super().__init__(reason, path)
        self.reason = reason
        self.path = path

    def within(self, step: str | int) -> Misfit:
        """Return this error with `step` in front of its path, for the enclosing value."""
        return Misfit(self.reason, (step, *self.path))

    def __str__(self) -> str:
        return f"{'.'.join(map(str, self.path))}: {self.reason}" if self.path else self.reason
