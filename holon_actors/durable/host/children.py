"""Starts, follows and cancels the child jobs of one job. Each starts only once, despite crashes.

A *call* is anything that the job's code waits for, and its *record* in the store holds its result.
A job's *head* is the row with its state, and its *nonce* tells it from other jobs with the same id.
The outcome of a child arrives as a *message* in its parent's *inbox*. A *barrier* has the
cancelled calls whose work must finish before later calls start.
"""

from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress
from hashlib import blake2b
from itertools import chain
from typing import Any

from holon_transports.errors import CodecError

from holon_actors.durable.client import (
    ID_MAX,
    NewJob,
    cancelled_child,
    child_job,
    renew_places,
    resume_tree,
)
from holon_actors.durable.host.call_kind import Decision, Next, is_answered
from holon_actors.durable.host.running_job import RunningJob
from holon_actors.durable.host.services import JobServices
from holon_actors.durable.host.waits import Waits
from holon_actors.durable.replay import (
    ChildCall,
    JobCall,
    pause_for,
)
from holon_actors.errors import ConfigError
from holon_actors.flows import Flow
from holon_actors.flows.requirements import stages_of
from holon_actors.jobs import JobCancelled, JobNotFound
from holon_actors.persistence.codec import dump_error, load_error
from holon_actors.persistence.rows import (
    Head,
    JobRecord,
    Outcome,
    child_nonce,
    keys,
    record_changes,
)
from holon_actors.storage.store import Row


