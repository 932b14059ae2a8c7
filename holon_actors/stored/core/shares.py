"""Decides which transactions of a share run, and which are undone. `batches` has the terms.

After each round, the share's keys are as if just the transactions with a yes had run, in the order
of the batch. So an undo takes with it all that has seen it: the later transactions on its keys run
again, and so on through their keys. A refusal by such a key is void, as it may have depended on the
undone change.

A key is *lost* if its actor has restarted in the ordinary way, which drops all its parts.
"""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Any, NamedTuple, Protocol

from holon_actors.actors.keyed.stored_messages import Transact
from holon_actors.errors import ConfigError
from holon_actors.persistence.rows import UsedId
from holon_actors.stored.core import batches
from holon_actors.stored.core.batches import KeyName, Outcome
from holon_actors.stored.core.ids import refuse_repeat

NEEDS_ID = (
    "transact: Holon may repeat the handler of a reminder, a stored message, an ask with an id or"
    " an ask through an EntityRef, and each run would commit; give the transaction an id=, such as"
    " the number of a bill"
)


class Fault(Enum):
    """Why a part has no replies."""

    UNREADABLE = auto()  # This host cannot decode a message.
    INVALID = auto()  # The call is wrong, whatever the key's state is.
    ANSWER = auto()  # A handler has raised an error that its class expects.
    BUG = auto()  # It has raised any other, or has left a state that cannot be stored.


class FailedPart(NamedTuple):
    """A part that has raised `error`, for `message` if it has got to one."""

    fault: Fault
    error: BaseException
    message: Any = None


class ClaimedKey(Protocol):
    """One key that a share wants."""

    @property
    def name(self) -> KeyName:
        """Which key it is."""
        ...

    @property
    def is_ready(self) -> bool:
        """True if it is held, its earlier changes are saved, and the ids are looked up."""
        ...

    @property
    def problem(self) -> BaseException | None:
        """Why it never will be ready, if that is known."""

    @property
    def uses(self) -> dict[str, UsedId | None]:
        """The earlier use of each id that its transactions have."""
        ...

    @property
    def hold(self) -> HeldKey:
        """The key itself, once it is ready."""
        ...


class HeldKey(Protocol):
    """One key that a share has got. Its parts are a stack."""

    @property
    def transaction_count(self) -> int:
        """So many transactions of the share have it."""
        ...

    @property
    def part_count(self) -> int:
        """So many parts have begun on it, and are not undone."""
        ...

    @property
    def is_spent(self) -> bool:
        """True if a part has called `become`, `stop` or `delete`, so that no other may follow."""
        ...

    @property
    def has_deleted(self) -> bool:
        """True if a part has called `delete`."""
        ...

    @property
    def byte_count(self) -> int:
        """About so many bytes would its write and its replies take."""
        ...

    @property
    def is_lost(self) -> bool:
        """True if its actor has stopped, or restarts."""
        ...

    def find_hindrance(self, store_id: bytes, *, is_shared: bool) -> tuple[Outcome, Any] | None:
        """Return why it takes no transaction of this store, or none in a batch of several."""

    def run_part(self, request: Transact, messages: Sequence[bytes]) -> list[bytes] | FailedPart:
        """Run the handlers of a further part, and return their replies."""
        ...

    def accept_failure(self, failure: FailedPart) -> None:
        """Note that the caller gets the error of the last part. A bug also fails the actor."""

    def undo_parts(self, count: int) -> bool:
        """Undo the last parts. Return False if that has lost the key."""
        ...

    def note_fragile(self) -> None:
        """Have the key take one transaction at a time for a while."""


