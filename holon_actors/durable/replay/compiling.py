"""Compiles a flow for a job: functions become steps, and combinators run on the job's event loop.

Most combinators run their usual async code. Those that wait, act on whichever part finishes first
or repeat a part have their own code in `combinators.py`.

A *step* is the unit whose result is recorded: a plain function, with any `rate_limit`, `throttle`,
`memoize`, `batch` or `debounce` around it. Its callable does not run the function, but makes a call
and waits for the result. A `rate_limit` or `throttle` is a *pacer*, which the step passes before
its start is recorded. The function of a flow with `durable=True` is no step: it runs again in every
replay.

A *replay* runs a job's code again, and answers its calls from their *records* in the store. A
`Limit` allows a number of steps at once, and a `Permit` holds one of its *slots* (see `calls`).
"""

import math
from collections.abc import Iterator, Sequence
from typing import Any, NamedTuple

from holon_actors.durable.replay import combinators
from holon_actors.durable.replay.calls import (
    ChildCall,
    Limit,
    Permit,
    Step,
    StepCall,
    current_position,
    run_at,
)
from holon_actors.durable.replay.message_names import with_class_name
from holon_actors.errors import ConfigError
from holon_actors.flows import Flow, identity
from holon_actors.flows.calling.body import AsyncCall, Wiring, lift
from holon_actors.flows.calling.function_body import FunctionBody
from holon_actors.flows.calling.wiring import located
from holon_actors.flows.combinators.waiting import ChildBody, EventBody, SleepBody
from holon_actors.flows.durations import parse_rate
from holon_actors.flows.flow import goes_by_kind
from holon_actors.flows.injection.transactions import TransactionBody
from holon_actors.flows.meta import Isolation
from holon_actors.flows.requirements import stages_of
from holon_actors.persistence.codec import values

_MESSAGE = "_is_message"  # The attribute that `mark_as_message` sets on a flow.
_PACING = ("rate_limit", "throttle")
# A combinator of one of these kinds runs as one step, together with all that is in it.
_SINGLE_STEPS = (*_PACING, "memoize", "batch", "debounce")
# A pacer ignores priorities. So only as many steps wait within it as it lets start in this time.
# The others wait in front of it, for a limit that serves them by priority.
_PACED_AHEAD_S = 0.25
_PACED_MAX = 256  # At most this many steps wait within a pacer.


class _Inherited(NamedTuple):
    """The settings of a composition that apply to its steps."""

    isolation: Isolation | None = None
    at_most_once: bool = False


def compiled(flow: Flow[Any, Any]) -> AsyncCall:
    """Return a callable that applies a flow within a job. Raises `ConfigError` for a generator."""
    cached: AsyncCall | None = flow.__dict__.get("_durable")
    if cached is None:
        _check_parts(flow)
        call = _compile(flow, _Inherited())
        cached = flow.__dict__["_durable"] = combinators.keeping_events(flow, call)
    return cached


def reject_key_limits(flow: Flow[Any, Any]) -> None:
    """Raise `ConfigError` if a flow that is used as a step has limits that only a job can have."""
    meta = flow.meta
    if meta.key_concurrency is not None or meta.key_rate is not None:
        option = "key_rate" if meta.key_concurrency is None else "key_concurrency"
        raise ConfigError(
            f"flow {meta.name!r} has {option}, which limits its jobs, but is used as a step: give"
            " the option to the job's own flow, or call this one through flows.child"
        )


def _check_parts(flow: Flow[Any, Any]) -> None:
    """Raise `ConfigError` if any part of a flow has a limit that only a job can have."""
    for part in flow.body.parts:
        if not isinstance(flow.body, ChildBody) and part.flow is not _with_same_options(flow):
            reject_key_limits(part.flow)
        _check_parts(part.flow)


def _with_same_options(flow: Flow[Any, Any]) -> Flow[Any, Any] | None:
    """Return the inner flow if `flow` only wraps it for the option `on_error`, `retries` or
    `timeout`, and otherwise None. The inner flow has the same options as its wrapper.
    """
    is_layer = flow.body.kind == "on_error" or flow.body.per_attempt is not None
    return flow.body.parts[0].flow if is_layer else None


def step_name(flow: Flow[Any, Any]) -> str:
    """Return the name in the records of a flow. An unnamed combinator has those of its parts."""
    name = flow.meta.name
    parts = flow.body.parts
    if name != flow.body.kind or not parts:
        return name
    return "|".join(step_name(part.flow) for part in parts)


def step_names_in(flow: Flow[Any, Any]) -> list[str]:
    """Return the names of the steps of a flow, without those that a durable function calls."""
    if _is_step(flow):
        return [step_name(flow)]
    names = []
    for part in flow.body.parts:
        names += step_names_in(part.flow)
    return list(dict.fromkeys(names))


