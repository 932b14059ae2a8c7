"""Decides which transactions form a batch, and which are shed. `batches` has the terms.

A line forms its next batch once its last one has ended. None waits for a batch to fill: those that
have arrived during one commit share the next.

A batch waits for a key only behind batches that are sealed or younger. A sealed one waits for no
key, so no batches deadlock, and the oldest always gets its keys.
"""

from collections import Counter, deque
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from math import inf
from operator import attrgetter, itemgetter
from typing import Any, Protocol

from holon_actors.actors.keyed.stored_messages import LATE_FRACTION, Enlist
from holon_actors.stored.core import batches
from holon_actors.stored.core.batches import Age, KeyName


class Holder(Protocol):
    """A share that has claimed a key of this host."""

    @property
    def age(self) -> Age:
        """That of its batch."""
        ...

    @property
    def is_sealed(self) -> bool:
        """True once it waits for no further key."""
        ...


@dataclass(slots=True, eq=False, repr=False)
class Line:
    """All that wants one key at one desk. The key may be on another host."""

    name: KeyName
    interest: int = 0  # So many transactions at this desk have the key.
    batched_count: int = 0  # So many of those are in a batch.
    waiting: deque[Enlisted] | None = None  # Most keys are nobody's busiest, and need none.
    holders: list[Holder] = field(default_factory=list)

    def lets_wait(self, age: Age) -> bool:
        """Return whether a batch may wait for the key."""
        return all(holder.is_sealed or holder.age > age for holder in self.holders)


@dataclass(slots=True, eq=False, repr=False)
class Enlisted:
    """One transaction at a desk. `reply` is the future of its caller."""

    request: Enlist
    reply: Any
    asked: KeyName  # The caller has sent it to the host of this key.
    asked_name: str  # The name of that key's class, under which the transaction is counted.
    since: float  # When its first attempt has begun, by the store's clock.
    late_at: float  # It does not begin after this time, by the host's clock.
    size_max: int  # Its batch may have so many transactions.
    lines: list[Line]  # It has one for each part.
    line: Line  # It waits in this one.
    is_waiting: bool = False
    is_batched: bool = False  # It counts in the `batched_count` of its lines.

    @property
    def heat(self) -> int:
        """So many transactions at the desk want the key of its line."""
        return self.line.interest


_get_interest = attrgetter("interest")


