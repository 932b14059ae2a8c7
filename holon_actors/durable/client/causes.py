"""Finds the *cause* of a failed, paused or retrying job, which the jobs of one outage share.

A cause is a flow, its failed step, the lines that have raised, and the classes of the job's error
and of the *inner errors* within that (see `inner_errors`). Of their messages, only an HTTP status
counts, because one line raises both the 503 of an outage and the 402 of a declined card.

A job's own row, its *head*, has a copy of the inner errors and the lines, and so has the record of
a backoff. If they are long, or if Holon 0.6.0 has written the row, they are read from the stored
exception. A copy by a release before 0.15.0 has no lines.
"""

from collections.abc import Sequence
from contextlib import suppress
from hashlib import blake2b
from typing import NamedTuple

from holon_transports import CodecError

from holon_actors.durable.client.error_patterns import (
    PLACEHOLDER,
    class_and_status,
    is_group,
    pattern_of,
    step_pattern,
)
from holon_actors.errors import ConfigError
from holon_actors.persistence.codec import HANDLED, RAISED_AT, inner_errors
from holon_actors.persistence.connection import StoreConnection
from holon_actors.persistence.rows import Head, JobRecord, Outcome, Retry, keys, pack

RESUMABLE = ("failed", "paused")

# The exceptions of this many jobs are read at once. Each may have a megabyte.
_JOBS_IN_READ = 100


class Cause(NamedTuple):
    """Why a job has failed. Its errors are patterns: see `error_patterns`."""

    flow: str
    step: str | None
    headline: str
    inner_errors: list[str]
    lines: list[str]  # Each is FILE:LINE.

    @classmethod
    def of(cls, head: Head) -> Cause:
        """Return the cause of a job, after `look_up_inner_errors`."""

        def pattern(error: str) -> str:
            if error.startswith(HANDLED):
                # A handled error may be incidental, such as the miss of a cache. Its words would
                # then split an outage into single jobs.
                return HANDLED + class_and_status(error.removeprefix(HANDLED))
            # Holon's own errors quote the job's id, which need not have a digit.
            return pattern_of(error.replace(f"job {head.id!r}", f"job {PLACEHOLDER!r}"))

        headline = pattern(head.current_error) or "(not recorded)"
        entries = head.inner_errors or ()
        errors = [entry for entry in entries if not entry.startswith(RAISED_AT)]
        lines = {entry.removeprefix(RAISED_AT) for entry in entries if entry not in errors}
        inner_patterns = set(map(pattern, errors)) - {headline}
        step = _failed_step(head, has_inner_errors=bool(errors))
        if step is not None:
            step = step_pattern(step, " ".join([head.current_error, *errors]))
        return cls(head.flow, step, headline, sorted(inner_patterns), sorted(lines))

    @property
    def digest(self) -> str:
        """The value of the filter `cause` that selects the jobs with this cause."""
        inner_classes = sorted(set(map(class_and_status, self.inner_errors)))
        parts = (self.flow, self.step, class_and_status(self.headline), inner_classes, self.lines)
        return blake2b(pack(*parts), digest_size=12).hexdigest()


def has_cause(head: Head) -> bool:
    """Return whether a job has failed, is paused or is retrying."""
    return head.status in RESUMABLE or head.retry is not None


def _failed_step(head: Head, *, has_inner_errors: bool) -> str | None:
    if head.retry is None:
        return head.step
    for failure in head.retry.failures:
        if failure.error == head.retry.error or has_inner_errors:
            return failure.name
    return None


async def look_up_inner_errors(connection: StoreConnection, heads: Sequence[Head]) -> None:
    """Fill in `Head.inner_errors` where it is unknown, after `look_up_retries`."""
    unknown = []
    for head in heads:
        if head.retry is not None:
            head.inner_errors = head.retry.inner_errors
        if head.inner_errors is None and has_cause(head):
            unknown.append(head)
    for start in range(0, len(unknown), _JOBS_IN_READ):
        batch = unknown[start : start + _JOBS_IN_READ]
        row_keys = [key for head in batch for key in _exception_keys(head)]
        async with connection.time_limit():
            rows = await connection.get(row_keys)
        stored = {row.key: row.value for row in rows if row is not None}
        for head in batch:
            # One damaged row must not keep jobs out of a list.
            with suppress(ConfigError, CodecError):
                head.inner_errors = _stored_inner_errors(head, stored)


def _exception_keys(head: Head) -> list[bytes]:
    """Return the keys of the further rows that have the exception of a job."""
    if head.retry is None:
        return [keys.outcome(head.id)] if head.status == "failed" else []
    return [_result_key(head, record) for record in _sources_of(head.retry) if record.is_large]


def _stored_inner_errors(head: Head, stored: dict[bytes, bytes]) -> list[str]:
    if head.retry is None:
        outcome = stored.get(keys.outcome(head.id))
        return [] if outcome is None else inner_errors(Outcome.of(outcome).data)
    errors = []
    for record in _sources_of(head.retry):
        exception = stored.get(_result_key(head, record), record.inline)
        errors += inner_errors(exception, is_member=record.error != head.retry.error)
    return errors


def _sources_of(retry: Retry) -> list[JobRecord]:
    """Return the records that have the exception before a backoff, or the members of it."""
    if is_group(retry.error):
        return [*retry.failures]
    return [record for record in retry.failures if record.error == retry.error]


def _result_key(head: Head, record: JobRecord) -> bytes:
    return keys.results(head.id) + keys.number(record.seq)
