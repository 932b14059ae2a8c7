"""The transitions of a job's `Head` while its code runs: its stop, its crashes and its failures.

The job's *owner*, the engine that has it in memory, makes these changes, and its next write stores
them. `JobRows` has the transitions that give a job an owner or take it away. A *record* holds one
call of the job's code, and a *replay* runs that code again.
"""

from collections.abc import Sequence

from holon_actors.persistence.rows.layouts import Head, JobRecord

# --- running ---


def note_code_runs(head: Head, now: float) -> None:
    """Note that the job's code is about to run. The job keeps the time of its first run."""
    if not head.started_at:
        head.started_at = now


def bind_version(head: Head, version: str | None) -> None:
    """Leave the job to engines with this version of its flow, even if it was submitted by name."""
    head.any_version = False
    head.version = version


def note_code_waits(head: Head, *, is_idle: bool, has_backoff: bool) -> None:
    """Note that the code cannot advance. Unless the job `is_idle`, its steps still have work."""
    head.status = "waiting" if is_idle else "running"
    head.has_backoff = has_backoff


def request_stop(head: Head, reason: str, *, overrides: bool = False) -> None:
    """Note that the job has to stop, as "cancelled" or for its "timeout". An earlier reason stands,
    unless this one `overrides` it.
    """
    if overrides or not head.stopping:
        head.stopping = reason


# --- crashes ---


def count_crash(head: Head) -> None:
    """Count the crash of the job's last owner, if that has crashed."""
    if head.has_crashed:
        head.crashes += 1


def suspect_code(head: Head) -> None:
    """Count a crash against the job's code before that runs, as a crash would write nothing."""
    head.code_crashes += 1


def clear_code(head: Head, *, has_run: bool) -> None:
    """Undo `suspect_code`. Code that `has_run` without a crash is cleared of earlier ones too."""
    if has_run:
        head.code_crashes = 0
    else:
        head.code_crashes -= 1


# --- failures ---


def name_causes(
    head: Head, causes: Sequence[JobRecord], replaced: Sequence[JobRecord] = ()
) -> None:
    """Store which records a `resume` has to repeat. `replaced` are those whose errors the code was
    handling when its cleanup failed.
    """
    if causes:
        first = causes[0]
        head.step_seq = first.seq
        head.step = None if first.kind == "stop" else first.name
        head.failed_seqs = [record.seq for record in causes] if len(causes) > 1 else None
    if replaced:
        head.replaced_seqs = [record.seq for record in replaced]


def name_paused_step(head: Head, step: str | None, record: JobRecord | None) -> None:
    """Store at which step the job has paused. A step that has never started has no record."""
    if record is not None:
        name_causes(head, [record])
    head.step = step
