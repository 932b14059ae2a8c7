"""What follows from the end of one attempt: the result, another attempt, or an error.

Only the router next to a failure tries again. What it gives up is an error of the flow that called,
which no router above repeats: three layers with three attempts each would make 27 calls of one.
"""

from __future__ import annotations

from dataclasses import dataclass
from math import inf
from typing import Literal

from holon_actors.mesh.balancing import Outcome
from holon_actors.serving import Code

ATTEMPTS_MAX = 3  # of a call that may have run


@dataclass(frozen=True, slots=True)
class End:
    """How an attempt ended.

    "answered" is the flow's result or error. After "not begun" the call can go elsewhere without
    harm. After "lost" the flow may have run. `retry_after` is the pause that the node has asked
    for. If that makes no sense, the end `is_final`: the call is not made again.
    """

    kind: Literal["answered", "not begun", "lost", "timed out"]
    reason: str
    outcome: Outcome  # what the balancer learns of the endpoint
    retry_after: float | None = None
    is_final: bool = False


_Kind = Literal["answered", "not begun", "lost", "timed out"]
_OUTCOMES: dict[str, tuple[_Kind, Outcome]] = {
    Code.OVERLOADED: ("not begun", Outcome.REFUSED),
    Code.DRAINING: ("not begun", Outcome.REFUSED),
    # The node has stopped serving the flow, and its news is on the way.
    Code.NOT_FOUND: ("not begun", Outcome.IGNORED),
    Code.TIMED_OUT: ("timed out", Outcome.FAILED),
    Code.CANCELLED: ("lost", Outcome.FAILED),  # by the node, as it ended
    Code.FAILED: ("answered", Outcome.ERRED),
    Code.OUTCOME_UNKNOWN: ("answered", Outcome.ERRED),
    Code.INVALID_INPUT: ("answered", Outcome.REJECTED),
    Code.REJECTED: ("answered", Outcome.REJECTED),
    Code.KEY_IN_USE: ("answered", Outcome.REJECTED),
    Code.KEY_REUSED: ("answered", Outcome.REJECTED),
}


_DONE = End("answered", Code.OK.value, Outcome.SUCCEEDED)


def outcome_of(code: str, retry_after: float | None) -> End:
    """Return what a node's answer means for the call. Codes of later versions are answers."""
    if code == _DONE.reason:
        return _DONE
    kind, outcome = _OUTCOMES.get(code, ("answered", Outcome.SUCCEEDED))
    if retry_after is None:
        return End(kind, code, outcome)
    if not 0 <= retry_after < inf:
        return End(kind, code, outcome, is_final=True)
    return End(kind, code, outcome, retry_after)


def may_retry(end: End, lost: int, *, at_most_once: bool) -> bool:
    """True if the call may go to another endpoint, after `lost` attempts that may have run. For a
    lost or refused one the retry budget has to be asked too.
    """
    if end.kind == "not begun":
        return not end.is_final
    return end.kind == "lost" and lost < ATTEMPTS_MAX and not at_most_once
