"""Keeps a server answering when calls arrive faster than it can run them.

Take a flow that runs two calls a second, gets three, and has a timeout of 30 seconds. Its queue
grows until each call starts after 29.5 seconds, holds a slot for half a second, and times out. From
then on the server is fully busy, and answers nothing.

Such a call is *lost*: it has waited for over half of its timeout, and has then run out of time
while it ran. One burst or one stall loses calls too, and the calls behind those may well succeed.
So a flow is *overloaded* only once it has lost calls for a whole timeout. Each further loss then
rejects the calls that have waited for over half of their time, and leaves their slots to newer
ones. This needs no setting, no timer, and no guess of how long a call takes.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any
from weakref import WeakKeyDictionary

if TYPE_CHECKING:
    from holon_actors.flows import Flow
    from holon_actors.runtime.execution import Execution

# A call that has used more of its timeout has run out of time. The share is below 1, because a
# client's own timer fires a moment before the server's, and then cancels the call.
_RUN_OUT_SHARE = 0.9
# A call that has waited for more of its timeout is late.
_LATE_SHARE = 0.5
# An overload is over after this many timeouts without a loss. After a rejection, the queue of a
# flow with 115% of its capacity takes about that long to lose calls again.
_CALM_TIMEOUTS = 4


@dataclass(slots=True)
class _Losses:
    """A series of lost calls of one flow. Times are on the loop's clock."""

    first_at: float
    last_at: float
    is_overload: bool = False


class OverloadRule:
    """Decides which served calls of one engine are rejected while they wait."""

    def __init__(self) -> None:
        self._losses: WeakKeyDictionary[Flow[Any, Any], _Losses] = WeakKeyDictionary()

    def choose_rejected(
        self, ended: Execution[Any], started_at: float, now: float, live: Iterable[Execution[Any]]
    ) -> list[Execution[Any]]:
        """Return the calls to reject, now that a running call has timed out or was cancelled."""
        is_lost = (
            ended.attempts == 1
            and _used_share(ended, started_at) > _LATE_SHARE
            and _used_share(ended, now) > _RUN_OUT_SHARE
        )
        if not is_lost or not self._note_loss(ended, now):
            return []
        return [
            call
            for call in live
            if call.is_served
            and call.called is ended.called
            and call.number > ended.number
            and _has_only_waited(call)
            and _used_share(call, now) > _LATE_SHARE
        ]

    def _note_loss(self, lost: Execution[Any], now: float) -> bool:
        """Record a lost call, and return whether its flow is overloaded."""
        timeout_s = lost.timeout
        assert timeout_s is not None  # Only a call with a timeout can be lost.
        losses = self._losses.get(lost.called)
        # A new stall takes a whole timeout to lose its first call, so it starts a new series.
        gap_max_s = timeout_s
        if losses is not None and losses.is_overload:
            gap_max_s *= _CALM_TIMEOUTS
        if losses is None or now - losses.last_at > gap_max_s:
            losses = _Losses(now, now)
            self._losses[lost.called] = losses
        losses.last_at = now
        if now - losses.first_at >= timeout_s:
            losses.is_overload = True
        return losses.is_overload


def _has_only_waited(call: Execution[Any]) -> bool:
    """Return whether none of a call's code has run, so that its client can safely retry it."""
    is_queued = (call.waiting or call.parked) and not call.attempts
    return is_queued or call.has_begun is False


def _used_share(call: Execution[Any], now: float) -> float:
    """Return the share of its timeout that a call has used, or 0 if it has none."""
    return (now - call.submitted) / call.timeout if call.timeout else 0.0
