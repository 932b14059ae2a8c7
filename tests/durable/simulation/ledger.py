"""Checks the guarantees of cancellation, by what the steps of `Compensations` do."""

from __future__ import annotations

import asyncio
from contextlib import contextmanager
from dataclasses import dataclass

from holon_actors import flows
from holon_actors.jobs import FINISHED
from holon_actors.persistence.connection import current_engine
from holon_actors.persistence.rows.layouts import Head
from tests.durable.simulation.referee import Referee


@dataclass(eq=False)
class _Attempt:
    name: str
    job: str
    engine: object
    resumes: int  # before it
    is_cancelled: bool = False


class Ledger(Referee):
    """A referee that also knows where each step is in the program, and what the operator does."""

    def __init__(self, sim):
        super().__init__(sim)
        self.steps, self.children = {}, {}  # what each is nested in, by name
        self.blocks = []  # the last step of each compensation
        self.is_repaired = self.are_pauses_repaired = False
        self.is_stopped = self.is_terminated = False  # by a request, or by the job's timeout
        self.resumes = 0
        self.gone = set()  # the engines that have crashed
        self.failed = set()  # steps
        self._compensating = set()  # blocks, since the last resume
        self._returned = set()
        self._attempts = []  # in flight
        self._last = {}  # by step
        self._countdowns = {}  # the writes that each future still waits for

    def note_resume(self):
        self.resumes += 1
        self._compensating.clear()

    @property
    def has_skipped_cleanup(self):
        return self.is_terminated or any(head.may_skip_cleanup for head in self.heads.values())

    # --- steps ---

    @contextmanager
    def step(self, name):
        """Surround the code of a step."""
        attempt = _Attempt(name, flows.current_call().job_id, current_engine.get(), self.resumes)
        self._check_repetition(attempt)
        self._check_order(name)
        if (block := self.steps[name].block) is not None:
            self._check_cancelled_work(name, block)
            self._compensating.add(block)
        self._attempts.append(attempt)
        try:
            yield
            self._returned.add(name)
        finally:
            self._attempts.remove(attempt)

    def message_handled(self, name):
        """Note that an entity has handled the message of a step."""
        if not self.steps[name].may_lose:
            self._check_order(name)

    def step_cancelled(self, name):
        """Note that a step has received a `CancelledError`."""
        engine, around = current_engine.get(), self.steps[name]
        for each in self._attempts:
            each.is_cancelled |= each.name == name and each.engine is engine
        if not self._is_gone(engine) and not self.has_skipped_cleanup:
            self.require(not around.is_protected, f"cleanup is interrupted: {name}")
            self._check_cause(name, around)

    def _is_gone(self, engine):
        return engine in self.gone or engine.state != "running"

    def _check_cause(self, name, around):
        has_cause = self.is_stopped or self.failed or around.may_be_cancelled
        self.require(has_cause, f"{name} is cancelled without a cause")

    def _check_repetition(self, attempt):
        last, self._last[attempt.name] = self._last.get(attempt.name), attempt
        if last is not None and not self.steps[attempt.name].is_retried:
            has_reason = self._is_gone(last.engine) or last.resumes < self.resumes
            self.require(has_reason, f"{attempt.name} repeats without a reason")

    def _check_order(self, name):
        around = self.steps[name]
        if not around.is_retried and not self.is_terminated:
            undone = self._compensating.intersection(around.bodies) - around.loose
            self.require(not undone, f"{name} takes effect after its compensation has started")

    def _check_cancelled_work(self, undo, block):
        for each in self._attempts:
            around = self.steps[each.name]
            if block in around.bodies and each.engine not in self.gone and not self.is_terminated:
                is_due = block not in around.loose or (each.is_cancelled and self.is_stopped)
                is_alone = not (around.is_retried and around.loose)
                self.require(not (is_due and is_alone), f"{undo} overtakes {each.name}")

    def check_compensations(self):
        """Check that the cleanup of a finished job has completed, or has failed visibly."""
        if self.has_skipped_cleanup:
            return
        has_failed_job = any(head.status == "failed" for head in self.heads.values())
        failed = {self.steps[name].block for name in self.failed - self._returned} - {None}
        for block in self._compensating:
            is_complete = self.blocks[block] in self._returned
            self.require(
                is_complete or block in failed, f"cleanup is left out: {self.blocks[block]}"
            )
            self.require(
                is_complete or has_failed_job, f"a failure is hidden: {self.blocks[block]}"
            )

    # --- commits ---

    def after_writes(self, number):
        """Return a future that is done when jobs have been written so many more times."""
        future = asyncio.get_running_loop().create_future()
        self._countdowns[future] = number
        return future

    def _job_written(self, write, writer):
        super()._job_written(write, writer)
        for future in tuple(self._countdowns):
            self._countdowns[future] -= 1
            if not self._countdowns[future]:
                del self._countdowns[future]
                future.set_result(None)
        head = Head.of(write.value)
        self.require(head.pause_reason != "flow-changed", f"{head.id} has paused: {head.error}")
        if head.status == "cancelled" and head.flow in self.children:
            self._check_cause(head.id, self.children[head.flow])
        if head.status in FINISHED and not self.is_terminated:
            self.check_descendants(head.id)

    def check_descendants(self, job_id):
        """Check that those of a finished job have finished."""
        left = [each.id for each in self.unfinished if each.id.startswith(f"{job_id}/")]
        self.require(not left, f"{job_id} has finished before its descendants {left}")
