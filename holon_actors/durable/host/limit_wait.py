"""Decides when a job whose steps only wait for a limit goes back to the store.

There it is on the *wait list* of that limit. It costs nothing, blocks no other job, and any engine
with a free slot can take it.
"""

from collections.abc import Callable, Iterable

from holon_actors.durable.claiming import LIMIT_WAIT_S
from holon_actors.durable.host.services import JobServices
from holon_actors.durable.replay import Limit
from holon_actors.persistence.connection import Cancellable
from holon_actors.persistence.rows import Head

# A job with more records stays in memory while it waits for a limit, unless it blocks other jobs.
# It would otherwise replay them all for each step.
RECORDS_TO_REPLAY = 200

# Waits for limits end at multiples of this time, so that the jobs' releases share a commit.
_RELEASE_INTERVAL_S = 0.05


class LimitWait:
    """The wait of one job. `wake` has the job call `check` again."""

    def __init__(self, services: JobServices, head: Head, wake: Callable[[], None]) -> None:
        self._services = services
        self._head = head
        self._wake = wake
        self._limit: Limit | None = None  # The limit that the job is waiting for.
        self._timer: Cancellable | None = None
        self._is_over = False  # True once the job has waited `LIMIT_WAIT_S` for that limit.

    def check(self, awaited_limits: Iterable[Limit | None]) -> str | None:
        """Return the name of the limit that all steps wait for, if that takes too long.

        `awaited_limits` has the limit of each step, or None if it waits for none. If those differ,
        this returns one of them only if the engine would otherwise take no other job of the flow.
        """
        limits = self._services.steps.limits
        awaited = set(awaited_limits)
        if awaited != {None}:
            # A slot that is reserved for the job is of a later limit. The holders of the awaited
            # limit may be waiting for that very slot.
            limits.free_reserved(self._head.id)
        limit = min(filter(None, awaited), key=lambda candidate: candidate.name, default=None)
        is_blocking = self._services.capacity.is_blocked(self._head.flow)
        is_undecided = len(awaited) > 1 and not is_blocking
        if None in awaited or is_undecided:
            limit = None
        if limit != self._limit:
            self._start(limit)
        if limit is None:
            return None
        # A job leaves at once if the limit is slow. But a job that has come back from a wait list
        # waits the full time, or it might never pass two limits in a row.
        is_hopeless = self._head.held_at is None and limits.is_slow(limit)
        return limit.name if self._is_over or is_hopeless else None

    def close(self) -> None:
        """Stop the timer."""
        self._start(None)

    def _start(self, limit: Limit | None) -> None:
        """Start to time the wait for another limit, or stop timing if `limit` is None."""
        if self._timer is not None:
            self._timer.cancel()
        self._limit = limit
        self._is_over = False
        self._timer = None
        if limit is not None:
            connection = self._services.connection
            delay_s = LIMIT_WAIT_S + -connection.local_time() % _RELEASE_INTERVAL_S
            self._timer = connection.call_later(delay_s, self._on_timer, self._services.context)

    def _on_timer(self) -> None:
        self._is_over = True
        self._wake()
