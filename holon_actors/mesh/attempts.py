"""Decides what follows from one attempt of a call: the result, another attempt, or an error.

An *attempt* sends the call to one node. If services call each other in a chain, only the router
whose own attempt has failed retries. If it gives up, the calling flow fails, and no router earlier
in the chain retries that: three layers with three attempts each would turn one call into 27.
"""

from dataclasses import dataclass
from math import inf
from typing import Literal

from holon_actors.mesh.balancing import HealthOutcome
from holon_actors.serving import Code

ATTEMPTS_MAX = 3  # A call is given up after this many attempts that may have run the flow.


@dataclass(frozen=True, slots=True)
class AttemptResult:
    """How an attempt ended.

    "answered" is the flow's result or error. After "not begun" the call can go elsewhere without
    harm. After "lost" the flow may have run. `retry_after` is the pause that the node has asked
    for. If that is invalid, the result `is_final`: the call is not retried.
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
    # The node has stopped serving the flow, and the router has not heard of that yet.
    Code.NOT_FOUND: ("not begun", HealthOutcome.IGNORED),
    Code.TIMED_OUT: ("timed out", HealthOutcome.FAILED),
    Code.CANCELLED: ("lost", HealthOutcome.FAILED),  # by the node, as it stopped
    Code.FAILED: ("answered", HealthOutcome.ERRED),
    Code.OUTCOME_UNKNOWN: ("answered", HealthOutcome.ERRED),
    Code.INVALID_INPUT: ("answered", HealthOutcome.REJECTED),
    Code.REJECTED: ("answered", HealthOutcome.REJECTED),
    Code.KEY_IN_USE: ("answered", HealthOutcome.REJECTED),
    Code.KEY_REUSED: ("answered", HealthOutcome.REJECTED),
}


_DONE = AttemptResult("answered", Code.OK.value, HealthOutcome.SUCCEEDED)


def outcome_of(code: str, retry_after: float | None) -> AttemptResult:
    """Return what a node's reply means for the call. Codes of later versions count as results."""
    if code == _DONE.reason:
        return _DONE
    kind, outcome = _OUTCOMES.get(code, ("answered", HealthOutcome.SUCCEEDED))
    if retry_after is None:
        return AttemptResult(kind, code, outcome)
    if not 0 <= retry_after < inf:
        return AttemptResult(kind, code, outcome, is_final=True)
    return AttemptResult(kind, code, outcome, retry_after)


def may_retry(end: AttemptResult, lost: int, *, at_most_once: bool) -> bool:
    """True if the call may go to another endpoint, after `lost` attempts that may have run. After a
    loss or an overload, the caller also checks the retry budget, which limits the share of repeated
    calls.
    """
    if end.kind == "not begun":
        return not end.is_final
    return end.kind == "lost" and lost < ATTEMPTS_MAX and not at_most_once
