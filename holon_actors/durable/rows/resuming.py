"""Decides what `resume` repeats in a failed or paused job, and whether that needs `force`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from holon_actors.durable.rows import keys
from holon_actors.durable.rows.job_rows import CLOCKS_DIFFER_S, JobRows
from holon_actors.durable.rows.layouts import Head, JobRecord
from holon_actors.errors import ConfigError

_TIME_LIMITS = ("timeout", "stop")


class Exhaustion(NamedTuple):
    """How a `retry` has used up its attempts. Its last backoff stores this."""

    cause: int  # the record whose failure it has raised; the backoff itself if no call has failed
    uncounted: int  # see `JobRecord.uncounted`, for a `resume`
    order: int | None  # of the last result that the code had received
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
        numbers: Sequence[int | None] = head.failed_seqs or [head.step_seq]
        self._causes = [by_seq[seq] for seq in numbers if seq in by_seq]
        self._exhausted = {
            each: Exhaustion(*each.exhaustion[:4]) for each in records if each.exhaustion
        }
        self._causes += [
            exhaustion.as_cause(backoff)
            for backoff, exhaustion in self._exhausted.items()
            if exhaustion.cause == backoff.seq
        ]
        replaced = [by_seq[seq] for seq in head.replaced_seqs or () if seq in by_seq]
        self._keeps_stopping = self._decide_on_stop(replaced if force else [])
        self._causes += [each for each in replaced if self._may_repeat_replaced(each)]
        self._affected = self._find_affected()
        self._repeated = dict.fromkeys(self._causes)
        self._repeated.update((each, None) for each in self._affected if each.status == "failed")
        if not force:
            self._check()

    def _decide_on_stop(self, replaced: list[JobRecord]) -> bool:
        """Return whether the job remains cancelled. A timeout remains only for failed cleanup."""
        head = self.job.head
        if head.stopping != "timeout" or head.status == "paused":
            return head.stopping is not None
        stop = next((each for each in self._records if each.kind == "stop"), None)
        if stop is None or stop in self._causes:
            return False
        if all(each.is_cleanup or each.failed_in_cleanup for each in (*self._causes, *replaced)):
            return True
        self._causes.append(stop)
        return False

    def _may_repeat_replaced(self, record: JobRecord) -> bool:
        """Return whether to repeat a failure that the code was handling when its cleanup failed."""
        if self._keeps_stopping and not record.is_cleanup:
            return False
        return self._force or (
            record.is_cleanup and not self._unknown([record]) and not self._later_effects(record)
        )

    def _find_affected(self) -> list[JobRecord]:
        """Return the calls that the failure has cancelled, or whose results it has left unused."""
        deadline = self.job.head.deadline
        times = [deadline if each.kind == "stop" else each.finished_at for each in self._causes]
        if not times:
            return []
        since = min(each or 0.0 for each in times) - CLOCKS_DIFFER_S
        return [
            each
            for each in self._records
            if each.order is None and each.status in ("cancelled", "failed")
            if (each.finished_at or 0.0) >= since
            if each.is_cleanup or each.failed_in_cleanup or not self._keeps_stopping
        ]

    # --- force ---

    def _check(self) -> None:
        job = f"job {self.job.head.id!r}"
        advice = "resume it with force to run"
        if unknown := self._unknown(list(self._repeated)):
            raise only_with_force(
                f"{job}: step {unknown[0].name!r} has idempotent=False and may have taken effect;"
                f" {advice} it again"
            )
        for each in self._affected:
            is_replaced = each.status == "cancelled" or each.failed_in_cleanup
            if each.child and is_replaced:
                self.check_replacement(each, "was cancelled")
        if not self._causes:
            return
        # Other branches continue after a failure, so for the further ones only cleanup counts.
        later = self._later_effects(self._causes[0])
        earliest = min(self._causes, key=lambda each: each.order or float("inf"))
        later += [each for each in self._later_effects(earliest) if each.is_cleanup]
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
        """Return what has started after a failure, except for other failures of its kind."""
        repeated = {each.key for each in self._causes if cause.is_cleanup or not each.is_cleanup}
        return [
            each for each in self._later([cause]) if each.has_effects and each.key not in repeated
        ]

    def _later(self, causes: Sequence[JobRecord]) -> list[JobRecord]:
        """Return what has started after the code received one of these failures."""
        first = min((each.order for each in causes if each.order is not None), default=None)
        return [each for each in self._records if first is not None and each.seq > first]

    def _unknown(self, repeated: list[JobRecord]) -> list[JobRecord]:
        """Return the steps that would run for a second time, although they may not."""
        if any(each.kind in (*_TIME_LIMITS, "sleep") for each in repeated):
            repeated = [*repeated, *(each for each in self._records if each.status == "cancelled")]
        return [each for each in repeated if each.at_most_once and each.may_have_run]

    # --- children ---

    @property
    def failed_children(self) -> dict[JobRecord, bool]:
        """The records of the child jobs whose failures are repeated, and whether at once. One that
        has started after another failure is resumed only when the code gets there again. So are
        those of a job with a key, which has to get its place back first.
        """
        later = set(self._later(self._causes))
        failed = (each for each in self._repeated if each.child and each.status == "failed")
        has_no_place = self.job.head.key is not None
        return {
            each: each not in later and (each.failed_in_cleanup or not has_no_place)
            for each in failed
        }

    @staticmethod
    def resumes_child(record: JobRecord, child: Head) -> bool:
        """Return whether one of those is resumed too. One that was cancelled is replaced, after it
        has repeated cleanup that has failed.
        """
        is_wanted = child.stopping != "cancelled" or record.failed_in_cleanup
        return child.status in ("failed", "paused") and is_wanted

    # --- changes ---

    def apply(self, children: Mapping[JobRecord, Head | None], now: float) -> None:
        """Put the job into the queue. `children` are those that are resumed or replaced at once."""
        job = self.job
        head = job.head
        exempt = self._later(self._causes) + self._affected
        for record in self._unknown(list(self._repeated)):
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
                record.status = "cancelled"  # so that a new child replaces it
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
        causes = {each.seq for each in self._causes}
        for backoff, exhaustion in self._exhausted.items():
            if exhaustion.cause in causes:
                backoff.uncounted = exhaustion.uncounted
            backoff.exhaustion = None
            self.job.save(backoff)

    def _reset(self, record: JobRecord) -> None:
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
    is_waiting = child.status == "queued" and child.owner is None and child.needs_place
    if child.key is not None and child.parent and (child.status == "failed" or is_waiting):
        child.shared_places = sorted(set(places))


def _will_report(record: JobRecord, child: Head) -> bool:
    """Return whether a cancelled child has not finished, or is resumed."""
    return child.status != "cancelled" and (child.status != "failed" or record.failed_in_cleanup)


def only_with_force(message: str) -> ConfigError:
    """Return an error for which `needs_force` is True."""
    error = ConfigError(message)
    vars(error)["needs_force"] = True
    return error


def needs_force(error: ConfigError) -> bool:
    """Return whether the call that has raised an error would succeed with `force`."""
    return bool(vars(error).get("needs_force"))
