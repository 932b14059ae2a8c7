"""Maps errors to exit codes.

Scripts rely on the codes, so they must not change. If a call of a flow has failed, the code depends
on its *outcome*, such as invalid input or a failure (see `runtime.outcomes`). Other errors are
looked up by their class in `_table`. An error that is not listed gives 1: the command did not do
what was asked.
"""

from collections.abc import Iterator
from enum import IntEnum

import click

from holon_actors.cli import errors
from holon_actors.cli.attach import errors as attach_errors
from holon_actors.errors import ConfigError


class ExitCode(IntEnum):
    """The exit codes of `holon`."""

    OK = 0
    FAILED = 1
    USAGE = 2
    NOT_FOUND = 3
    UNREACHABLE = 4
    TIMEOUT = 124
    INTERRUPTED = 130


SIGNAL_BASE = 128  # after a signal, the code is this plus the signal's number

# By the `kind` of a `Refused` response; other kinds are plain failures.
_DECLINED = {
    "not-found": ExitCode.NOT_FOUND,
    "rejected": ExitCode.USAGE,
    "timeout": ExitCode.TIMEOUT,
}


def exit_code_of(error: BaseException) -> int:
    """Return the exit code for an error that ended a command."""
    match error:
        case errors.Interrupted(signal_number=signal_number):
            return SIGNAL_BASE + signal_number
        case errors.FlowFailed(error=cause):
            return _code_of_call(cause)
        # An error with this mark was raised within a flow, so its class says nothing about the
        # command.
        case Exception(in_flow=True):  # type: ignore[misc]
            return _code_of_call(error)
        case attach_errors.Declined(kind=kind):
            return _DECLINED.get(kind, ExitCode.FAILED)
        # An error with this mark comes from an ask or a send to an entity.
        case Exception(of_entity=True):  # type: ignore[misc]
            return _code_of_entity(error)
        case _:
            return _code_by_class(error)


def _code_of_entity(error: BaseException) -> ExitCode:
    """Return the exit code for the error of an ask to an entity."""
    from holon_actors import actors  # noqa: PLC0415  # keeps startup fast

    codes = {
        actors.AskTimeout: ExitCode.TIMEOUT,
        actors.ActorNotFound: ExitCode.NOT_FOUND,
        actors.NodeUnreachable: ExitCode.UNREACHABLE,
    }
    return codes.get(type(error)) or _code_by_class(error)


def _code_of_call(error: BaseException) -> ExitCode:
    """Return the exit code for the error of a call of a flow."""
    from holon_actors.runtime import outcomes  # noqa: PLC0415  # keeps startup fast

    is_input_check = outcomes.is_failed_check(error)
    return {
        outcomes.CallOutcome.INVALID_INPUT: ExitCode.USAGE,
        outcomes.CallOutcome.REJECTED: ExitCode.USAGE if is_input_check else ExitCode.FAILED,
        outcomes.CallOutcome.FAILED: ExitCode.FAILED,
        outcomes.CallOutcome.TIMED_OUT: ExitCode.FAILED,  # `--timeout` has errors of its own
        outcomes.CallOutcome.CANCELLED: ExitCode.FAILED,
    }[outcomes.outcome_of_error(error)]


def _code_by_class(error: BaseException) -> ExitCode:
    for classes, code in _table():
        if isinstance(error, classes):
            return code

    return _code_of_call(error)


def _table() -> Iterator[tuple[tuple[type[BaseException], ...], ExitCode]]:
    """Yield error classes with their exit codes.

    Each import is slow and happens only if no earlier row has matched, so the rows that need no
    import come first.
    """
    yield (KeyboardInterrupt, click.Abort), ExitCode.INTERRUPTED
    yield (errors.FlowTimedOut, attach_errors.NodeNotAnswering), ExitCode.TIMEOUT
    yield (attach_errors.NodeNotReached, attach_errors.NoSystem), ExitCode.UNREACHABLE
    yield (attach_errors.SystemsAmbiguous, errors.ClusterNotFound), ExitCode.NOT_FOUND
    yield (errors.InputMissing, errors.OutputRejected, click.FileError), ExitCode.NOT_FOUND
    yield (click.UsageError, ConfigError, errors.InputRejected), ExitCode.USAGE

    from holon_actors.flows import FlowLoadError  # noqa: PLC0415

    yield (FlowLoadError,), ExitCode.NOT_FOUND

    from holon_actors import mesh  # noqa: PLC0415

    yield (mesh.ServiceNotFound,), ExitCode.NOT_FOUND
    yield (mesh.NoHealthyEndpoint, mesh.ServiceOverloaded), ExitCode.UNREACHABLE
    yield (mesh.CallTimeout,), ExitCode.TIMEOUT

    from holon_actors import distributed  # noqa: PLC0415

    yield (distributed.JobNotFound,), ExitCode.NOT_FOUND
    yield (distributed.CoordinatorUnreachable, distributed.NoWorkers), ExitCode.UNREACHABLE
    yield (distributed.JobTimeout,), ExitCode.TIMEOUT
    yield (distributed.NotPartitionable, distributed.InputTooLarge), ExitCode.USAGE

    from holon_actors import durable  # noqa: PLC0415
    from holon_actors.actors.admin.errors import MessageRejected  # noqa: PLC0415

    yield (durable.StoreUnavailable,), ExitCode.UNREACHABLE
    yield (durable.KeyReused, durable.ValueTooLarge, MessageRejected), ExitCode.USAGE

    from holon_actors.durable.admin import MessageNotFound  # noqa: PLC0415

    yield (errors.EntityTypeNotFound, MessageNotFound), ExitCode.NOT_FOUND

    from holon_actors import viz  # noqa: PLC0415

    yield (viz.NoSuchNode, viz.RecordingError), ExitCode.NOT_FOUND
    yield (viz.NotPaused, viz.StillRunning), ExitCode.USAGE

    from holon_actors.integrations.consuming.letters import (  # noqa: PLC0415
        LetterNotFound,
    )

    yield (LetterNotFound,), ExitCode.NOT_FOUND