def only_step_of(flow: Flow[Any, Any]) -> Step | None:
    """Return the step of a plain function, or of a `retry` of one, unless it has global limits."""
    inherited = _Inherited()
    if flow.body.kind == "retry" and not any(_limits_of(flow)):
        inherited = _inherited_by_parts(flow, inherited)
        flow = flow.body.parts[0].flow
    if not (isinstance(flow.body, FunctionBody) and _is_step(flow)):
        return None
    step = _step_of(flow, inherited)
    has_other_limits = len(step.limits) > 1 or any(limit.is_global for limit in step.limits)
    return None if has_other_limits or step.has_transaction else step


def _is_step(flow: Flow[Any, Any]) -> bool:
    body = flow.body
    if body.kind in _SINGLE_STEPS:
        return True
    return isinstance(body, FunctionBody) and not flow.meta.durable and flow is not identity


def _compile(flow: Flow[Any, Any], inherited: _Inherited) -> AsyncCall:
    """Return the callable of a flow in a job, without the checks and the cache of `compiled`."""
    body = flow.body
    if isinstance(body, SleepBody):
        return combinators.sleeping(body)
    if isinstance(body, EventBody):
        return combinators.waiting_for_event(body)
    if flow is identity or not (body.parts or isinstance(body, FunctionBody)):
        return lift(flow.compiled)
    if _is_step(flow):
        return _as_step(flow, inherited)

    inner = _with_same_options(flow)
    inner_rate = None if inner is None else inner.meta.global_rate
    if flow.meta.global_rate not in (None, inner_rate):
        raise ConfigError(
            f"flow {step_name(flow)!r} has global_rate, which limits the attempts of a step, but is"
            " a composition or a durable function: give the option to one of its steps"
        )

    if isinstance(body, ChildBody):
        call = _as_child(body.flow)
    elif isinstance(body, FunctionBody):
        if flow.meta.isolation in ("thread", "process"):
            raise ConfigError(
                f"flow {flow.meta.name!r} has durable=True and isolation={flow.meta.isolation!r}: a"
                " durable function only calls its steps, so give the isolation to those"
            )
        call = body.asynchronous(Wiring(flow.label, []))
    else:
        below = _inherited_by_parts(flow, inherited)
        calls = [
            located(_compile(part.flow, below), flow, part, is_async=True) for part in body.parts
        ]
        call = combinators.combined(flow, calls, step_name(flow))
    limits = tuple(_limits_of(flow))
    return _limited(call, limits) if limits else call


def _inherited_by_parts(flow: Flow[Any, Any], inherited: _Inherited) -> _Inherited:
    """Return the settings that a composition passes on to its parts."""
    isolation: Isolation | None = flow.settings.isolation
    if isolation == "auto":
        isolation = inherited.isolation
    # A composition also has `at_most_once` if only one of its parts has it. The other parts do not
    # inherit it then.
    is_from_part = any(part.flow.meta.at_most_once for part in flow.body.parts)
    is_own = flow.meta.at_most_once and not is_from_part
    return _Inherited(isolation, inherited.at_most_once or is_own)


def global_limits_of(flow: Flow[Any, Any]) -> Iterator[Limit]:
    """Yield the `global_concurrency` and the `global_rate` of a flow, not those of its parts."""
    size = flow.meta.global_concurrency
    if size is not None:
        name = step_name(flow)
        yield Limit(name, size, f"global_concurrency of {name}", True, step_name=name)
    if flow.meta.global_rate is not None:
        name = step_name(flow)
        rate = parse_rate(flow.meta.global_rate)
        yield Limit(("rate", name), rate.starts, f"global_rate of {name}", True, rate, name)


def _limits_of(flow: Flow[Any, Any]) -> Iterator[Limit]:
    """Yield the limits on the concurrency of a flow itself, without rates."""
    if flow.body.per_attempt is not None:
        return  # The limits of such a flow apply to each attempt, so that a backoff holds no slot.
    size = flow.meta.global_concurrency
    limit = flow.settings.limit
    # A `max_concurrency` is left out unless it is below the `global_concurrency`. Steps would
    # otherwise wait for the local limit, where other engines cannot see that they wait.
    if limit is not None and (size is None or limit.most < size):
        yield Limit(limit.token, limit.most, f"max_concurrency of {step_name(flow)}")
    yield from (shared for shared in global_limits_of(flow) if shared.rate is None)


