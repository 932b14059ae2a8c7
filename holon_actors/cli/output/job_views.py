"""Formats the jobs of a coordinator as text, for `holon jobs`: rows, details, logs and traces.

The helpers for fields and times at the end also serve the views of a store.
"""

from collections.abc import Iterable, Iterator
from datetime import UTC, datetime
from typing import Any

from holon_actors.cli.output.reporting import printable
from holon_actors.cli.output.table import table_text
from holon_actors.cli.output.terminal_text import visible
from holon_actors.distributed import JobDetails, JobInfo, JobTrace, LogLine

# The details of a job end with this many of its log lines.
_LOG_SHOWN = 10
_YEAR_10000 = 253_402_300_800


def job_rows(jobs: Iterable[JobInfo]) -> Iterator[dict[str, Any]]:
    """Yield a row for each job."""
    for job in jobs:
        yield {
            "id": job.id,
            "flow": job.flow,
            "status": job.status,
            "tasks": _tasks(job),
            "priority": job.priority,
            "retries": job.retries,
            "accepted": time_text(job.accepted_at),
            "took s": took_s(job),
        }


def details_text(details: JobDetails) -> str:
    """Return what is known of a job."""
    job = details.info
    lines = [
        ("id", job.id),
        ("flow", job.flow),
        ("status", job.status),
        ("tasks", _tasks(job)),
        ("priority", job.priority),
        ("accepted", time_text(job.accepted_at)),
        ("took", None if job.finished_at is None else f"{took_s(job)}s"),
        ("error", job.error or None),
    ]
    log = map(log_text, details.log[-_LOG_SHOWN:])
    return "\n".join([*field_lines(lines), trace_text(details.trace), *log, *_traceback(details)])


def log_lines(details: JobDetails) -> list[str]:
    """Return the lines that a job's tasks have logged, and the traceback if one has failed."""
    return [*map(log_text, details.log), *_traceback(details)]


def _traceback(details: JobDetails) -> list[str]:
    return [visible(line) for line in details.traceback.splitlines()]


def trace_text(trace: JobTrace) -> str:
    """Return where the time of a job went, with its workers, the slowest first."""
    lines = [
        ("queueing", f"{trace.queued_s:.3f}s until the first task reached a worker"),
        ("running", f"{trace.running_s:.3f}s in total on all workers"),
        ("transfer", f"{trace.transfer_s:.3f}s in transit to and from the workers"),
        ("retries", f"{trace.retries} tasks that another worker had to take over"),
    ]
    rows = [
        {
            "worker": share.worker,
            "tasks": share.tasks,
            "running s": round(share.running_s, 3),
            "ms per task": round(1_000 * share.running_s / max(1, share.tasks), 3),
        }
        for share in trace.workers
    ]
    parts = list(field_lines(lines))
    if rows:
        parts.append(table_text(rows, of="workers"))
    return "\n".join(parts)


def log_text(line: LogLine) -> str:
    """Return a line that a task has logged."""
    place = f" at {line.worker}" if line.worker else ""  # the coordinator's lines have none
    return printable(f"{time_text(line.at)} {line.level} {line.logger}{place}: {line.text}")


def field_lines(values: Iterable[tuple[str, Any]]) -> Iterator[str]:
    """Yield a line for each name whose value is not None."""
    for name, value in values:
        if value is not None:
            yield f"{name:<10} {printable(str(value))}"


def _tasks(job: JobInfo) -> str:
    total = "?" if job.total is None else job.total
    return f"{job.done}/{total}"


def took_s(job: JobInfo) -> float | None:
    """Return the time from the submission of a job to its end."""
    return None if job.finished_at is None else round(job.finished_at - job.accepted_at, 3)


def time_text(seconds: float) -> str:
    """Return a Unix timestamp in UTC."""
    if seconds >= _YEAR_10000:
        return "after the year 9999"
    return f"{datetime.fromtimestamp(max(seconds, 0), UTC):%Y-%m-%d %H:%M:%S}Z"
