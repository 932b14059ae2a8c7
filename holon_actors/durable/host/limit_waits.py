"""Decides when a job that only waits for a limit goes back to the store.

There it costs nothing, blocks no other job, and any engine with a free slot can take it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable

from holon_actors.durable.claiming import PATIENCE_S
from holon_actors.durable.host.services import JobServices
from holon_actors.durable.host.step_run import StepRun

__all__ = ["RECORDS_TO_REPLAY", "LimitWait"]

RECORDS_TO_REPLAY = 200  # a job with more stays in memory, as it would replay them for each step


class LimitWait:
    """The wait of one job. `wake` has the job call `check` again."""

    def __init__(self, services: JobServices, wake: Callable[[], None]) -> None:
        self._services = services
        self.is_over = False
        self._wake = wake
        self._timer = services.connection.loop.call_later(
            PATIENCE_S, self._on_timer, context=services.context
        )

    def check(self, steps: Iterable[StepRun]) -> str | None:
        """Return the name of the limit that all these steps wait for, if that takes too long."""
        limit, *others = {step.awaited_limit for step in steps}
        if limit is None or others:
            return None
        return limit.name if self.is_over or self._services.steps.limits.is_slow(limit) else None

    def close(self) -> None:
        """Stop the timer."""
        self._timer.cancel()

    def _on_timer(self) -> None:
        self.is_over = True
        self._wake()
