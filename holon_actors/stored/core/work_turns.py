"""Decides the turn of some *work*: a reminder or a stored message. See `turns` for the calls.

The work ends in the checkpoint that has its handler's changes, so those count once. Work that fails
is retried, and after its last attempt it is set aside as a *dead letter*.

A message whose handler has saved changes is never run again, as they would count twice. An
exception or a crash makes a dead letter of it.
"""

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, NamedTuple

from holon_actors.errors import Rejected, RowRefused
from holon_actors.persistence.errors import PoisonMessage
from holon_actors.persistence.rows import Seeds, SendId, Stored, UsedId, Work, entity_layouts
from holon_actors.persistence.rows.crash_limits import CRASHES_TO_ISOLATE, POISON_BLAMES
from holon_actors.stored.core import work_failures, work_queue
from holon_actors.stored.core.ids import KeyIds, reused
from holon_actors.stored.core.rows import KeyRows
from holon_actors.stored.core.turns import Ending, Report

if TYPE_CHECKING:
    from holon_actors.flows.retrying import RetryWait

# During a deploy, an old host cannot read the message of a new handler. Such work is retried until
# it is this late.
_DEPLOY_S = 3_600.0
_DEFAULT_RETENTION_S = 7 * 86_400
_UNREADABLE = (
    "cannot be read by the code of this host, which may be older than its sender's; it is retried"
    " for an hour, and later messages wait"
)
_INTERRUPTED = (
    "its handler has called save(), and has then been interrupted; a replay repeats the saved"
    " changes"
)
_HANDLED = Ending(outcome="handled")


class Failure(NamedTuple):
    """What is kept of an error."""

    data: bytes  # For a dead letter.
    text: str  # One line, for the log and for the key's head.
    asked_wait: RetryWait | None  # The error names the time of the retry.


class Recipient(NamedTuple):
    """What the turns of work need to know of the key's class and of its store."""

    load_message: Callable[[Stored], Any]  # This may raise anything.
    # Returns why no one write can hold all that the class does for a message, or None.
    explain_no_transaction: Callable[[Any], str | None]
    describe_error: Callable[[BaseException], Failure]
    read_latest_time: Callable[[], float]  # The store's clock shows this time at most.
    has_user_tables: bool = False  # The class has `tables=`, so no retry follows a duplicate row.


