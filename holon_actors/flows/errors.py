"""The errors of flows, named for what the caller does next.

An exception of the user's code is never wrapped or replaced: the caller gets it as it was raised,
and `failure_path` returns the node of the composition that raised it. The errors of loading a flow
from a file or module are in `loading_errors`.
"""

from typing import Self

from holon_actors.errors import ConfigError, HolonError, Rejected
from holon_actors.util.user_errors import add_note as add_note  # noqa: PLC0414
from holon_actors.util.wire_names import wire_named

_PATH_KEY = "_holon_flow_path"
_IS_FINAL = "holon_is_final"  # This attribute marks the errors of `final_error`.


@wire_named("holon_actors.flows.errors.FlowInputError")
class FlowInputError(HolonError, TypeError, ValueError):
    """The input is not valid for the flow. Correct the input; a retry cannot help.

    Attributes: `flow` (its name), `parameter` (its name, or None if the input as a whole is wrong)
    and `reason`. If several parameters are invalid, `others` has the errors of the rest.
    `kind` is "missing" if the input has named values but none for `parameter`, else "invalid".
    """

    # An error that an earlier release has sent or stored has no `kind`, and gets this default.
    kind = "invalid"
    # True if `flows.validate` has raised the error. Its reason is then meant for the caller.
    by_validate = False
    others: tuple[FlowInputError, ...] = ()

    def __init__(
        self, flow: str, parameter: str | None, reason: str, *, kind: str = "invalid"
    ) -> None:
        self.flow = flow
        self.parameter = parameter
        self.kind = kind
        self.reason = reason
        where = f", parameter {parameter!r}" if parameter else ""
        super().__init__(f"flow {flow!r}{where}: {reason}")


@wire_named("holon_actors.flows.errors.FlowOutputError")
class FlowOutputError(HolonError, ValueError):
    """A flow returned a value that the enclosing flow cannot use. Correct the flow.

    Attributes: `flow` (its name) and `reason`.
    """

    def __init__(self, flow: str, reason: str) -> None:
        self.flow = flow
        self.reason = reason
        super().__init__(f"flow {flow!r}: {reason}")


@wire_named("holon_actors.flows.errors.FlowTimeout")
class FlowTimeout(HolonError, TimeoutError):
    """A flow took longer than `flows.timeout` or `@flow(timeout=...)` allows, or no event came
    within the `timeout` of `flows.wait_for_event` or `flows.wait_for_any`.

    Attributes: `flow` (the name of the flow or wait) and `seconds` (the limit).
    """

    def __init__(self, flow: str, seconds: float) -> None:
        self.flow = flow
        self.seconds = seconds
        super().__init__(f"flow {flow!r} took longer than {seconds:g} s")


@wire_named("holon.ResourceError")
class ResourceError(HolonError, RuntimeError):
    """A resource failed to open or to close, or its generator did not yield exactly once.

    Attributes: `flow` and `resource` (their names) and `reason`. `__cause__` is the exception that
    the resource raised.
    """

    def __init__(self, flow: str, resource: str, reason: str) -> None:
        self.flow = flow
        self.resource = resource
        self.reason = reason
        # A resource that an engine opens for all its flows has no flow to name.
        of_flow = f"flow {flow!r}, " if flow else ""
        super().__init__(f"{of_flow}resource {resource!r}: {reason}")


@wire_named("holon_actors.flows.errors.NotAFlow")
class NotAFlow(HolonError, TypeError):
    """An object that is neither a flow nor callable was given where a flow is needed."""


def failure_path(error: BaseException) -> str | None:
    """Return the path of the node that raised `error`, such as `pipe[1]/parallel.a/slug`.

    Returns None if the error did not come through a composition.
    """
    path = error.__dict__.get(_PATH_KEY)
    return path if isinstance(path, str) else None


def set_failure_path(error: BaseException, path: str | None) -> None:
    """Record `path` on `error`. Bypasses `__setattr__`, which frozen errors reject."""
    error.__dict__[_PATH_KEY] = path


def mark_in_flow(error: BaseException) -> None:
    """Note that a running flow has raised `error`, so that Holon does not take it for a refusal of
    the call itself.
    """
    if isinstance(error, HolonError) and not isinstance(error, Rejected):
        vars(error)["in_flow"] = True  # a frozen class rejects `setattr`


def is_in_flow(error: BaseException) -> bool:
    """Return whether `error` has the mark of `mark_in_flow`."""
    return vars(error).get("in_flow") is True


def mark_as_late(error: BaseException | None) -> None:
    """Mark a `FlowInputError` as *late*: it was raised after some of the flow had run, so the call
    may have had an effect. Other errors are left alone. See `runtime.outcomes`.
    """
    if isinstance(error, FlowInputError):
        mark_in_flow(error)


class Rounds:
    """Surrounds a loop that runs a flow again and again.

    The loop sets `has_run` after its first round. From then on, a `FlowInputError` that leaves the
    block is marked as late (see `mark_as_late`).
    """

    def __init__(self, *, has_run: bool = False) -> None:
        self.has_run = has_run

    def __enter__(self) -> Self:
        return self

    def __exit__(self, _: object, error: BaseException | None, __: object) -> None:
        if self.has_run:
            mark_as_late(error)


def final_error(text: str) -> ConfigError:
    """Return an error that nothing retries, because another attempt could do harm in silence."""
    error = ConfigError(text)
    setattr(error, _IS_FINAL, True)
    return error


def is_final(error: BaseException | None) -> bool:
    """Return whether `final_error` has made an error, also in another process."""
    return isinstance(error, ConfigError) and hasattr(error, _IS_FINAL)
