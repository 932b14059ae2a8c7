"""Says why a job does not finish."""

from __future__ import annotations

from holon_actors.durable.client import JobStore
from holon_actors.durable.testing.errors import JobStuck
from holon_actors.jobs import FINISHED, JobNotFound

__all__ = ["stuck_error"]

_REASONS_MAX = 5


async def stuck_error(jobs: JobStore, job_id: str, skips: int) -> JobStuck:
    """Return the error for a job. `skips` is the number of skips in vain, or 0 without a timer."""
    reasons: list[str] = []
    pending = [job_id]
    while pending and len(reasons) < _REASONS_MAX:
        try:
            details = await jobs.describe(pending.pop(0))
        except JobNotFound:
            continue
        info = details.info
        who = "it" if info.id == job_id else f"its child {info.id!r}"
        open_steps = [step for step in details.steps if step.status in ("waiting", "running")]
        pending += [step.child for step in open_steps if step.child]
        if info.status in FINISHED:
            continue
        if details.reason:
            reasons.append(f"{who} is {info.status} ({details.reason})")
        elif not details.steps:
            reasons.append(f"{who} has not started")
        for step in open_steps:
            if step.kind == "event":
                reasons.append(f"{who} waits for the event {step.name!r}, which was not sent")
            elif step.kind != "child":
                reasons.append(f"{who} waits in {step.name!r}")
        invalid = details.invalid_events
        reasons += [f"{who} has rejected an event {each.name!r}: {each.error}" for each in invalid]
    when = f"within {skips:,} skips of the clock" if skips else "and no timer is left"
    why = "; ".join(reasons[:_REASONS_MAX]) or "it waits for a backoff or a limit"
    return JobStuck(f"job {job_id!r} has not finished{'' if skips else ','} {when}: {why}")
