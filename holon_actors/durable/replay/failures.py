"""Traces the errors of a job's code to its records, so that one `resume` can repeat them all.

When a job fails, `resume` has to know which records to reset: the *causes*. An error that the code
receives from a record is marked with that record's number, and the marks are found again in the
final error, its chain and its group.

That is not enough for *branches*, the tasks that one task starts together. A `gather` raises only
the first error, although other branches may have failed too. So `Failures` also notes which records
have failed in the same branches.

An error of cleanup is *hidden* while no code has received it, as when its task was cancelled. The
job must still fail with it.

A *record* is the stored result of one call of the job's code, such as a step. A *backoff* is the
record of the wait between two attempts of a `retry`, and a `retry` is *exhausted* when it has no
attempt left. *Cleanup* is the steps in `except` and `finally` blocks.
"""

from collections import deque
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from holon_actors.durable.replay.tasks import JobTask
from holon_actors.persistence.rows import Exhaustion, JobRecord

_RECORD_KEY = "_holon_record"  # The attribute of an error that holds its mark.
_HIDDEN_MAX = 100_000  # Hidden errors beyond this number are not kept.


class Causes(NamedTuple):
    """The failed calls that have led to an error."""

    failed: list[JobRecord]  # The first record is that of the error itself.
    replaced: list[JobRecord]  # The failures that the code was handling when its cleanup failed.


@dataclass(slots=True, eq=False)
class _Branches:
    """Tasks that one task has started together, as for a `gather`."""

    running: int = 0  # How many of the tasks have not finished.
    failed: list[int] = field(default_factory=list)  # The numbers of `Causes.failed`.
    replaced: list[int] = field(default_factory=list)  # The numbers of `Causes.replaced`.
    # The branches that its tasks were waiting for when they were cancelled.
    interrupted: list[_Branches] = field(default_factory=list)


