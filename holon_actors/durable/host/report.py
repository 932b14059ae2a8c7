"""Logs and counts what happens to the jobs of an engine."""

from __future__ import annotations

import logging
from collections import Counter

from holon_actors.durable.codec import load_error
from holon_actors.durable.replay import Pause, Step
from holon_actors.durable.rows import Event, Head, Outcome
from holon_actors.errors import Rejected

__all__ = ["Report"]

_log = logging.getLogger("holon_actors.durable")


class Report:
    """The counts of one engine since its start."""

    def __init__(self) -> None:
        self.finished: Counter[tuple[str, str]] = Counter()  # by flow and status
        self.paused: Counter[tuple[str, str]] = Counter()  # by flow and reason
        self.invalid_events: Counter[str] = Counter()  # by flow
        self.missed: Counter[str] = Counter()  # by schedule
        self._mislabelled: set[str] = set()

    def job_unloaded(self, head: Head, outcome: Outcome | None) -> None:
        """Note a job that has finished or paused."""
        if head.status == "paused":
            self.paused[head.flow, head.pause_reason or ""] += 1
            _log.warning("job %r is paused (%s): %s", head.id, head.pause_reason, head.error)
        elif head.stopped_at is not None:
            self.finished[head.flow, head.status] += 1
            if head.status == "failed" and outcome is not None:
                is_expected = isinstance(load_error(outcome.data), Rejected)
                level = logging.INFO if is_expected else logging.WARNING
                _log.log(level, "job %r of flow %r has failed: %r", head.id, head.flow, head.error)

    def skipped_cleanup(self, head: Head, pause: Pause) -> None:
        """Note a job that was cancelled while it was paused, and has paused again."""
        _log.warning("job %r stops without running its cleanup: %s", head.id, pause.detail)

    def interrupted(self, head: Head, step: Step, error: BaseException) -> None:
        """Note a step that a signal has interrupted."""
        _log.warning("job %r: a signal has interrupted step %r: %r", head.id, step.name, error)

    def check_labels(self, step: Step, head: Head, labels: frozenset[str]) -> None:
        """Warn once of a step that a durable function calls on an engine without its labels."""
        missing_labels = ", ".join(sorted(set(step.flow.meta.requires) - labels))
        if missing_labels and step.name not in self._mislabelled:
            self._mislabelled.add(step.name)
            _log.warning(
                "step %r requires %s, but runs on an engine without that: give `requires` to the"
                " durable function %r, or call the step through flows.child",
                step.name,
                missing_labels,
                head.flow,
            )

    def continued(self, head: Head) -> None:
        """Note a paused job that matches this engine's code."""
        _log.info("job %r matches the code of this engine, and continues", head.id)

    def missed_times(self, schedule: str, number: int, reason: str) -> None:
        """Note times of a schedule that never get a job."""
        self.missed[schedule] += number
        _log.warning("schedule %r skips %d missed time(s): %s", schedule, number, reason)

    def unread_event(self, head: Head, event: Event) -> None:
        """Note a job that has finished with an event in its inbox."""
        _log.warning(
            "job %r has finished without receiving event %r: `describe` shows its unread events",
            head.id,
            event.name,
        )

    def invalid_event(self, head: Head, event: Event) -> None:
        """Note an event that was rejected as invalid."""
        self.invalid_events[head.flow] += 1
        _log.warning(
            "job %r: event %r is rejected as invalid: %r", head.id, event.name, event.error
        )
