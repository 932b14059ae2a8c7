"""The errors of the debugger."""

from collections.abc import Iterable
from difflib import get_close_matches

from holon_actors.errors import HolonError
from holon_actors.util.wire_names import wire_named

_NAMES_MAX = 8  # The number of names that a message lists.


@wire_named("holon_actors.viz.debugger.errors.DebuggerError")
class DebuggerError(HolonError):
    """Base class of the errors of a debugger."""


@wire_named("holon_actors.viz.debugger.errors.NoSuchNode")
class NoSuchNode(DebuggerError, LookupError):
    """The flow has no such node or tag: choose one of those that the message lists."""

    def __init__(self, what: str, wanted: str, known: Iterable[str]) -> None:
        names = sorted(set(known))
        close = get_close_matches(wanted, names, n=1)
        listed = ", ".join(names[:_NAMES_MAX])
        if len(names) > _NAMES_MAX:
            listed += ", ..."
        hint = f"did you mean {close[0]!r}?" if close else f"it has {listed or 'none'}"
        super().__init__(f"the flow has no {what} {wanted!r}: {hint}")
        self.wanted = wanted


@wire_named("holon_actors.viz.debugger.errors.NotPaused")
class NotPaused(DebuggerError, RuntimeError):
    """The command needs a paused flow. `status` is that of the debugger."""

    def __init__(self, command: str, status: str) -> None:
        super().__init__(f"{command} needs a paused flow, and this one is {status}")
        self.status = status


@wire_named("holon_actors.viz.debugger.errors.StillRunning")
class StillRunning(DebuggerError, RuntimeError):
    """The flow has not finished. Wait for it, or call `stop()`."""

    def __init__(self, wanted: str, status: str) -> None:
        super().__init__(f"{wanted}: the flow is {status}")
        self.status = status


@wire_named("holon_actors.viz.debugger.errors.RecordingError")
class RecordingError(DebuggerError, ValueError):
    """A recording cannot be read, or cannot be converted to a test case."""
