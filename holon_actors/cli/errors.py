"""Errors of the command line: of input, output and failed runs.

`exits.py` maps errors to exit codes. Errors of flows and of the runtime have their own classes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

import click

from holon_actors.errors import HolonError, ResultNotJson
from holon_actors.util.wire_names import wire_named

if TYPE_CHECKING:
    from holon_actors.runtime import Span

__all__ = [
    "CaseFileError",
    "ClusterNotFound",
    "ClusterNotStarted",
    "CommandMissing",
    "EntityTypeNotFound",
    "FlowFailed",
    "FlowTimedOut",
    "InputMissing",
    "InputRejected",
    "Interrupted",
    "ItemsFailed",
    "OutputRejected",
    "ResultNotJson",
]


class CommandMissing(click.UsageError):
    """A group of commands was called without one. The message is the help of the group."""


@wire_named("holon_actors.cli.errors.InputMissing")
class InputMissing(HolonError, FileNotFoundError):
    """A file named on the command line cannot be read. Correct the path."""

    def __init__(self, what: str, path: str, reason: str) -> None:
        super().__init__(f"{what} {path!r}: {reason}")
        self.what = what
        self.path = path
        self.reason = reason


@wire_named("holon_actors.cli.errors.InputRejected")
class InputRejected(HolonError, ValueError):
    """The input was read but is invalid. `where` names the part to correct."""

    def __init__(self, where: str, reason: str) -> None:
        super().__init__(f"{where}: {reason}")
        self.where = where
        self.reason = reason


@wire_named("holon_actors.cli.errors.CaseFileError")
class CaseFileError(InputRejected):
    """A file of test cases is malformed: correct the case and key that `where` names."""


@wire_named("holon_actors.cli.errors.OutputRejected")
class OutputRejected(HolonError, OSError):
    """An output file cannot be written: choose another path for `option`."""

    def __init__(self, option: str, path: str, reason: str) -> None:
        super().__init__(f"{option} {path!r}: {reason}")
        self.option = option
        self.path = path
        self.reason = reason


@wire_named("holon_actors.cli.errors.FlowFailed")
class FlowFailed(HolonError):
    """A flow raised an error, which is the cause. `spans` has the spans of a traced run."""

    def __init__(
        self, flow: str, error: BaseException, where: str, spans: tuple[Span, ...] = ()
    ) -> None:
        super().__init__(_failure(flow, error, where))
        self.flow = flow
        self.error = error
        self.where = where
        self.spans = spans


@wire_named("holon.EntityTypeNotFound")
class EntityTypeNotFound(HolonError, LookupError):
    """A store has no stored actors of a type, and no running engine hosts it."""

    def __init__(self, entity_type: str, known: list[str]) -> None:
        listing = ", ".join(map(repr, known)) or "none"
        super().__init__(f"the store has no stored actor {entity_type!r}; it has {listing}")


@wire_named("holon.ItemsFailed")
class ItemsFailed(HolonError):
    """A run with `--keep-going` has gone on past failed items. `failed` has the `index`, `input`,
    `type` and `message` of each.
    """

    def __init__(self, flow: str, failed: list[dict[str, Any]], total: int) -> None:
        super().__init__(f"flow {flow!r} failed on {len(failed)} of {total} items")
        self.flow = flow
        self.failed = failed
        self.total = total


@wire_named("holon_actors.cli.errors.FlowTimedOut")
class FlowTimedOut(HolonError, TimeoutError):
    """The `--timeout` has expired. `spans` has the spans of a traced run."""

    def __init__(self, what: str, timeout_s: float, spans: tuple[Span, ...] = ()) -> None:
        super().__init__(f"{what} did not finish within {timeout_s:g}s")
        self.what = what
        self.timeout_s = timeout_s
        self.spans = spans


@wire_named("holon_actors.cli.errors.ClusterNotFound")
class ClusterNotFound(HolonError, LookupError):
    """No cluster with this name was started on this machine."""


@wire_named("holon_actors.cli.errors.ClusterNotStarted")
class ClusterNotStarted(HolonError, RuntimeError):
    """A cluster process failed to start, or a cluster with this name is already running."""


@wire_named("holon_actors.cli.errors.Interrupted")
class Interrupted(HolonError):
    """A signal interrupted the command, which cleaned up before exiting."""

    def __init__(self, signal_number: int) -> None:
        super().__init__("interrupted")
        self.signal_number = signal_number


def _failure(flow: str, error: BaseException, where: str) -> str:
    from holon_actors.runtime.errors import FlowExited  # noqa: PLC0415  # keeps startup fast

    location = f" at {where}" if where else ""
    if isinstance(error, FlowExited) and error.__cause__ is not None:
        error = error.__cause__
    if isinstance(error, HolonError):  # its text already names the flow
        return f"{error}{location}"
    text = str(error)
    detail = f"{type(error).__name__}: {text}" if text else type(error).__name__
    return f"flow {flow!r} failed{location}: {detail}"