class WorkTurn:
    """One attempt of some work. See `TurnKind`.

    `ids` is needed for a message with an id. `refusal` is the error with which a SQL table has
    refused the write of the last attempt. The key has loaded again, and has not counted that.
    """

    __slots__ = (
        "_ids",
        "_is_finished",
        "_is_stashed",
        "_recipient",
        "_refusal",
        "_rows",
        "has_saved_changes",
        "message",
        "seeds",
        "waits_in_stash",
        "work",
    )

    is_held = False
    has_rows = keeps_default = True

    def __init__(
        self,
        work: Work,
        rows: KeyRows,
        recipient: Recipient,
        ids: KeyIds | None,
        refusal: BaseException | None = None,
    ) -> None:
        self.work = work
        self.message: Any = None
        self.seeds: Seeds | None = None
        self.has_saved_changes = False  # The handler has called `save` after a change.
        self._is_stashed = False  # The handler has called `stash`.
        self.waits_in_stash = False  # It has then returned, so the work stays stored.
        self._rows = rows
        self._recipient = recipient
        self._ids = ids
        self._refusal = refusal
        self._is_finished = False

    # --- before the handler ---

    def admit(self, used: UsedId | None) -> Ending | None:
        """Return None if the handler is to run. `used` is an earlier use of the message's id."""
        rows = self._rows
        work = self.work
        if used is not None and used.has_taken_effect:
            return self._end_as_duplicate(used)
        if work.stored.update is not None and rows.is_silenced(work):
            work_queue.end_work(rows, work)
            return Ending(needs_write=True)
        if rows.head.saved_messages and work_queue.has_saved_changes(rows, work.key):
            return self.give_up(Rejected(_INTERRUPTED))
        try:
            self.message = self._recipient.load_message(work.stored)
        except Exception as error:  # noqa: BLE001  # Decoding runs the user's constructors.
            return self._retry_unreadable(error)
        problem = self._recipient.explain_no_transaction(self.message)
        if problem is not None and work.reminder is None:
            return self.fail(Rejected(f"{problem}; send to an ordinary handler"))
        if self._refusal is not None:
            return self.fail(self._refusal)
        self.seeds = work_queue.open_seeds(rows, work)
        return None

    def _end_as_duplicate(self, used: UsedId) -> Ending:
        """End a message whose id an ask has used since it was stored."""
        stored = self.work.stored
        assert stored.id is not None
        send_id = SendId(*stored.id)
        self._cancel_sender_expiry(send_id)
        if used.is_for(send_id.digest, stored.wire_digest, stored.request_digest):
            work_queue.end_work(self._rows, self.work)
            return Ending(needs_write=True)
        stored.id = None  # A replay must not meet the other message's id again.
        return self.give_up(reused(send_id.id))

    def _retry_unreadable(self, error: Exception) -> Ending:
        """Plan the next attempt of work that a host with newer code may be able to read."""
        rows = self._rows
        work = self.work
        now = self._recipient.read_latest_time()
        if now >= work.stored.sent_at + _DEPLOY_S:
            return self.fail(error)
        if work.reminder is not None:
            work_failures.allow_further_retry(rows)
            return self.fail(error)
        text = self._recipient.describe_error(error).text
        report = None
        if not work_failures.count_failures(rows, work.key):
            report = Report(False, f"{self._describe()} {_UNREADABLE}: {text}")
        # Later messages wait, so a backoff must not outlast the deploy.
        work_failures.plan_early_retry(rows, work, text, now)
        return Ending(outcome="failed", report=report, needs_write=True)

    # --- during the handler ---

    def note_stash(self) -> None:
        """Note that the handler has called `stash`."""
        self._is_stashed = True

    def note_saved_changes(self) -> None:
        """Note that the handler calls `save` after a change."""
        self.has_saved_changes = True

    def add_rows(self, *, has_changes: bool) -> None:
        """Add the turn's rows to a checkpoint, which `has_changes` of the state or effects."""
        rows = self._rows
        work = self.work
        if self._is_finished:
            work_queue.end_work(rows, work)
            self._take_over_id(is_applied=True)
            return
        if not work_queue.is_current(rows, work):
            return
        # The next run of this work must not repeat what `save` or `stash` stores.
        if self.seeds is not None and self.seeds.position:
            work_queue.set_position(rows, work.key, self.seeds.position)
        if self.has_saved_changes and work.reminder is None:
            # A handler that stashes its message asks for a further run.
            work_queue.mark_saved_changes(rows, work.key, has_saved=not self._is_stashed)

    # --- after the handler ---

    def finish(self, result: Any, *, has_replied: bool) -> Ending:
        """See `TurnKind`. Nobody gets the result."""
        self.waits_in_stash = self._is_stashed
        self._is_finished = not self._is_stashed
        return _HANDLED if self._is_finished else Ending()

    def fail(self, error: BaseException) -> Ending:
        """See `TurnKind`. It plans the next attempt, or makes a dead letter after the last one."""
        rows = self._rows
        work = self.work
        self.waits_in_stash = False
        # The handler may have replaced its reminder, and saved that.
        if not work_queue.is_current(rows, work):
            return self.give_up(error)
        attempts = 1 + work_failures.count_failures(rows, work.key)
        _, text, asked_wait = self._recipient.describe_error(error)
        is_final = isinstance(error, Rejected) or work_queue.has_saved_changes(rows, work.key)
        if self._recipient.has_user_tables and error is self._refusal:
            is_final |= isinstance(error, RowRefused) and error.is_duplicate
        now = self._recipient.read_latest_time()
        if is_final or not work_failures.plan_retry(rows, work, text, now, asked_wait):
            return self.give_up(error, attempts)
        if work.reminder is None and attempts == 1:
            text += "; later messages wait, so raise Rejected if a retry cannot help"
        report = Report(False, f"{self._describe()} has failed, and is retried: {text}")
        return Ending(outcome="failed", report=report, needs_write=True)

    def give_up(self, error: BaseException, attempts: int = 1) -> Ending:
        """Make a dead letter of the work."""
        failure = self._recipient.describe_error(error)
        work_failures.end_as_dead_letter(self._rows, self.work, failure.data, attempts)
        return self._report_dead_letter(failure)

    def give_up_as_poison(self) -> Ending:
        """Make a dead letter of work whose handler keeps killing its hosts."""
        crashes = CRASHES_TO_ISOLATE + POISON_BLAMES
        error = PoisonMessage(*self._rows.name, self.work.kind, crashes)
        failure = self._recipient.describe_error(error)
        work_failures.end_as_poison(self._rows, self.work, failure.data, crashes)
        return self._report_dead_letter(failure)

    def _report_dead_letter(self, failure: Failure) -> Ending:
        self._take_over_id(is_applied=False)
        text = f"{self._describe()} has failed, and is a dead letter: {failure.text}"
        return Ending(outcome="dead-letter", report=Report(True, text), needs_write=True)

    def _take_over_id(self, *, is_applied: bool) -> None:
        """Let the key keep the id that a caller has given to its `send`, if there is one."""
        stored = self.work.stored
        if stored.id is None:
            return
        send_id = SendId(*stored.id)
        self._cancel_sender_expiry(send_id)
        used = UsedId(send_id.digest, None, send_id.job, is_applied, stored.wire_digest)
        used.request_digest = stored.request_digest
        keep_until = send_id.expires_at or 0.0
        if round(keep_until - stored.sent_at) == _DEFAULT_RETENTION_S:
            keep_until = 0.0  # A sender that has the default leaves the choice to the host.
        assert self._ids is not None
        self._ids.use(self._rows.name.id_key(send_id.id), used, keep_until)

    def _cancel_sender_expiry(self, send_id: SendId) -> None:
        """Remove the expiry that a message's sender has given to its id."""
        if send_id.expires_at is not None:
            id_key = self._rows.name.id_key(send_id.id)
            self._rows.put(entity_layouts.id_expiry(id_key, send_id.expires_at), None)

    def _describe(self) -> str:
        kind = "" if self.message is None else f" ({type(self.message).__name__})"
        reminder = self.work.reminder
        if reminder is not None:
            return f"the reminder {reminder.name!r}{kind}"
        message_id = self.work.key.removeprefix(self._rows.name.inbox).hex()
        return f"the stored message {message_id}{kind}"
