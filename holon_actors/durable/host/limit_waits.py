"""Decides when a job that only waits for a limit goes back to the store.

There it costs nothing, blocks no other job, and any engine with a free slot can take it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from holon_actors.durable.claiming import PATIENCE_S
from holon_actors.durable.connection import Cancellable
from holon_actors.durable.host.services import JobServices
from holon_actors.durable.host.step_run import StepRun
from holon_actors.durable.replay import Limit
from holon_actors.durable.rows import Head

__all__ = ["RECORDS_TO_REPLAY", "LimitWait"]

# A job with more would replay them for each step. It leaves memory only if it blocks other jobs.
RECORDS_TO_REPLAY = 200


class LimitWait:
    """The wait of a job whose steps have not started. `wake` has the job call `check` again."""

    def __init__(self, services: JobServices, head: Head, wake: Callable[[], None]) -> None:
        self._services = services
        self._head = head
        self._wake = wake
        self._limit: Limit | None = None
        self._timer: Cancellable | None = None
        self._is_over = False

    def check(self, steps: Iterable[StepRun]) -> str | None:
        """Return the name of the limit that all these steps wait for, if that takes too long. Of
        several limits it returns one, if the engine would else take no other job of the flow.
        """
        limits = self._services.steps.limits
        awaited = {step.awaited_limit for step in steps}
        if awaited != {None}:
            # Its slot is of a limit that comes later, for which the holders of this one may wait.
            limits.free_reserved(self._head.id)
        limit = min(filter(None, awaited), key=lambda each: each.name, default=None)
        is_blocking = self._services.capacity.is_blocked(self._head.flow)
        if None in awaited or (len(awaited) > 1 and not is_blocking):
            limit = None
        if limit != self._limit:
            self._start(limit)
        if limit is None:
            return None
        # A job that was taken back waits the full time, or it might never pass two limits in a row.
        is_hopeless = self._head.held_at is None and limits.is_slow(limit)
        return limit.name if self._is_over or is_hopeless else None

    def close(self) -> None:
        """Stop the timer."""
        self._start(None)

    def _start(self, limit: Limit | None) -> None:
        if self._timer is not None:
            self._timer.cancel()
        self._limit = limit
        self._is_over = False
        self._timer = None
        if limit is not None:
            self._timer = self._services.connection.call_later(
                PATIENCE_S, self._on_timer, self._services.context
            )

    def _on_timer(self) -> None:
        self._is_over = True
        self._wake()
