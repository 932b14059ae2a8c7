"""The options `retries`, `retry_on` and `timeout` of `flow`.

Each option becomes a *layer*, a combinator around the flow. For example,
`flow(f, retries=2, timeout=5, on_error=h)` is built like `on_error(retry(timeout(f)), h)`.

Every layer has the metadata of `f`, so that the whole has the name and description of `f`. Only `f`
itself has the isolation and the concurrency limits, which therefore apply to each attempt. To
change an option, the layers are taken off and built again.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, replace
from typing import Any, ClassVar

from holon_actors.errors import ConfigError
from holon_actors.flows.calling.body import Body
from holon_actors.flows.calling.function_body import FunctionBody
from holon_actors.flows.combinators.failure import HandledBody, RetryBody, handled, retry_policy
from holon_actors.flows.combinators.timing import TimeoutBody
from holon_actors.flows.durations import seconds_of
from holon_actors.flows.flow import AnyFlow, Flow, build, goes_by_kind
from holon_actors.flows.retrying import check_retry_on
from holon_actors.flows.signatures.shape import is_generator
from holon_actors.flows.stages import NO_SETTINGS, attempt_of
from holon_actors.typed_values.setting_checks import check_integer


class _Layer(Body):
    """A combinator that counts as a part of the flow that it wraps, and not as a stage."""

    # This keeps layers out of the path of a failure. True says that the body extends the path
    # itself, and a layer never does.
    locates: ClassVar[bool] = True

    @property
    def per_attempt(self) -> AnyFlow:
        """The flow within all layers."""
        return attempt_of(self.parts[0].flow)

    @property
    def wrapped_function(self) -> Callable[..., Any] | None:
        """The function of that flow, if it has one."""
        return self.per_attempt.body.wrapped_function


@dataclass(frozen=True, eq=False, repr=False)
class RetriesOption(_Layer, RetryBody):
    """The body for `flow(retries=)`."""


@dataclass(frozen=True, eq=False, repr=False)
class TimeoutOption(_Layer, TimeoutBody):
    """The body for `flow(timeout=)`."""


def with_attempts(
    function: Any, options: Mapping[str, Any], change: Callable[[Any], AnyFlow]
) -> Any:
    """Return a flow of `function` with layers for `options`, and for the options that it already
    has.

    `change` gets the function or flow within the layers. It returns that as a flow, with the
    options that are no layers, such as `name`. Raises `ConfigError` if an option is invalid, or
    would have no effect.
    """
    attempt, present, handlers = _without_layers(function)
    layered = change(attempt)
    options = {**present, **options}
    _check_effect(layered, options)
    if "timeout" in options:
        limit_s = float(seconds_of("flow(timeout)", options["timeout"]))
        layered = _as_layer(TimeoutOption(layered, limit_s))
    if "retries" in options:
        retries = options["retries"]
        retry_on = options.get("retry_on", Exception)
        check_integer("flow(retries)", retries, 0)
        check_retry_on("flow(retry_on)", retry_on)
        layered = _as_layer(RetriesOption(layered, retry_policy(retries), retry_on))
    for handler in reversed(handlers):
        layered = handled(layered, handler)
    return layered


def _without_layers(function: Any) -> tuple[Any, dict[str, Any], list[AnyFlow]]:
    """Return the flow within the layers, the options that the layers stand for, and the `on_error`
    handlers, outermost first.
    """
    inner = function
    options: dict[str, Any] = {}
    handlers: list[AnyFlow] = []
    while isinstance(inner, Flow):
        body = inner.body
        match body:
            case HandledBody():
                handlers.append(body.handler)
            case RetriesOption():
                options |= {"retries": body.policy.max_retries, "retry_on": body.retry_on}
            case TimeoutOption():
                options["timeout"] = body.limit_s
            case _:
                break
        inner = body.flow
    if handlers and not options:
        # `handled` has moved the flow's settings to the outermost layer, so they are moved back.
        inner = build(inner.body, function.meta, function.settings)
    return inner, options, handlers


def _check_effect(attempt: AnyFlow, options: Mapping[str, Any]) -> None:
    """Raise `ConfigError` if the options could have no effect on this flow."""
    option_names = ", ".join(f"{name}=" for name in options)
    if attempt.meta.durable and isinstance(attempt.body, FunctionBody):
        reason = (
            "a durable function takes no such option; put it on its steps, or timeout= on the"
            " submit"
        )
    elif is_generator(attempt):
        reason = (
            "a generator runs while its items are read, so it cannot be retried or timed out; put"
            " the option on a flow that it calls, or return a list"
        )
    elif "retry_on" in options and "retries" not in options:
        reason = "without retries=, nothing is retried"
    else:
        return
    raise ConfigError(f"flow {attempt.meta.name!r} has {option_names}: {reason}")


def _as_layer(body: RetriesOption | TimeoutOption) -> Any:
    """Return the flow of a layer, with the metadata of the flow within it and no settings."""
    attempt = body.per_attempt
    if goes_by_kind(attempt) and not isinstance(attempt.body, FunctionBody):
        # An unnamed composition stays unnamed, so the layer goes by its own kind.
        meta = attempt.given_meta
        if meta is not None:
            meta = replace(meta, name=body.kind)
        return build(body, meta, NO_SETTINGS)
    layer = build(body, attempt.meta, NO_SETTINGS)
    layer.__dict__["_is_named_as_kind"] = attempt.meta.name == body.kind
    return layer