class Lines:
    """The lines of one desk.

    `draw` returns a random number. `on_change` is called when `queue_arrivals` and `form_batches`
    have something to do. The transactions that they shed are for `take_shed`.
    """

    def __init__(self, draw: Callable[[], int], on_change: Callable[[], None]) -> None:
        self.counts: Counter[str] = Counter()  # The transactions, by the name that was asked.
        self._draw = draw
        self._on_change = on_change
        self._lines: dict[KeyName, Line] = {}
        self._arrivals: list[Enlisted] = []
        self._changed: dict[Line, None] = {}  # These may be able to form a batch.
        self._shed: list[Enlisted] = []

    def _open_line(self, name: KeyName) -> Line:
        line = self._lines.get(name)
        if line is None:
            line = self._lines[name] = Line(name)
        return line

    def _note_change(self, line: Line) -> None:
        if line.waiting:
            if not self._changed:
                self._on_change()
            self._changed[line] = None
        elif not (line.interest or line.holders):
            self._lines.pop(line.name, None)

    # --- transactions ---

    def add(self, request: Enlist, reply: Any, asked: KeyName, since: float, now: float) -> None:
        """Take a transaction. It gets its line with all that arrive at the same time."""
        lines = [self._open_line((name, key)) for name, key, _ in request.parts]
        for line in lines:
            line.interest += 1
        late_at = now + LATE_FRACTION * request.timeout_s
        # One that waits long for a key must not make others wait.
        size_max = 1 if request.is_patient else request.size_max
        if not self._arrivals:
            self._on_change()
        asked_name, _ = asked
        self._arrivals.append(
            Enlisted(request, reply, asked, asked_name, since, late_at, size_max, lines, lines[0])
        )
        self.counts[asked_name] += 1

    def queue_arrivals(self) -> tuple[list[Enlisted], list[Enlisted]]:
        """Put each new transaction into the line of its busiest key.

        Return those that are in a line now, and those that are removed as their line is full.
        """
        arrivals = self._arrivals
        self._arrivals = []
        queued = []
        surplus = []
        for transaction in arrivals:
            line = transaction.line = max(transaction.lines, key=_get_interest)
            if line.waiting is None:
                line.waiting = deque()
            while len(line.waiting) >= batches.LINE_MAX and line.waiting[0].reply.done():
                self.remove(line.waiting.popleft())  # Its caller has left.
            if len(line.waiting) >= batches.LINE_MAX:
                self.remove(transaction)
                surplus.append(transaction)
                continue
            line.waiting.append(transaction)
            transaction.is_waiting = True
            self._changed[line] = None
            queued.append(transaction)
        return queued, surplus

    def put_back(self, transaction: Enlisted, line: Line, size_max: int) -> None:
        """Let a transaction of a batch wait for the next one, ahead of all others in a line."""
        if line.waiting is None:
            line.waiting = deque()
        line.waiting.appendleft(transaction)
        transaction.line = line
        transaction.size_max = size_max
        transaction.is_waiting = True
        self.leave_batch(transaction)

    def leave_batch(self, transaction: Enlisted) -> None:
        """Note that a transaction no longer keeps its lines from forming a batch."""
        for line in transaction.lines:
            line.batched_count -= transaction.is_batched
            self._note_change(line)
        transaction.is_batched = False

    def remove(self, transaction: Enlisted) -> None:
        """Forget a transaction that is in no line's queue."""
        self.counts[transaction.asked_name] -= 1
        transaction.is_waiting = False
        for line in transaction.lines:
            line.interest -= 1
        self.leave_batch(transaction)

    # --- batches ---

    def form_batches(self, now: float) -> Iterator[tuple[Age, list[Enlisted]]]:
        """Yield the batches that may begin, the oldest first.

        Each has to claim its keys before the next is taken, which may then have to wait.
        """
        changed = [(line.waiting[0].since, line) for line in self._changed if line.waiting]
        self._changed = {}
        changed.sort(key=_get_first)
        for _, line in changed:
            while line.waiting and not line.batched_count:
                number = self._draw()
                if line.holders and not line.lets_wait((line.waiting[0].since, number)):
                    break
                batch = self._take_batch(line, now)
                if batch:
                    yield (min(map(_get_since, batch)), number), batch

    def _take_batch(self, first: Line, now: float) -> list[Enlisted]:
        """Take the transactions of a line, and of all lines that they connect it with."""
        batch = _Batch()
        connected = [first]
        for line in connected:  # The loop also visits the lines that it appends.
            waiting = line.waiting
            while waiting:
                transaction = waiting[0]
                if transaction.reply.done() or transaction.late_at <= now:
                    self._shed_one(waiting.popleft())
                    continue
                if not batch.try_add(transaction):
                    break
                waiting.popleft()
                for other in transaction.lines:
                    if other not in batch.lines:
                        batch.lines.add(other)
                        if other.waiting and other is not first and not other.batched_count:
                            connected.append(other)
        for transaction in batch.transactions:
            transaction.is_waiting = False
            # A patient transaction may wait long for its busy key, and holds no other meanwhile.
            transaction.is_batched = not transaction.request.is_patient
            for line in transaction.lines:
                line.batched_count += transaction.is_batched
        return batch.transactions

    # --- shedding ---

    def _shed_one(self, transaction: Enlisted) -> None:
        self.remove(transaction)
        self._shed.append(transaction)

    def shed_late(self, now: float) -> float:
        """Shed all waiting transactions that are late. Return when the next one will be.

        Such a transaction would commit just when its caller leaves, and take the place of one whose
        caller still waits.
        """
        next_late_at = inf
        for line in [line for line in self._lines.values() if line.waiting]:
            assert line.waiting is not None
            late = [transaction for transaction in line.waiting if transaction.late_at <= now]
            if late:
                line.waiting = deque(each for each in line.waiting if each.late_at > now)
            for transaction in late:
                self._shed_one(transaction)
            next_late_at = min(next_late_at, min(map(_get_late_at, line.waiting), default=inf))
        return next_late_at

    def take_shed(self) -> list[Enlisted]:
        """Return the transactions that were removed since the last call, as they are late."""
        shed = self._shed
        self._shed = []
        return shed

    # --- the keys of this host ---

    def lets_wait(self, name: KeyName, age: Age) -> bool:
        """Return whether a batch may wait for a key."""
        line = self._lines.get(name)
        return line is None or not line.holders or line.lets_wait(age)

    def add_holder(self, name: KeyName, holder: Holder) -> Line:
        """Note that a share claims a key, and return the key's line."""
        line = self._open_line(name)
        line.holders.append(holder)
        return line

    def remove_holder(self, line: Line, holder: Holder) -> None:
        """Undo `add_holder`."""
        line.holders.remove(holder)
        self._note_change(line)


class _Batch:
    """A batch that is being formed."""

    __slots__ = ("_byte_count", "_ids", "_size_max", "lines", "transactions")

    def __init__(self) -> None:
        self.transactions: list[Enlisted] = []
        self.lines: set[Line] = set()
        self._ids: set[str] = set()
        self._size_max = batches.BATCH_MAX
        self._byte_count = 0

    def try_add(self, transaction: Enlisted) -> bool:
        """Add a transaction and return True, if it fits. The first one always does."""
        request = transaction.request
        size_max = min(self._size_max, transaction.size_max)
        byte_count = self._byte_count + request.byte_count
        if self.transactions and (
            len(self.transactions) >= size_max
            or len(self.lines) + len(transaction.lines) > batches.BATCH_KEYS_MAX
            or byte_count > batches.BATCH_BYTES_MAX
            # The keys look their ids up before the batch, so a repeat would not find its first.
            or request.id in self._ids
        ):
            return False
        self.transactions.append(transaction)
        self._size_max = size_max
        self._byte_count = byte_count
        if request.id:
            self._ids.add(request.id)
        return True


_get_first = itemgetter(0)
_get_since = attrgetter("since")
_get_late_at = attrgetter("late_at")