@dataclass(slots=True, eq=False, repr=False)
class Entry:
    """The parts that one transaction has in one share. Each is a name, a key and its messages."""

    number: int  # Its position in the batch.
    request: Transact
    parts: Sequence[Any]
    keys: Sequence[HeldKey] = ()  # There is one for each part, once all its claims are ready.
    claims: list[ClaimedKey] = field(default_factory=list)
    outcome: Outcome | None = None  # None stands for a transaction that has yet to run.
    result: Any = None  # With a yes, this has the replies of each part.
    refuser: HeldKey | None = None  # A refusal has seen the state of this key.
    has_failed: bool = False  # It has any outcome but a yes.

    def end(self, outcome: Outcome | None, result: Any = None) -> None:
        """Set the outcome."""
        self.outcome = outcome
        self.result = result
        self.has_failed = outcome is not None and outcome is not Outcome.YES


class ShareRun:
    """Runs the entries of one share. `batch_size` counts the transactions of the whole batch."""

    __slots__ = ("_batch_size", "_byte_count", "_clock", "_ends_at", "_has_lease", "entries")

    def __init__(
        self,
        entries: Sequence[Entry],
        batch_size: int,
        clock: Callable[[], float],
        has_lease: Callable[[], bool],
    ) -> None:
        self.entries = entries
        self._batch_size = batch_size
        self._clock = clock
        self._has_lease = has_lease
        self._ends_at = 0.0  # The running round begins no transaction after this time.
        self._byte_count = 0  # The sum over the keys.

    # --- before the handlers ---

    def admit(self, store_id: bytes) -> None:
        """End the transactions that must not run, as the wait for their keys is over."""
        for entry in self.entries:
            if entry.outcome is None:
                hindrance = self._take_keys(entry, store_id)
                if hindrance is not None:
                    entry.end(*hindrance)

    def _take_keys(self, entry: Entry, store_id: bytes) -> tuple[Outcome, Any] | None:
        """Give a transaction the holds of its claims. Return its outcome if it must not run."""
        for claim in entry.claims:
            if claim.problem is not None:
                return Outcome.OBSTACLE, str(claim.problem) or repr(claim.problem)
            if not claim.is_ready:
                return Outcome.BUSY, claim.name
        entry.keys = [claim.hold for claim in entry.claims]
        request = entry.request
        for claim in entry.claims:
            used = claim.uses[request.id] if request.id else None
            if used is not None:
                error = refuse_repeat(request, used)
                return (Outcome.REPEATED, None) if error is None else (Outcome.REFUSED, error)
        for key in entry.keys:
            hindrance = key.find_hindrance(store_id, is_shared=self._batch_size > 1)
            if hindrance is not None:
                return hindrance
        return None

    # --- a round ---

    def settle(self, left_out: Collection[int]) -> None:
        """Undo the transactions that the leader has left out, and run all that have no outcome."""
        self._ends_at = self._clock() + batches.ROUND_S
        for entry in self.entries:
            if entry.outcome is None and entry.number in left_out:
                entry.end(Outcome.AGAIN)
        self._rewind(left_out)
        while not self._run_open():
            self._rewind(())

    def _run_open(self) -> bool:
        """Run the transactions without an outcome. Return False as soon as a key is lost."""
        for entry in self.entries:  # noqa: SIM110  # A generator would cost each one a call.
            if entry.outcome is None and not self._run(entry):
                return False
        return True

    def _rewind(self, left_out: Collection[int]) -> None:
        """Undo some transactions, those of lost keys, and all that have seen their changes."""
        while True:
            undone: dict[HeldKey, int] = {}  # The number of parts, by key.
            for entry in self.entries:
                if entry.outcome is Outcome.REFUSED and entry.refuser in undone:
                    entry.end(Outcome.AGAIN)
                if entry.outcome is not Outcome.YES:
                    continue
                is_left_out = entry.number in left_out
                if is_left_out or any(key in undone or key.is_lost for key in entry.keys):
                    entry.end(Outcome.AGAIN if is_left_out else None)
                    for key in entry.keys:
                        undone[key] = undone.get(key, 0) + 1
            # An undo may lose its key, and so the earlier parts too.
            if all([self._undo(key, count) for key, count in undone.items()]):  # noqa: C419
                return

    def _undo(self, key: HeldKey, part_count: int) -> bool:
        self._byte_count -= key.byte_count
        was_lost = key.is_lost
        is_kept = key.undo_parts(part_count)
        self._byte_count += key.byte_count
        if not (is_kept or was_lost) and key.transaction_count > 1:
            key.note_fragile()  # Each undo in the next batch would restart it again.
        return is_kept

    def _run(self, entry: Entry) -> bool:
        """Give a transaction its outcome. Return False if that has lost a key."""
        keys = entry.keys
        postponement = self._find_postponement(keys)
        if postponement is not None:
            entry.end(*postponement)
            return True
        order: Sequence[int] = range(len(keys))
        if self._batch_size > 1:
            # The busiest key runs last, so that the refusal of another does not touch it.
            order = sorted(order, key=[key.transaction_count for key in keys].__getitem__)
        replies: list[Any] = [None] * len(keys)
        for begun_count, position in enumerate(order, 1):
            key = keys[position]
            self._byte_count -= key.byte_count
            _, _, messages = entry.parts[position]
            result = replies[position] = key.run_part(entry.request, messages)
            self._byte_count += key.byte_count
            if isinstance(result, FailedPart):
                self._judge_failure(entry, key, result)
            elif key.has_deleted and key.part_count > 1:
                entry.end(Outcome.ALONE)  # Its erasure would miss the ids of the earlier ones.
            else:
                continue
            begun_keys = [keys[begun] for begun in order[:begun_count]]
            return all([self._undo(begun, 1) for begun in begun_keys])  # noqa: C419
        entry.end(Outcome.YES, replies)
        return True

    def _find_postponement(self, keys: Sequence[HeldKey]) -> tuple[Outcome, Any] | None:
        is_shared = self._batch_size > 1
        for key in keys:
            if key.is_lost and not is_shared:
                return Outcome.OBSTACLE, "one of its keys has restarted"
            if key.is_spent or key.is_lost:
                return Outcome.AGAIN, None
        if not self._has_lease():  # The keys may have a successor by now.
            return Outcome.OBSTACLE, "a host of its keys has no lease"
        is_full = self._byte_count > batches.SHARE_BYTES_MAX
        if is_shared and (is_full or self._clock() > self._ends_at):
            return Outcome.AGAIN, None
        return None

    def _judge_failure(self, entry: Entry, key: HeldKey, failure: FailedPart) -> None:
        if failure.fault is Fault.UNREADABLE:
            # If that lasts, the caller gets the error from its probe of the key.
            entry.end(Outcome.OBSTACLE, str(failure.error) or repr(failure.error))
        elif failure.fault is Fault.BUG and key.part_count > 1:
            # The earlier parts may be the cause, and the actor's failure would drop them.
            entry.end(Outcome.ALONE)
        else:
            key.accept_failure(failure)
            entry.end(Outcome.REFUSED, failure.error)
            entry.refuser = key

    def void_refusals(self, key: HeldKey) -> None:
        """Note that a key has lost changes from beside the batch, which its refusals have seen."""
        for entry in self.entries:
            if entry.outcome is Outcome.REFUSED and entry.refuser is key:
                entry.end(Outcome.AGAIN)

    # --- after a round ---

    def list_agreed(self) -> list[Entry]:
        """Return the transactions with a yes."""
        return [entry for entry in self.entries if entry.outcome is Outcome.YES]

    def has_refused_none(self, left_out: Collection[int]) -> bool:
        """Return whether all transactions have a yes, apart from those left out before."""
        return all(
            entry.outcome is Outcome.YES or entry.number in left_out for entry in self.entries
        )


def refuse_other_store(address: object) -> ConfigError:
    """Return the error for a key that no write can hold together with the others."""
    return ConfigError(f"transact: {address} is in another store than the other keys")