def _pacing_limit(name: str, pacing: Sequence[Flow[Any, Any]]) -> Limit | None:
    """Return the limit in front of the pacers of a step."""
    if not pacing:
        return None
    bodies: list[Any] = [pacer.body for pacer in pacing]
    slowest = max(bodies, key=lambda body: body.distance_s)
    size = math.ceil(_PACED_AHEAD_S / max(slowest.distance_s, _PACED_AHEAD_S / _PACED_MAX))
    # A pacer with a store may be rebuilt for each call, so it is identified by its name.
    key = tuple(getattr(body, "name", "") or body for body in bodies)
    return Limit(key, size, f"{slowest.kind} of {name}")


def _limited(call: AsyncCall, limits: tuple[Limit, ...]) -> AsyncCall:
    """Return the callable of a composition whose steps share one permit for each limit."""

    async def run(value: Any) -> Any:
        position = current_position.get()
        held = {permit.limit.key for permit in position.permits}
        permits = [Permit(limit) for limit in limits if limit.key not in held]
        try:
            inside = position._replace(permits=(*position.permits, *permits))
            return await run_at(inside, call, value)
        finally:
            position.program.unused += permits

    return run


def _as_step(flow: Flow[Any, Any], inherited: _Inherited) -> AsyncCall:
    """Return the callable of a step, which requests the step and waits for its result."""
    step = _step_of(flow, inherited)
    has_effects = not flow.meta.pure
    values.allow_flow(flow)

    async def run(value: Any) -> Any:
        program = current_position.get().program
        message_class = program.message_names.class_of(step, value) if step.is_message else None
        if message_class is not None:
            value = with_class_name(value, message_class.python_name)
        digest = program.digest(step.name, flow, value)
        call = program.request(StepCall(step.name, digest, has_effects, step=step, value=value))
        if message_class is not None:
            call.message_class = [*message_class]
        return await program.result_of(call)

    return run


def _step_of(flow: Flow[Any, Any], inherited: _Inherited) -> Step:
    """Describe a flow as a `Step`: take off its pacers, and collect its limits and settings."""
    name = step_name(flow)
    inner = flow
    pacing = []
    while inner.body.kind in _PACING:
        pacing.append(inner)
        inherited = _inherited_by_parts(inner, inherited)
        inner = inner.body.parts[0].flow

    for part in _result_parts(inner):
        if isinstance(part.body, FunctionBody) and part.body.is_generator:
            raise ConfigError(
                f"flow {name!r} is a generator, whose items a durable job cannot record: return a"
                " list"
            )

    limits: list[Limit] = []
    for layer in (*pacing, inner):
        limits += _limits_of(layer)
    # The stages within a step cannot wait for global limits themselves, so the step does.
    for stage in stages_of(inner):
        limits += [limit for limit in _limits_of(stage) if limit.is_global]
    for stage in stages_of(flow):
        limits += [limit for limit in global_limits_of(stage) if limit.rate]

    isolation = inherited.isolation if inner.settings.isolation == "auto" else None
    if isolation == "inline" and inner.is_async:
        isolation = "loop"
    at_most_once = inherited.at_most_once or any(s.meta.at_most_once for s in stages_of(flow))
    unique_limits = tuple({limit.key: limit for limit in limits}.values())
    at_most_once = at_most_once and not flow.meta.pure
    return Step(
        name=name,
        flow=inner,
        pacing=tuple(pacing),
        isolation=isolation,
        limits=unique_limits,
        at_most_once=at_most_once,
        is_message=_MESSAGE in vars(flow),
        pacing_limit=_pacing_limit(name, pacing),
        has_transaction=isinstance(inner.body, TransactionBody),
    )


def mark_as_message(flow: Flow[Any, Any]) -> None:
    """Mark a step that sends a message with an id. As a cancellation cannot take that back, the
    step runs to its end, and is repeated if a crash interrupts it.
    """
    vars(flow)[_MESSAGE] = True


def _result_parts(flow: Flow[Any, Any]) -> Iterator[Flow[Any, Any]]:
    """Yield a flow, and the parts whose result is its result."""
    yield flow
    if flow.body.outcome is not None and flow.body.parts:
        yield from _result_parts(flow.body.parts[flow.body.outcome].flow)


def _as_child(flow: Flow[Any, Any]) -> AsyncCall:
    """Return the callable of `flows.child`, which requests a job and waits for its result."""
    name = flow.meta.name
    if goes_by_kind(flow) or name == "<lambda>":
        raise ConfigError(f"flows.child({flow!r}): a child job needs a flow with a name")
    values.allow_flow(flow)

    async def run(value: Any) -> Any:
        program = current_position.get().program
        digest = program.digest(name, flow, value)
        call = program.request(ChildCall(name, digest, has_effects=True, flow=flow, value=value))
        return await program.result_of(call)

    return run