class Failures:
    """The failures in one run of a job. `records` are its current ones, by number."""

    def __init__(self, records: Mapping[int, JobRecord], nonce: bytes) -> None:
        # The errors of cleanup that no code has received, by their `id()`. Each has a flag that is
        # True if its task was cancelled.
        self.hidden: dict[int, tuple[BaseException, bool]] = {}
        self._records = records
        # The nonce identifies this job. A mark includes it, because the error of a child job still
        # has the marks that refer to the child's records.
        self._nonce = nonce.hex()
        # By task, the branches that it has started since its last call.
        self._started_by: dict[JobTask, _Branches] = {}
        # By task, the branches that it was waiting for when it was cancelled.
        self._interrupted: dict[JobTask, _Branches] = {}
        # By task, the branches that it is one of.
        self._part_of: dict[JobTask, _Branches] = {}
        # By the number of a record, the branches in which it has failed.
        self._with_record: dict[int, list[_Branches]] = {}
        # By the number of a cause, the backoffs of the retries that it has exhausted.
        self._exhausted: dict[int, list[tuple[JobRecord, Exhaustion]]] = {}
        # The record whose result the code has received last.
        self.last_received: JobRecord | None = None

    def mark(self, record: JobRecord, error: Exception) -> Exception:
        """Return an error, marked as the failure of a record."""
        vars(error)[_RECORD_KEY] = self._nonce, record.seq
        return error

    def close(self) -> None:
        """Drop the references to tasks and errors, which refer to the job."""
        self.hidden = {}
        self._started_by = {}
        self._interrupted = {}
        self._part_of = {}

    # --- what the code does ---

    def call_made(self, task: JobTask) -> None:
        """Note that a task continues, and so has recovered from the failures of its branches."""
        if self._started_by:
            self._started_by.pop(task, None)

    def task_created(self, task: JobTask) -> None:
        """Note a new task."""
        if task.parent is not None:
            branches = self._started_by.get(task.parent)
            if branches is None or not branches.running:
                branches = self._started_by[task.parent] = _Branches()
            branches.running += 1
            self._part_of[task] = branches

    def task_cancelled(self, task: JobTask) -> None:
        """Note that a task receives a cancellation, instead of the outcomes of its branches."""
        branches = self._started_by.pop(task, None)
        if branches is not None:
            self._interrupted.setdefault(task, branches)

    def task_finished(self, task: JobTask, error: BaseException | None) -> list[JobRecord]:
        """Note a finished task. Returns the records that its error comes from."""
        own_branches = self._started_by.pop(task, None)
        errors = [] if error is None else [error]
        failed, replaced = self._named_by(errors)
        # An error without a mark may be the task's own report of what its branches have raised.
        if error is not None and not failed:
            failed, replaced = self._causes_in(own_branches)
            for record in failed[:1]:
                vars(error)[_RECORD_KEY] = self._nonce, record.seq
        branches = self._part_of.pop(task, None)
        if branches is not None:
            branches.running -= 1
            branches.replaced += (record.seq for record in replaced)
            self._add(branches, failed)
            interrupted = self._interrupted.pop(task, None)
            if interrupted is not None and (error is not None or task.cancelled()):
                branches.interrupted.append(interrupted)
        return _without_backoffs(failed)

    def retry_exhausted(
        self, task: JobTask, error: Exception, backoff: JobRecord, failed: int
    ) -> None:
        """Note that a `retry` raises an error after its last attempt. If no call has failed, as a
        durable function has raised the error itself, the backoff stands for its cause.
        """
        causes = (
            self._named_by([error]).failed or self._causes_in(self._started_by.get(task)).failed
        )
        if not causes:
            self.mark(backoff, error)
        cause = causes[0] if causes else backoff
        last = self.last_received or backoff
        # A `resume` gives the `retry` all its attempts again, by not counting the failures so far.
        # It resets the cause, so the last attempt runs again and is not one of those
        # failures. Without a cause, the last attempt fails again in the replay, and has to be among
        # the uncounted failures.
        exhaustion = Exhaustion(cause.seq, failed - bool(causes), last.order, last.finished_at)
        self._exhausted.setdefault(cause.seq, []).append((backoff, exhaustion))
        if len(self._exhausted) > 2 * len(self._records):
            # Loops delete records, so the entries of those are dropped from time to time.
            self._exhausted = {
                seq: backoffs for seq, backoffs in self._exhausted.items() if seq in self._records
            }

    def timed_out(self, task: JobTask, timer: JobRecord) -> None:
        """Note that a timeout has cancelled the branch that a task has started last."""
        branches = self._started_by.get(task)
        if branches is not None:
            self._add(branches, [timer])

    def _add(self, branches: _Branches, records: Iterable[JobRecord]) -> None:
        """Note that these records have failed in `branches`."""
        for record in records:
            branches.failed.append(record.seq)
            self._with_record.setdefault(record.seq, []).append(branches)
        if len(self._with_record) > 2 * len(self._records):
            self._with_record = {
                seq: groups for seq, groups in self._with_record.items() if seq in self._records
            }

    def hide(self, error: BaseException, *, is_cancelled: bool) -> None:
        """Note the error of a task's cleanup, which may never reach any code."""
        if len(self.hidden) < _HIDDEN_MAX:
            self.hidden[id(error)] = error, is_cancelled

    def received(self, outcome: object) -> None:
        """Note what a task receives: an error, or perhaps the list of a `gather`."""
        values = outcome if type(outcome) is list else (outcome,)
        for value in values:
            self.hidden.pop(id(value), None)

    def still_hidden(self, *, is_stopped: bool) -> list[BaseException]:
        """Return the errors that a cancellation has hidden, except for those of iterations that a
        replay would skip.
        """
        errors = []
        for error, is_cancelled in self.hidden.values():
            if not (is_cancelled or is_stopped):
                continue
            is_marked = _RECORD_KEY in vars(error)
            if not is_marked or self._named_by([error]).failed:
                errors.append(error)
        return errors

    # --- causes ---

    def take_backoffs(self, causes: Causes) -> tuple[Causes, list[JobRecord]]:
        """Return the causes that are calls, and the backoffs of the retries that they have
        exhausted. Those get their `exhaustion`, for the caller to store.
        """
        backoffs = []
        for cause in (*causes.failed, *causes.replaced):
            for backoff, exhaustion in self._exhausted.get(cause.seq, ()):
                if cause.kind != "backoff" or cause in causes.failed:
                    backoff.exhaustion = [*exhaustion]
                    backoffs.append(backoff)
        return Causes(*map(_without_backoffs, causes)), backoffs

    def unseen_by(self, main: JobTask) -> Causes:
        """Return the failures of branches that the cancelled function has not got to see."""
        return self._causes_in(self._interrupted.get(main))

    def causes_of(self, errors: Iterable[BaseException]) -> Causes:
        """Return the failures that have led to errors. If a branch has failed, those of the other
        branches count too, as code often raises only the first.
        """
        failed, replaced = self._named_by(errors)
        visited: set[_Branches] = set()
        for records in (failed, replaced):
            for record in records:  # The loop also visits what it appends.
                for branches in self._with_record.get(record.seq, ()):
                    if branches not in visited:
                        visited.add(branches)
                        more = self._causes_in(branches)
                        records.extend(more.failed)
                        replaced.extend(more.replaced)
        unique = dict.fromkeys(failed)
        return Causes(
            list(unique), [record for record in dict.fromkeys(replaced) if record not in unique]
        )

    def _causes_in(self, branches: _Branches | None) -> Causes:
        """Return the failures in some branches, and in all that these have interrupted."""
        causes = Causes([], [])
        records = self._records
        pending = [] if branches is None else [branches]
        while pending:
            current = pending.pop()
            causes.failed.extend(records[seq] for seq in current.failed if seq in records)
            causes.replaced.extend(records[seq] for seq in current.replaced if seq in records)
            pending += current.interrupted
        return causes

    def _named_by(self, errors: Iterable[BaseException]) -> Causes:
        """Return the records that are marked on errors, or on the errors that they came from."""
        causes = Causes([], [])
        visited: set[int] = set()
        pending = deque((error, causes.failed) for error in errors)
        while pending:
            error, records = pending.popleft()
            for record, failure in self._failures_in(error, visited):
                records.append(record)
                if record.is_cleanup and failure.__context__ is not None:
                    pending.append((failure.__context__, causes.replaced))
        return causes

    def _failures_in(
        self, error: BaseException | None, visited: set[int]
    ) -> Iterator[tuple[JobRecord, BaseException]]:
        """Yield the nearest marked errors in the chain and the group of an error, with their
        records.
        """
        pending = [error]
        while pending:
            current = pending.pop()
            if current is None or id(current) in visited:
                continue
            visited.add(id(current))
            match vars(current).get(_RECORD_KEY):
                case (self._nonce, int(seq)) if seq in self._records:
                    yield self._records[seq], current
                case _:
                    pending += [current.__context__, current.__cause__]
                    if isinstance(current, BaseExceptionGroup):
                        pending += current.exceptions[::-1]


def _without_backoffs(records: list[JobRecord]) -> list[JobRecord]:
    return [record for record in records if record.kind != "backoff"]
