"""Finds the one call of a job whose flow is a plain function, without running a `Program`."""

from __future__ import annotations

from contextvars import Context
from types import NoneType, UnionType
from typing import Any, NamedTuple, Union, get_args, get_origin

from holon_actors.durable.codec import input_digest, values
from holon_actors.durable.replay.calls import Call, Place, Step
from holon_actors.durable.replay.compiling import only_step_of
from holon_actors.durable.replay.program import enter_job, key_of
from holon_actors.durable.rows import Head, JobInput
from holon_actors.flows import Flow
from holon_actors.flows.running import StepInfo, current_step

__all__ = ["SingleStep", "single_step_of"]

_ABSENT: Any = None  # the program, and the future for which its code waits
_CACHE = "_single_step"  # in a flow
_TYPES = (object, NoneType, bool, int, float, str, bytes, list, tuple, set, dict)
_BUILT_IN = (Any, None, ..., Union, UnionType, *_TYPES)


class SingleStep(NamedTuple):
    """The step whose result is that of the job, if its first attempt succeeds."""

    step: Step
    has_built_in_hints: bool

    def may_run_user_code(self, given: JobInput) -> bool:
        """Return whether reading an input may call the application's validators or classes."""
        has_validation = not (self.has_built_in_hints or values.is_validated(given.value))
        return has_validation or any(
            map(values.has_classes, filter(None, (given.value, given.context)))
        )

    def first_call(
        self, flow: Flow[Any, Any], head: Head, given: JobInput, context: Context
    ) -> Call | None:
        """Return the call that the job's program would make, in `context`. Returns None if the
        input has a fault, which the program then reports.
        """
        step = self.step
        try:
            value = context.run(values.load_input, given.value, flow)
            context.run(enter_job, head, given)
            digest = input_digest(step.flow, value)
        except BaseException:  # noqa: BLE001  # a validator may even call `sys.exit`
            return None
        place = Place(_ABSENT, head.nonce.hex())
        has_effects = not step.flow.meta.pure
        call = Call("step", step.name, digest, has_effects, place, _ABSENT, step, value, context)
        call.key = key_of(call)
        context.run(current_step.set, StepInfo(head.id, call.key.text, head.key))
        return call


def single_step_of(flow: Flow[Any, Any]) -> SingleStep | None:
    """Return the step of a function, or of a `retry` of one, unless it has to wait for limits."""
    known = vars(flow)
    if _CACHE not in known:
        step = only_step_of(flow)
        known[_CACHE] = step and SingleStep(step, _has_built_in_hints(step.flow))
    found: SingleStep | None = known[_CACHE]
    return found


def _has_built_in_hints(flow: Flow[Any, Any]) -> bool:
    body: Any = flow.body
    try:
        hints = body.contract.hints
    except Exception:  # noqa: BLE001  # an annotation is any expression
        return False
    return all(_is_built_in(hints[name]) for name in hints.keys() - {"return"})


def _is_built_in(hint: Any) -> bool:
    return (get_origin(hint) or hint) in _BUILT_IN and all(map(_is_built_in, get_args(hint)))
