"""What follows from the end of one attempt: the result, another attempt, or an error.

Only the router next to a failure tries again. What it gives up is an error of the flow that called,
which no router above repeats: three layers with three attempts each would make 27 calls of one.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf
from typing import Literal

from holon_actors.mesh.balancing import HealthOutcome
from holon_actors.serving import Code

ATTEMPTS_MAX = 3  # of a call that may have run


@dataclass(frozen=True, slots=True)
class AttemptResult:
    """How an attempt ended.

    "answered" is the flow's result or error. After "not begun" the call can go elsewhere without
    harm. After "lost" the flow may have run. `retry_after` is the pause that the node has asked
    for. If that makes no sense, the end `is_final`: the call is not made again.
    """

    kind: Literal["answered", "not begun", "lost", "timed out"]
    reason: str
    outcome: HealthOutcome  # what the balancer learns of the endpoint
    retry_after: float | None = None
    is_final: bool = False


_Kind = Literal["answered", "not begun", "lost", "timed out"]
_OUTCOMES: dict[str, tuple[_Kind, HealthOutcome]] = {
    Code.OVERLOADED: ("not begun", HealthOutcome.REFUSED),
    Code.DRAINING: ("not begun", HealthOutcome.REFUSED),
    # The node has stopped serving the flow, and its news is on the way.
    Code.NOT_FOUND: ("not begun", HealthOutcome.IGNORED),
    Code.TIMED_OUT: ("timed out", HealthOutcome.FAILED),
    Code.CANCELLED: ("lost", HealthOutcome.FAILED),  # by the node, as it ended
    Code.FAILED: ("answered", HealthOutcome.ERRED),
    Code.OUTCOME_UNKNOWN: ("answered", HealthOutcome.ERRED),
    Code.INVALID_INPUT: ("answered", HealthOutcome.REJECTED),
    Code.REJECTED: ("answered", HealthOutcome.REJECTED),
    Code.KEY_IN_USE: ("answered", HealthOutcome.REJECTED),
    Code.KEY_REUSED: ("answered", HealthOutcome.REJECTED),
}


_DONE = AttemptResult("answered", Code.OK.value, HealthOutcome.SUCCEEDED)


def outcome_of(code: str, retry_after: float | None) -> AttemptResult:
    """Return what a node's answer means for the call. Codes of later versions are answers."""
    if code == _DONE.reason:
        return _DONE
    kind, outcome = _OUTCOMES.get(code, ("answered", HealthOutcome.SUCCEEDED))
    if retry_after is None:
        return AttemptResult(kind, code, outcome)
    if not 0 <= retry_after < inf:
        return AttemptResult(kind, code, outcome, is_final=True)
    return AttemptResult(kind, code, outcome, retry_after)


def may_retry(end: AttemptResult, lost: int, *, at_most_once: bool) -> bool:
    """True if the call may go to another endpoint, after `lost` attempts that may have run. For a
    lost or refused one the retry budget has to be asked too.
    """
    if end.kind == "not begun":
        return not end.is_final
    return end.kind == "lost" and lost < ATTEMPTS_MAX and not at_most_once
