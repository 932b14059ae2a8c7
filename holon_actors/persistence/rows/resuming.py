"""Decides what `resume` repeats in a failed or paused job, and whether that needs `force`.

A resumed job is replayed from its records, so it would fail again in the same way. `Resumption`
therefore resets the records of the calls that have to run again:

- The *causes* are the records of the failures that the job's code has not recovered from.
- The *affected* records are the calls that the failure has cancelled, or whose errors the code
  never received.

Records of what ran after the failure become *exempt*: the replay need not make those calls again,
as the code may now take another path.

`force` is needed if a step with `idempotent=False` could run twice, or if a step ran after the
failure and may have undone earlier steps.

A *record* holds one call of the job's code and its result. Its `seq` says when the call started,
and its `order` when the code received the result. *Cleanup* is the calls in `except` and `finally`
blocks. A *backoff* is the wait between two attempts of a `retry`. A job with a key needs a *place*,
which counts for `key_concurrency`.
"""

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from holon_actors.errors import ConfigError
from holon_actors.persistence.rows import keys
from holon_actors.persistence.rows.job_rows import CLOCKS_DIFFER_S, JobRows
from holon_actors.persistence.rows.layouts import Head, JobRecord

# The kinds of the records of an expired `timeout`, and of the cancellation of the whole job.
_TIME_LIMITS = ("timeout", "stop")


class Exhaustion(NamedTuple):
    """How a `retry` has used up its attempts. Its last backoff stores this."""

    # The number of the record whose error the `retry` has raised. If no call has failed, it is the
    # number of the backoff itself.
    cause: int
    uncounted: int  # What `JobRecord.uncounted` becomes in a `resume`.
    order: int | None  # The `order` of the last result that the code had received.
    at: float | None  # the time of that result

    def as_cause(self, backoff: JobRecord) -> JobRecord:
        """Return a record that stands for an error that a durable function has raised itself."""
        record = JobRecord.without_call(seq=backoff.seq, kind="backoff", name=backoff.name, at=0.0)
        record.order = self.order
        record.finished_at = self.at
        record.is_cleanup = backoff.is_cleanup
        return record


