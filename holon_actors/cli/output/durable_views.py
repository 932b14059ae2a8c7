"""Formats the jobs of a store as text, for `holon jobs`: the list, the details and the check.

A *store* is the database of durable jobs, and a *step* is one call of a flow within such a job.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from holon_actors.cli.output.job_views import field_lines, time_text, took_s
from holon_actors.cli.output.reporting import counted, printable, shortened
from holon_actors.cli.output.table import table_text
from holon_actors.cli.output.terminal_text import json_line, visible
from holon_actors.durable import DurableJobDetails, JobInfo, StepInfo
from holon_actors.util.values.progress_values import shown_progress

if TYPE_CHECKING:
    from holon_actors.durable.admin import CheckReport, ErrorGroup


_STEPS_MAX = 200
_CELL_CHARS = 40
_WORD_CHARS = 16  # a narrow terminal may cut longer words
_VALUE_CHARS = 2_000
# On a narrow terminal, columns are dropped in this order until the table fits.
_LEFT_OUT_FIRST = ("priority", "took s", "steps", "accepted", "tags", "key", "progress")


def jobs_text(jobs: Sequence[JobInfo], progress: Sequence[Any], width: int | None) -> str:
    """Return a table without the columns that are empty, or for which `width` has no space."""
    rows = [
        {
            "id": job.id,
            "flow": job.flow,
            "key": shortened(job.key or "", _CELL_CHARS),
            "tags": shortened(", ".join(job.tags)),
            "status": job.status,
            "progress": shortened(str(shown_progress(value)), _CELL_CHARS),
            "steps": job.done,
            "priority": job.priority,
            "accepted": time_text(job.accepted_at),
            "took s": took_s(job),
            "retry at": "" if job.retry_at is None else time_text(job.retry_at),
            "error": shortened(job.error or job.last_error),
        }
        for job, value in zip(jobs, progress, strict=True)
    ]
    widths = _column_widths(rows)
    for name in _LEFT_OUT_FIRST:
        if width is not None and sum(widths.values()) > width:
            widths.pop(name, None)
    narrowed_rows = [{name: value for name, value in row.items() if name in widths} for row in rows]
    return table_text(narrowed_rows, of="jobs", width=width, whole=["id", "status"])


def errors_text(groups: Sequence[ErrorGroup]) -> str:
    """Return three lines for each group: its error, its jobs, and the filter that selects it."""
    lines = []
    for group in groups:
        counts = {"failed": group.failed, "paused": group.paused, "retrying": group.retrying}
        statuses = ", ".join(f"{count} {status}" for status, count in counts.items() if count)
        times = f"{time_text(group.first_at)} to {time_text(group.last_at)}"
        lines.append(f"{group.count:>6}  {group.flow}: {' '.join(group.error.split())}")
        lines.append(f"{'':6}  {statuses}; {times}; such as {group.example}")
        step = "" if group.step is None else f"step {group.step}; "
        raised = f"at {', '.join(group.lines)}; " if group.lines else ""
        lines.append(f"{'':6}  {step}{raised}--cause {group.cause}")
    return "\n".join(map(visible, lines)) or "(no failed, paused or retrying jobs)"


def _column_widths(rows: Sequence[dict[str, Any]]) -> dict[str, int]:
    """Return the width that each column with a value needs, with its margin."""
    widths: dict[str, int] = {}
    for row in rows:
        for name, value in row.items():
            if value == "":
                continue
            text = str(value)
            if name in ("id", "accepted", "retry at"):
                needed = len(text)
            else:  # the cell can wrap at spaces
                longest_word = max(map(len, text.split()), default=0)
                needed = min(longest_word, _WORD_CHARS)
            widths[name] = max(widths.get(name, 0), len(name) + 3, needed + 3)
    return widths


def details_text(
    details: DurableJobDetails, result: Any, width: int | None, *, is_suspended: bool
) -> str:
    """Return what is known of a job. `result` counts if it is done."""
    job = details.info
    took = None if job.finished_at is None else f"{took_s(job)}s"
    error = job.error if job.error and job.error != details.reason else None
    result_text = shortened(json_line(result), _VALUE_CHARS) if job.status == "done" else None
    values = [
        ("id", job.id),
        ("flow", f"{job.flow} (suspended)" if is_suspended else job.flow),
        ("version", details.version),
        ("key", job.key),
        ("tags", ", ".join(job.tags) or None),
        ("status", job.status),
        ("progress", str(shown_progress(details.progress)) or None),
        ("reason", details.reason),
        ("step", details.step),
        ("priority", job.priority),
        ("accepted", time_text(job.accepted_at)),
        ("took", took),
        ("engine", details.engine),
        ("parent", details.parent),
        ("fork of", details.forked_from),
        ("from key", details.submitted_by),
        ("caller", details.caller),
        ("error", error),
        ("retry", _retry_text(job)),
        ("input", shortened(json_line(details.input), _VALUE_CHARS)),
        ("result", result_text),
    ]
    lines = list(field_lines(values))
    hidden = len(details.steps) - _STEPS_MAX
    if hidden > 0:
        lines.append(f"({hidden} earlier steps: --json shows all)")
    steps = [_step_row(step) for step in details.steps[-_STEPS_MAX:]]
    lines.append(table_text(steps, of="steps", width=width))
    for event in details.invalid_events:
        value = shortened(json_line(event.value), 200)
        sent_at = time_text(event.sent_at)
        lines.append(
            printable(f"invalid event {event.name!r} at {sent_at}: {value}: {event.error}")
        )
    for unread in details.unread_events:
        value = shortened(json_line(unread.value), 200)
        sent_at = time_text(unread.sent_at)
        lines.append(printable(f"unread event {unread.name!r} at {sent_at}: {value}"))
    return "\n".join([*lines, *map(visible, details.traceback.splitlines())])


def _retry_text(job: JobInfo) -> str | None:
    if job.retry_at is None:
        return None
    return f"at {time_text(job.retry_at)}, after {job.last_error or 'an error'}"


def _step_row(step: StepInfo) -> dict[str, Any]:
    is_due = step.due_at is not None and step.status in ("waiting", "failed")
    optional = {
        "due": time_text(step.due_at or 0.0) if is_due else None,
        "child": step.child,
        "error": shortened(step.error, 200),
    }
    duration_s = step.finished_at
    if step.finished_at:
        duration_s = round(max(step.finished_at - step.started_at, 0.0), 3)
    return {
        "step": step.name,
        "kind": step.kind,
        "status": step.status,
        "attempts": step.attempts,
        "started": time_text(step.started_at),
        "took s": duration_s,
    } | {name: value for name, value in optional.items() if value}


def check_text(report: CheckReport) -> str:
    """Return a line for each job that would not continue, and a summary."""
    lines = [
        visible(f"{job.id} ({job.flow}, {job.status}): {job.reason}: {job.detail}")
        for job in report.problems
    ]
    results = sum(job.reason == "result-unreadable" for job in report.problems)
    verdicts = [f"{len(lines) - results} would not continue"] if len(lines) > results else []
    if results:
        verdicts.append("some results of finished jobs would be refused")
    verdict = ", and ".join(verdicts) or "no problems"
    return "\n".join([*lines, f"checked {counted(report.checked, 'unfinished job')}: {verdict}"])
