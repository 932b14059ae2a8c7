"""Traces the errors of a job's code to its records, so that one `resume` can repeat them all."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

from holon_actors.durable.replay.tasks import JobTask
from holon_actors.durable.rows import Record

__all__ = ["Causes", "Failures"]

_RECORD_KEY = "_holon_record"
_HIDDEN_MAX = 100_000


class Causes(NamedTuple):
    """The failed calls that have led to an error."""

    failed: list[Record]  # the first one is that of the error itself
    replaced: list[Record]  # whose errors were being handled when cleanup failed


@dataclass(slots=True, eq=False)
class _Branches:
    """Tasks that one task has started together, as for a `gather`."""

    running: int = 0
    failed: list[int] = field(default_factory=list)  # the numbers of records


class Failures:
    """The failures in one run of a job. `records` are its current ones, by number."""

    def __init__(self, records: Mapping[int, Record], nonce: bytes) -> None:
        # Errors of cancelled tasks that no code has received, by id.
        self.hidden: dict[int, BaseException] = {}
        self._records = records
        self._nonce = nonce.hex()  # the error of a child job has that job's marks
        self._started_by: dict[JobTask, _Branches] = {}  # since its last call
        self._part_of: dict[JobTask, _Branches] = {}
        self._with_record: dict[int, list[_Branches]] = {}

    def mark(self, record: Record, error: Exception) -> Exception:
        """Return an error, marked as the failure of a record."""
        vars(error)[_RECORD_KEY] = self._nonce, record.seq
        return error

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

    def task_finished(self, task: JobTask, error: BaseException | None) -> list[Record]:
        """Note a finished task. Returns the records that its error comes from."""
        own = self._started_by.pop(task, None)
        failed = [] if error is None else self.causes_of([error], with_branches=False).failed
        if error is not None and not failed and own is not None:  # it reports them in its own words
            failed = [self._records[seq] for seq in own.failed if seq in self._records]
            for record in failed[:1]:
                vars(error)[_RECORD_KEY] = self._nonce, record.seq
        if (branches := self._part_of.pop(task, None)) is not None:
            branches.running -= 1
            for record in failed:
                branches.failed.append(record.seq)
                self._with_record.setdefault(record.seq, []).append(branches)
        if len(self._with_record) > 2 * len(self._records):
            known = self._with_record
            self._with_record = {seq: each for seq, each in known.items() if seq in self._records}
        return failed

    def hide(self, error: BaseException) -> None:
        """Note the error of a cancelled task, which may never reach any code."""
        if len(self.hidden) < _HIDDEN_MAX:
            self.hidden[id(error)] = error

    def received(self, outcome: object) -> None:
        """Note what a task receives: an error, or perhaps the list of a `gather`."""
        for each in outcome if type(outcome) is list else (outcome,):
            self.hidden.pop(id(each), None)

    def still_hidden(self) -> list[BaseException]:
        """Return the hidden errors, except those of iterations that a replay would skip."""
        return [
            error
            for error in self.hidden.values()
            if _RECORD_KEY not in vars(error) or self.causes_of([error], with_branches=False).failed
        ]

    # --- causes ---

    def causes_of(self, errors: Iterable[BaseException], *, with_branches: bool = True) -> Causes:
        """Return the failures among errors and those that they came from. If a branch has failed,
        those of the other branches count too, as code often raises only the first.
        """
        failed: dict[Record, None] = {}
        replaced: dict[Record, None] = {}
        seen: set[int] = set()
        pending: list[BaseException | None] = list(errors)
        for found in (failed, replaced):
            handled: list[BaseException | None] = []
            while pending:
                for record, error in self._failures_in(pending.pop(0), seen):
                    found[record] = None
                    if record.is_cleanup:
                        (handled if found is failed else pending).append(error.__context__)
            pending = handled
        if with_branches:
            failed = self._with_other_branches(failed)
            replaced = self._with_other_branches(replaced)
        return Causes(list(failed), [each for each in replaced if each not in failed])

    def _failures_in(
        self, error: BaseException | None, seen: set[int]
    ) -> Iterator[tuple[Record, BaseException]]:
        pending = [error]
        while pending:
            each = pending.pop()
            if each is None or id(each) in seen:
                continue
            seen.add(id(each))
            match vars(each).get(_RECORD_KEY):
                case (self._nonce, int(seq)) if seq in self._records:
                    yield self._records[seq], each
                case _:
                    pending += [each.__context__, each.__cause__]
                    if isinstance(each, BaseExceptionGroup):
                        pending += each.exceptions[::-1]

    def _with_other_branches(self, records: dict[Record, None]) -> dict[Record, None]:
        numbers = [record.seq for record in records]
        seen: set[_Branches] = set()
        for number in numbers:  # the list grows meanwhile
            for branches in self._with_record.get(number, ()):
                if branches not in seen:
                    seen.add(branches)
                    numbers += branches.failed
        return {self._records[seq]: None for seq in numbers if seq in self._records}