class Children:
    """The child jobs of a job. See `CallKind`. `create` stores one child.

    A child is stored in a write of its own, after its record. The record becomes "waiting" once the
    child is known to exist, so a record with another status may have no child. If such a child has
    to be cancelled, it is stored as cancelled. Then it cannot be created any more, and its parent
    gets an outcome like any other. An "interrupted" record had a child before a `resume`.
    """

    def __init__(
        self,
        run: RunningJob,
        services: JobServices,
        waits: Waits,
        create: Callable[..., Awaitable[bool]],
    ) -> None:
        self._run = run
        self._journal = run.journal
        self._services = services
        self._waits = waits
        self._create_job = create
        self._creating: dict[JobRecord, None] = {}  # The records whose children are being stored.
        # The records whose children may be missing, or may have finished without a message.
        self._unchecked: dict[JobRecord, None] = {}
        self._is_checking = False
        # The withdrawn calls whose children have not finished yet.
        self._withdrawn: dict[JobRecord, ChildCall] = {}

    @property
    def is_busy(self) -> bool:
        """True while a child job is being stored or read."""
        return bool(self._creating) or self._is_checking

    def close(self) -> None:
        """Forget the job, which starts nothing more."""
        del self._run

    def _nonce_of(self, record: JobRecord) -> bytes:
        assert record.child is not None
        return child_nonce(self._journal.head, record.child)

    # --- starting ---

    def load(self, records: Iterable[JobRecord]) -> None:
        """Continue to wait for the children that an earlier owner has cancelled."""
        for record in records:
            if record.child is None:
                continue
            self._journal.head.has_children = True
            if record.is_stopping:
                self._waits.stopping[self._nonce_of(record)] = record
                self._check_soon(self._run, record)

    def begin(self, call: ChildCall) -> Decision:
        """Let a call wait for the child in its record. It is launched if that may be missing."""
        if is_answered(call):
            return Next.DELIVER
        record = call.record
        self._services.registry.add_fallback(call.flow)
        if record is None or record.child is None or record.status == "cancelled":
            return Next.LAUNCH
        self._waits.add(call, self._nonce_of(record))
        return Next.NOTHING if record.status == "waiting" else Next.LAUNCH

    def launch(self, call: ChildCall) -> Decision:
        """Store the child job of a call, unless it exists. The call fails if its flow has the name
        of another one.
        """
        run = self._run
        try:
            self._services.registry.check_child(call.flow)
        except ConfigError as error:
            self._waits.remove(call)
            self._journal.fail(self._journal.start_attempt(call, "running"), error)
            return Next.DELIVER
        is_new = call not in self._waits.calls
        job_id = self._new_id(call) if is_new or call.record is None else call.record.child
        assert job_id is not None
        assert call.context is not None
        connection = self._services.connection
        now = connection.ordered(connection.now())  # children with a key start in this order
        self._share_place_with_variants(run.head)
        try:
            job = call.context.copy().run(child_job, run.head, job_id, call.flow, call.value, now)
        except CodecError as error:
            return pause_for(error, f"the input of child {call.name!r}", call.name)
        at_most_once = _may_not_repeat(call.flow)
        status = "running" if is_new or call.record is None else call.record.status
        record = self._journal.start_attempt(call, status, at_most_once=at_most_once)
        record_changes.attach_child(run.head, record, job_id)
        if is_new:
            self._waits.add(call, job.head.nonce)
        self._creating[record] = None
        self._services.tasks.spawn(self._create(run, record, job, is_new=is_new))
        return Next.NOTHING

    def _share_place_with_variants(self, head: Head) -> None:
        """Let descendants that are variants of a job's flow start in its place, as those of the
        flow itself do. Otherwise they would wait for the job that waits for them.
        """
        if head.key is None:
            return
        registry = self._services.registry
        flow = registry.flow_of(head, self._services.fleet.peers)
        siblings = () if flow is None else registry.siblings_of(head.flow, flow)
        if siblings:
            head.shared_places = sorted({*siblings, *(head.shared_places or ())})

    def _new_id(self, call: ChildCall) -> str:
        """Return an id that no earlier attempt has had, whether of a retry or of a `resume`."""
        record = call.record
        if record is None:
            unique = f"{call.key.text} {self._journal.replay.next_number()}"
        else:
            unique = f"{call.key.text} {record.seq} {record.attempts}"
        suffix = f"/{call.name[:64]}/{blake2b(unique.encode(), digest_size=6).hexdigest()}"
        return self._journal.head.id[: ID_MAX - len(suffix)] + suffix

    async def _create(
        self, run: RunningJob, record: JobRecord, job: NewJob, *, is_new: bool
    ) -> None:
        """Store a child once its record is durable. If the child exists already or is being
        cancelled, have its state checked instead.
        """
        try:
            if not await self._journal.durable():
                return
            is_wanted = not record.is_stopping
            if is_wanted and not is_new:
                is_wanted = await self._continue(record)
            is_created = is_wanted and await self._create_job(job)
            with suppress(ConfigError):
                await renew_places(self._services.connection, run.head, record)
            if is_created and not record.is_stopping:
                self._note_waiting(record)
            else:
                self._check_soon(run, record)
        finally:
            del self._creating[record]
            run.wake()

    async def _continue(self, record: JobRecord) -> bool:
        """Handle a child that an earlier run has launched: resume it if its record asks for that.
        Returns True if the child has never been stored, and may be stored now.
        """
        assert record.child is not None
        connection = self._services.connection
        force = record.resume_with_force
        may_repeat = record.status != "interrupted" or not record.at_most_once or bool(force)
        if force is not None:
            # If this fails, `_check` reports the child's error later.
            with suppress(ConfigError, JobNotFound):
                await resume_tree(connection, record.child, force=force, parent=self._journal.head)
            record.resume_with_force = None
        rows = await connection.get(self._keys_of(record))
        has_existed = any(rows) or record.has_result or record.status == "cancelled"
        return may_repeat and not has_existed

    def _keys_of(self, record: JobRecord) -> list[bytes]:
        """Return the keys of a child, of its outcome, and of the copy of that in the inbox."""
        head = self._journal.head
        child = record.child or ""
        message = keys.messages(head.id, head.nonce) + self._nonce_of(record)
        return [keys.head(child), keys.outcome(child), message]

    def _note_waiting(self, record: JobRecord) -> None:
        if record_changes.confirm_child(record):
            self._journal.save(record)

    # --- finishing ---

    def record(self, call: JobCall, outcome: Outcome) -> Next:
        """Record the outcome of the child that a call waits for."""
        assert call.record is not None
        self._waits.remove(call)
        self._journal.take_outcome(call.record, outcome)
        return Next.DELIVER

    def withdraw(self, call: ChildCall) -> Decision:
        """Cancel the child of a call. The call stays in its barriers until that has finished."""
        self._waits.remove(call)
        record = call.record
        if record is not None and record.order is None:
            self.cancel(record)
            if record.is_stopping:
                self._services.registry.add_fallback(call.flow)
                self._withdrawn[record] = call
                return Next.NOTHING
        call.leave_barriers()
        return Next.NOTHING

    def cancel(self, record: JobRecord) -> None:
        """Cancel the child of a record, unless it has finished or is cancelled."""
        if record_changes.await_cancelled_child(record):
            self._waits.stopping[self._nonce_of(record)] = record
            if record.status == "waiting":
                self._journal.rows.cancel_child(record)
            elif record not in self._creating:
                self._check_soon(self._run, record)
        self._journal.cancel(record)

    def note_stopped(self, nonce: bytes, outcome: Outcome) -> None:
        """Take the outcome of a cancelled child. `JobCancelled` is not recorded as a result, so
        that another child replaces it after a `resume`.
        """
        record = self._waits.stopping.pop(nonce)
        record.is_stopping = False
        if outcome.is_error and isinstance(load_error(outcome.data), JobCancelled):
            self._journal.save(record)
        else:
            self._journal.take_outcome(record, outcome)
        call = self._withdrawn.pop(record, None)
        if call is not None:
            call.leave_barriers()

    # --- children whose state is not known ---

    def _check_soon(self, run: RunningJob, record: JobRecord) -> None:
        self._unchecked[record] = None
        if not self._is_checking:
            self._is_checking = True
            self._services.tasks.spawn(self._check_all(run))

    async def _check_all(self, run: RunningJob) -> None:
        """Read the rows of the children in `_unchecked`, and `_check` each, until none is left."""
        connection = self._services.connection
        try:
            while self._unchecked:
                is_durable = self._journal.durable()
                run.wake()
                if not await is_durable:
                    return
                records = list(self._unchecked)
                self._unchecked = {}
                rows = await connection.get([*chain.from_iterable(map(self._keys_of, records))])
                for index, record in enumerate(records):
                    await self._check(record, *rows[3 * index : 3 * index + 3])
        finally:
            self._is_checking = False
            run.wake()

    async def _check(
        self, record: JobRecord, row: Row | None, outcome: Row | None, message: Row | None
    ) -> None:
        """Make sure that an outcome of a child arrives. The rows are those of `_keys_of`."""
        connection = self._services.connection
        journal = self._journal
        nonce = self._nonce_of(record)
        if not self._waits.has_child(nonce):
            return
        self._note_waiting(record)
        head = None if row is None else Head.of(row.value)
        is_own = head is not None and head.nonce == nonce and not head.is_being_deleted
        # The outcome is sent again, as the job may have taken the first copy before a `resume`.
        outcome_row = outcome if is_own else message
        if outcome_row is not None:
            journal.rows.send(journal.head.id, journal.head.nonce, nonce, outcome_row.value)
        elif head is None and record.is_stopping:
            job = cancelled_child(
                journal.head, record, connection.now(), self._services.retention_s
            )
            write = job.write(connection.new_row_version())
            if not await connection.write(write):
                self._unchecked[record] = None
        elif head is None or not is_own:
            kind = JobCancelled if record.is_stopping else JobNotFound
            error = kind(f"the child job {record.child!r} was deleted or has expired")
            lost = Outcome(is_error=True, data=dump_error(error), at=connection.now())
            journal.rows.send(journal.head.id, journal.head.nonce, nonce, lost.packed())
        elif record.is_stopping and not head.stopping:
            journal.rows.cancel_child(record)


def _may_not_repeat(flow: Flow[Any, Any]) -> bool:
    """Return whether a flow has a step with `idempotent=False`, or a function that may call one."""
    for stage in stages_of(flow):
        is_durable_function = stage.meta.durable and not stage.body.parts
        if stage.meta.at_most_once or is_durable_function:
            return True
    return False