class Resumption:
    """The `resume` of one job. Raises `ConfigError` if it is not possible, or only with `force`.

    Its *causes* are the records from whose failures the code has not recovered.
    """

    def __init__(self, job: JobRows, records: Sequence[JobRecord], *, force: bool) -> None:
        head = job.head
        if head.status in ("done", "cancelled"):
            raise ConfigError(
                f"job {head.id!r} is {head.status}: only failed and paused jobs resume"
            )
        self.job = job
        self._records = records
        self._force = force

        by_seq: dict[int | None, JobRecord] = {record.seq: record for record in records}
        cause_seqs: Sequence[int | None] = head.failed_seqs or [head.step_seq]
        self._causes = [by_seq[seq] for seq in cause_seqs if seq in by_seq]
        self._exhausted = {
            record: Exhaustion(*record.exhaustion[:4]) for record in records if record.exhaustion
        }
        self._causes += [
            exhaustion.as_cause(backoff)
            for backoff, exhaustion in self._exhausted.items()
            if exhaustion.cause == backoff.seq
        ]

        # These are the failures that the code was handling when its cleanup failed too.
        replaced = [by_seq[seq] for seq in head.replaced_seqs or () if seq in by_seq]
        forced = replaced if force else []
        self._keeps_stopping = self._decide_on_stop(forced)
        self._causes += [record for record in replaced if self._may_repeat_replaced(record)]

        self._affected = self._find_affected()
        # The records that are reset, so that their calls run again.
        self._repeated = dict.fromkeys(self._causes)
        self._repeated.update(
            (record, None) for record in self._affected if record.status == "failed"
        )
        if not force:
            self._check_without_force()

    def _decide_on_stop(self, replaced: list[JobRecord]) -> bool:
        """Return whether the job continues to stop after the `resume`.

        A cancelled job always does. A job that has timed out does so only if nothing but its
        cleanup has failed. Otherwise the record of its stop becomes a cause, so that it is reset.
        """
        head = self.job.head
        if head.stopping != "timeout" or head.status == "paused":
            return head.stopping is not None
        stop = next((record for record in self._records if record.kind == "stop"), None)
        if stop is None or stop in self._causes:
            return False
        if all(
            record.is_cleanup or record.failed_in_cleanup for record in (*self._causes, *replaced)
        ):
            return True
        self._causes.append(stop)
        return False

    def _may_repeat_replaced(self, record: JobRecord) -> bool:
        """Return whether to repeat a failure that the code was handling when its cleanup failed."""
        if self._keeps_stopping and not record.is_cleanup:
            return False
        if self._force:
            return True
        return (
            record.is_cleanup
            and not self._unsafe_to_repeat([record])
            and not self._later_effects(record)
        )

    def _find_affected(self) -> list[JobRecord]:
        """Return the calls that the failure has cancelled, or whose results it has left unused."""
        if not self._causes:
            return []
        since = min(map(self._failed_at, self._causes)) - CLOCKS_DIFFER_S
        affected = []
        for record in self._records:
            is_unused = record.order is None and record.status in ("cancelled", "failed")
            is_recent = (record.finished_at or 0.0) >= since
            is_needed = record.is_cleanup or record.failed_in_cleanup or not self._keeps_stopping
            if is_unused and is_recent and is_needed:
                affected.append(record)
        return affected

    def _failed_at(self, cause: JobRecord) -> float:
        if cause.kind == "stop":
            return self.job.head.deadline or 0.0
        return cause.finished_at or 0.0

    # --- force ---

    def _check_without_force(self) -> None:
        """Raise `ConfigError` if the job may be resumed only with `force`."""
        job = f"job {self.job.head.id!r}"
        advice = "resume it with force to run"
        unsafe = self._unsafe_to_repeat(list(self._repeated))
        if unsafe:
            raise only_with_force(
                f"{job}: step {unsafe[0].name!r} has idempotent=False and may have taken effect;"
                f" {advice} it again"
            )
        for record in self._affected:
            is_replaced = record.status == "cancelled" or record.failed_in_cleanup
            if record.child and is_replaced:
                self.check_replacement(record, "was cancelled")
        if not self._causes:
            return
        # Other branches continue after a failure. So any step after the first cause counts, but
        # after the other causes only cleanup does.
        later = self._later_effects(self._causes[0])
        earliest = min(self._causes, key=lambda record: record.order or float("inf"))
        later += [record for record in self._later_effects(earliest) if record.is_cleanup]
        if later:
            raise only_with_force(
                f"{job}: step {later[0].name!r} ran after the failure, and may have undone earlier"
                f" steps; {advice} the job anyway"
            )

    def check_replacement(self, record: JobRecord, why: str) -> None:
        """Raise `ConfigError` if a new job may replace the child of a record only with `force`."""
        is_wanted = record.is_cleanup or not self._keeps_stopping
        if record.at_most_once and is_wanted and not self._force:
            raise only_with_force(
                f"job {self.job.head.id!r}: child {record.name!r} {why}, and may have run steps"
                " with idempotent=False; resume it with force to run it again from its start"
            )

    def _later_effects(self, cause: JobRecord) -> list[JobRecord]:
        """Return the calls with side effects that started after a failure, except for other
        causes.
        """
        repeated = {
            record.key for record in self._causes if cause.is_cleanup or not record.is_cleanup
        }
        return [
            record
            for record in self._later([cause])
            if record.has_effects and record.key not in repeated
        ]

    def _later(self, causes: Sequence[JobRecord]) -> list[JobRecord]:
        """Return what has started after the code received one of these failures."""
        first = min((record.order for record in causes if record.order is not None), default=None)
        return [record for record in self._records if first is not None and record.seq > first]

    def _unsafe_to_repeat(self, repeated: list[JobRecord]) -> list[JobRecord]:
        """Return the steps with `idempotent=False` that may have run, and would run again."""
        if any(record.kind in (*_TIME_LIMITS, "sleep") for record in repeated):
            repeated = [
                *repeated,
                *(record for record in self._records if record.status == "cancelled"),
            ]
        return [record for record in repeated if record.at_most_once and record.may_have_run]

    # --- children ---

    @property
    def failed_children(self) -> dict[JobRecord, bool]:
        """The records of the failed child jobs that are repeated, each with whether that is at
        once.

        A child that has started after another failure is resumed only when the code gets there
        again. So are the children of a job with a key, which has to get its place back first.
        """
        later = set(self._later(self._causes))
        failed = (record for record in self._repeated if record.child and record.status == "failed")
        has_no_place = self.job.head.key is not None
        return {
            record: record not in later and (record.failed_in_cleanup or not has_no_place)
            for record in failed
        }

    @staticmethod
    def resumes_child(record: JobRecord, child: Head) -> bool:
        """Return whether a child in `failed_children` is resumed too. A cancelled child is replaced
        instead, but first it repeats any cleanup that has failed.
        """
        is_wanted = child.stopping != "cancelled" or record.failed_in_cleanup
        return child.status in ("failed", "paused") and is_wanted

    # --- changes ---

    def apply(self, children: Mapping[JobRecord, Head | None], now: float) -> None:
        """Put the job into the queue. `children` are those that are resumed or replaced at once."""
        job = self.job
        head = job.head
        exempt = self._later(self._causes) + self._affected
        for record in self._unsafe_to_repeat(list(self._repeated)):
            record.may_have_run = False
            job.save(record)
        for record in exempt:
            job.save(record)
        for record in self._repeated:
            if record.child and record.status == "failed" and record not in children:
                record.resume_with_force = self._force
            self._reset(record)
        for record in exempt:
            record.is_exempt = True
        self._renew_retries()

        for record, child in children.items():
            if child is None or (child.stopping == "cancelled" and child.status != "done"):
                record.status = "cancelled"  # A new child replaces that of a cancelled record.
                record.finished_at = now
                record.is_stopping = child is not None and _will_report(record, child)
            record.failed_in_cleanup = False
            record.resume_with_force = None

        if not self._keeps_stopping:
            head.stopping = None
            if head.timeout_s is not None and head.deadline is not None and head.deadline <= now:
                head.deadline = now + head.timeout_s
        head.is_forced = self._force
        head.crashes = head.code_crashes = 0
        if head.status == "failed":
            job.put(keys.outcome(head.id), None)
            job.put(keys.messages(head.id, head.nonce), None)
            job.put(keys.termination(head.id, head.nonce), None)
            if head.parent is not None:
                job.put(keys.messages(*head.parent) + head.nonce, None)
        job.enqueue(now)

    def _renew_retries(self) -> None:
        """Give each `retry` whose exhaustion has failed the job all its attempts again."""
        causes = {record.seq for record in self._causes}
        for backoff, exhaustion in self._exhausted.items():
            if exhaustion.cause in causes:
                backoff.uncounted = exhaustion.uncounted
            backoff.exhaustion = None
            self.job.save(backoff)

    def _reset(self, record: JobRecord) -> None:
        """Make the replay carry out the call of a record again."""
        if record.kind in _TIME_LIMITS:
            self.job.discard(record)
        elif record.status != "done" or record.kind == "sleep":
            record.status = "interrupted"
            record.error = ""
            record.crashes = 0
            record.order = record.finished_at = record.due = None
            record.is_exempt = record.is_inserted = False
            self.job.save_result(record, b"")


def share_places(child: Head, places: Sequence[str]) -> None:
    """Let a child that has no place share those of the ancestors that wait for it."""
    if child.key is None or not (child.parent or child.shared_places):
        return
    is_waiting = child.status == "queued" and child.owner is None and child.needs_place
    if child.status == "failed" or is_waiting:
        child.shared_places = sorted(set(places))


def _will_report(record: JobRecord, child: Head) -> bool:
    """Return whether a cancelled child has not finished, or is resumed."""
    if child.status == "failed":
        return record.failed_in_cleanup
    return child.status != "cancelled"


def only_with_force(message: str) -> ConfigError:
    """Return an error for which `needs_force` is True."""
    error = ConfigError(message)
    vars(error)["needs_force"] = True
    return error


def needs_force(error: ConfigError) -> bool:
    """Return whether the call that has raised an error would succeed with `force`."""
    return bool(vars(error).get("needs_force"))
