"""A *held* key: all that a batch of transactions can do with one key, and how that is undone.

The key stays in one open turn until the batch has its outcome. A *part* is the messages that one
transaction has for the key. Other keys are held meanwhile, so none of their handlers may wait. The
parts are a stack, and share one checkpoint, which *seals* the key for the batch's *joint write*.

An undo is a restart, because an actor object may refer to parts of its state. If nothing can
observe that restart, it happens *on the spot*: the key gets a new object with the bytes from before
the part, and the turn goes on. Any other restart *loses* the key, with all its parts.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine, Iterable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, NamedTuple

from holon_actors.actors.errors import MessageUnhandled
from holon_actors.actors.kernel.actor import Actor
from holon_actors.actors.kernel.cells.behaviours import Handler
from holon_actors.actors.kernel.cells.handling import ends_program, wrap_error
from holon_actors.actors.kernel.handlers import is_declared_error
from holon_actors.actors.keyed.stored_messages import Transact
from holon_actors.errors import ConfigError
from holon_actors.persistence.codec import values
from holon_actors.persistence.rows import Seeds, UsedId
from holon_actors.storage.store import Write
from holon_actors.stored.core import batches, shares
from holon_actors.stored.core.batches import Outcome
from holon_actors.stored.core.shares import FailedPart, Fault
from holon_actors.stored.core.transactions import StagedMark, Version
from holon_actors.stored.core.writes import Release
from holon_actors.stored.handler_checks import may_wait
from holon_actors.stored.inbox.messages import load_ask
from holon_actors.stored.turns.message_spans import MessageSpan
from holon_actors.stored.turns.outputs import copy_contents, settle

if TYPE_CHECKING:
    from holon_actors.stored.turns.instance import Instance


class _Savepoint(NamedTuple):
    """What a key had before a part."""

    version: Version
    staged: StagedMark | None
    reply_bytes: int


def checkpoint_for_hold(instance: Instance) -> BaseException | None:
    """Give earlier changes a write of their own, so that no failure of the batch loses them.

    Return why the key cannot be held now, or None.
    """
    transactions = instance.transactions
    transactions.flush(even_if_clean=transactions.saves_behind)
    if transactions.error is not None or instance.key.unsaved_since is None:
        return transactions.error
    return instance.key.find_refusal()


class Hold:
    """The open turn of a held key. The constructor opens it, after `checkpoint_for_hold`.

    It is the core's `HeldKey` and `HeldTurn`, whose protocols explain its public fields.
    """

    is_held = True

    # Most holds never change most of these, which then cost nothing.
    is_spent = has_deleted = is_in_handler = has_rows = keeps_default = False
    part_count = byte_count = 0
    seeds: Seeds | None = None
    # A refusal has seen the changes of a task. This ends when those are stored, or is cancelled.
    refusal_saved: asyncio.Future[None] | None = None
    _reply_bytes = 0
    _has_raised = False  # A handler of an entity has, and so its object has to be replaced.
    _new_ids: Sequence[tuple[Transact, bytes]] = ()

    def __init__(
        self,
        instance: Instance,
        handler: Handler,
        transaction_count: int,
        explain_wait: Callable[[], str],
    ) -> None:
        self.key = instance.key
        self.transaction_count = transaction_count
        self.explain_wait = explain_wait
        self._instance = instance
        self._transactions = instance.transactions
        self._handler = handler
        self._behaviour = instance.cell.behaviour  # A handler that calls `become` changes this.
        self._version: Version = (instance.writes.data, 0)  # This is as of the last part.
        self._savepoints: list[_Savepoint] = []
        self._transactions.begin_turn(self)

    def end(self) -> None:
        """Close the turn. The parts are in a checkpoint, have changed nothing, or are undone."""
        self._transactions.end_turn(self)
        del (
            self.explain_wait
        )  # It leads back to this hold, and a cycle would wait for the collector.

    def give_up(self) -> None:
        """Restart the actor without the parts, which loses the key. `end` has to follow."""
        self._instance.undo()

    @property
    def is_lost(self) -> bool:
        """True if the actor has stopped, or restarts."""
        return self._transactions.error is not None

    # --- before the parts ---

    def save_earlier_changes(self, on_saved: Release) -> bool:
        """Return False if the store has all of them. Otherwise `on_saved` follows their write."""
        if self.key.writes.is_saved:
            return False
        self.key.write()
        self.key.writes.hold(on_saved, is_reply=False)
        return True

    def take_known_uses(self, ask_ids: Iterable[str], uses: dict[str, UsedId | None]) -> list[str]:
        """Put the earlier use of each id into `uses`. Return the ids that need a lookup first."""
        ids = self.key.open_ids()
        make_id_key = self.key.name.id_key
        unknown_ids = []
        for ask_id in ask_ids:
            id_key = make_id_key(ask_id)
            if ids.is_known(id_key):
                uses[ask_id] = ids.take_use(id_key)
            else:
                unknown_ids.append(ask_id)
        return unknown_ids

    def look_up_ids(self, ask_ids: Iterable[str]) -> Coroutine[Any, Any, None]:
        """Read some ids for `take_known_uses`. The wait raises `StoreUnavailable`."""
        return self.key.look_up_ids([*map(self.key.name.id_key, ask_ids)])

    def find_hindrance(self, store_id: bytes, *, is_shared: bool) -> tuple[Outcome, Any] | None:
        """Return why the key takes no transaction of a store, or none in a batch of several."""
        key = self.key
        if key.hosted.store.id != store_id:
            return Outcome.REFUSED, shares.refuse_other_store(key.address)
        if not is_shared:
            return None
        # A constraint would miss the values between two transactions.
        has_constraint = key.writes.row is not None and key.writes.row.needs_own_writes
        is_fragile = key.fragile_until and key.fragile_until > key.hosted.clock()
        return (Outcome.ALONE, None) if has_constraint or is_fragile else None

    def note_fragile(self) -> None:
        """Have the key take one transaction at a time for a while."""
        self.key.note_fragile(batches.FRAGILE_S)

    # --- running a part ---

    def run_part(self, request: Transact, messages: Sequence[bytes]) -> list[bytes] | FailedPart:
        """Run the handlers of a further part, and return their replies. A failed part stays too."""
        transactions = self._transactions
        if transactions.is_hold_shared:  # A task may have changed the state since the last part.
            self._version = transactions.read_version()
        before = self._version
        self._savepoints.append(_Savepoint(before, transactions.mark_staged(), self._reply_bytes))
        self.part_count += 1
        self.seeds = None
        if request.seed:  # Two keys of a job's step must not derive the same ids for their jobs.
            self.seeds = Seeds(repr((request.seed, *self.key.name)).encode())
        self._version = None  # If the program exits within a handler, the state may be anything.
        result = self._run_handlers(request, messages)
        cell = self._instance.cell
        self.has_deleted = transactions.has_deleted
        is_replaced = cell.behaviour is not self._behaviour or cell.stop_reason is not None
        self.is_spent = self.has_deleted or is_replaced
        if type(result) is not list:
            self._version = transactions.read_version()
            return result
        self._reply_bytes += sum(map(len, result))
        self._count_bytes()
        if request.needs_id_to_write and self._version != before:
            return FailedPart(Fault.INVALID, ConfigError(shares.NEEDS_ID))
        return result

    def _run_handlers(self, request: Transact, packed: Sequence[bytes]) -> list[bytes] | FailedPart:
        instance = self._instance
        cls = type(instance.actor)
        try:
            messages = [load_ask(data, cls) for data in packed]
        except Exception as error:  # noqa: BLE001  # Decoding runs the user's constructors.
            return FailedPart(Fault.UNREADABLE, error)
        for message in messages:
            if may_wait(cls, message):
                return FailedPart(Fault.INVALID, _explain_waiting(message))
        replies = []
        message = None
        try:
            for message in messages:
                replies.append(_dump_reply(cls, message, self._call(request, message)))
            # A state that cannot be stored is the error of this part, and not of the batch.
            self._version = (instance.recorder.dump(), self._transactions.staged_count)
        except BaseException as error:
            if ends_program(instance.cell, error):
                raise
            return self._classify_failure(message, wrap_error(instance.cell, message, error))
        return replies

    def _call(self, request: Transact, message: Any) -> Any:
        cell = self._instance.cell
        self._transactions.keep_default_after_delete()
        values.allow_reply(message.__class__)
        handler = self._handler
        tracer = cell.system._tracer
        if tracer is not None:
            span = MessageSpan(tracer, self.key.name, "ask", request.trace)
            handler = partial(span.call_plain, handler)
        self.is_in_handler = True
        try:
            return cell.call_within_work(handler, message)
        finally:
            self.is_in_handler = False
            if self._transactions.is_gap_due:
                self._transactions.show_due_gap()

    def _classify_failure(self, message: Any, error: BaseException) -> FailedPart:
        cls = type(self._instance.actor)
        copy_contents(error)
        self._has_raised = cls._holon_is_entity
        is_answer = isinstance(error, MessageUnhandled) or is_declared_error(cls, message, error)
        return FailedPart(Fault.ANSWER if is_answer else Fault.BUG, error, message)

    def _count_bytes(self) -> None:
        self.byte_count = self._reply_bytes
        if self._version is not None and self.part_count:
            data, _ = self._version
            self.byte_count += len(data)
        if self._transactions.effects is not None:
            self.byte_count += self._transactions.effects.size

    def accept_failure(self, failure: FailedPart) -> None:
        """Note that the caller gets the error of the last part. A bug also fails the actor."""
        shell = self._instance.shell
        transactions = self._transactions
        if failure.fault is Fault.INVALID:
            return
        shell.report_failure(failure.message, failure.error)
        if failure.fault is Fault.BUG:
            transactions.discard(shell.restart(failure.message, failure.error))
        elif transactions.is_hold_shared:
            self.refusal_saved = self.key.hosted.system.loop.create_future()
            transactions.hold(partial(_note_saved, self.refusal_saved))

    # --- undoing parts ---

    @property
    def has_open_parts(self) -> bool:
        """True if parts have run that are neither undone nor in a write."""
        return bool(self._savepoints)

    def undo_parts(self, count: int) -> bool:
        """Undo the last parts. Return False if that has lost the key."""
        undone = self._savepoints[-count:]
        earliest = undone[0]
        del self._savepoints[-count:]
        self.part_count -= count
        self.key.services.counts.transactions["undone"] += count
        version = self._version
        has_changed = version is None or any(before.version != version for before in undone)
        needs_restart = has_changed or self._has_raised or self.is_spent
        if needs_restart and not self._restart_on_the_spot(earliest):
            self._instance.undo()
        self._reply_bytes = earliest.reply_bytes
        self._count_bytes()
        return self._transactions.error is None

    def _restart_on_the_spot(self, savepoint: _Savepoint) -> bool:
        """Return False if only an ordinary restart can undo the parts."""
        if savepoint.version is None or self.is_spent or self._is_restart_observable():
            return False
        instance = self._instance
        data, staged_count = savepoint.version
        handler = instance.renew(data)
        if handler is None:
            return False
        self._handler = handler
        self._behaviour = instance.cell.behaviour
        self._transactions.restore_staged(savepoint.staged)
        # The same state may have other bytes now, as for a set with another order.
        self._version = (instance.recorder.data, staged_count)
        return True

    def _is_restart_observable(self) -> bool:
        """Return whether anything but the actor object itself would notice a restart."""
        return (
            type(self._instance.actor)._holon_has_hooks()
            or self._transactions.error is not None
            or self._transactions.has_uncovered
            or self.key.writes.tables is not None  # Its entries are not among the state's bytes.
            or self._instance.cell.is_tied_to_instance()
        )

    # --- the joint write ---

    def has_changes(self) -> bool:
        """Return whether the parts have changed the key, or have seen what the store lacks.

        That may be a generated default, or the change of a task. A task that has run behind the
        last part does not count.
        """
        writes = self.key.writes
        return writes.has_generated_default or self._version != (writes.data, 0)

    def seal(
        self, new_ids: Sequence[tuple[Transact, bytes]], outcome: asyncio.Future[bool]
    ) -> Write:
        """Make the key's one checkpoint, and return its part of the joint write.

        `new_ids` has each transaction with an id, and the key's replies in it. If this raises, the
        key is closed.
        """
        self._new_ids = new_ids
        self.has_rows = bool(new_ids)
        for request, _ in new_ids:
            self.keeps_default |= request.has_callers_id
        if self.key.writes.has_generated_default:
            self._transactions.note_shown()
        self._savepoints = []
        return self.key.write_jointly(self._transactions.checkpoint, outcome)

    def add_rows(self, *, has_changes: bool) -> None:
        """Put the ids into that checkpoint, each with the key's replies."""
        key = self.key
        for request, replies in self._new_ids:
            id_key = key.name.id_key(request.id)
            used = UsedId(b"", replies, request.job, True, request.digest)
            if request.id_s is None:
                key.open_ids().use(id_key, used)
            else:
                key.open_ids().put(id_key, used, key.hosted.connection.in_seconds(request.id_s))
        self.has_rows = False

    def end_write(self, outcome: asyncio.Future[bool]) -> None:
        """Give the key the outcome of the joint write."""
        if not outcome.cancelled():
            result = "committed" if outcome.result() else "undone"
            self.key.services.counts.transactions[result] += self.part_count
        self.key.end_joint_write(outcome)

    @property
    def is_writing(self) -> bool:
        """True while the key has a write in flight."""
        writes = self.key.writes
        return writes.is_in_flight and writes.error is None

    def call_after_write(self, callback: Release) -> None:
        """Call back once the key's writes so far have ended, with their error if they have one."""
        self.key.writes.hold(callback, is_reply=False)


def _explain_waiting(message: object) -> ConfigError:
    return ConfigError(
        f"transact: the handler of {type(message).__name__} has to be a plain def that returns its"
        " reply, because it must not wait while other keys are held; submit slow work as a job"
    )


def _dump_reply(cls: type[Actor], message: object, result: Any) -> bytes:
    """Return the bytes of a handler's result. Raises `CodecError` and `ConfigError`."""
    if result is not None and hasattr(result, "__await__"):
        if isinstance(result, Coroutine):
            result.close()
        raise _explain_waiting(message)
    if cls._holon_is_entity:
        return values.dump_for_callers(result, any_class=True)
    return values.dump(result)


def _note_saved(saved: asyncio.Future[None], error: BaseException | None) -> None:
    """End a wait for the store, which nobody may await. It is cancelled in place of an error."""
    if error is None:
        settle(saved, None)
    else:
        saved.cancel()
