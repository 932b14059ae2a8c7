"""Matches the calls of a job's code with its records, and decides what happens next.

A *call* is anything that the code waits for, such as a step, and its *record* in the store holds
its result. A call finds its record by its kind, its *scope* (the branch or item that it is made
in), its name, the *digest* (a hash) of its input, and its number among equal calls. Each record
also has an `order`, which says when the code received its result.

The code receives one result at a time, and runs until all its tasks wait. Recorded results come in
their original order, so code that has not changed repeats its calls exactly, and the next record
has always been requested. If it has not, the code has changed, and `Replay._past_a_change` searches
for a safe way to continue.

The rule is that no new step with side effects starts while any record is *owed*. A record is owed
if it has side effects, and the code has not requested it again, unless it is *exempt*, such as the
loser of a race. A record that the replay leaves out is *passed*. A *pure* step has no side effects,
and may always run. If there is no safe way, the job pauses with the reason "flow-changed".

Sleeps need more rules. They have no name, and one whose duration has changed keeps its record. So
they are matched by their order, and their lengths only show whether the code has removed or added
one.

A request to a model may have a *question*: a second digest, which records from before 0.6.0
lack. A stored answer goes only to a call with the same question. A record without a question is
matched by its name and input alone.
"""

import asyncio
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from functools import partial
from hashlib import blake2b
from heapq import heappop, heappush
from typing import Any, NamedTuple

from holon_actors.durable.replay.calls import (
    IN_OPEN_STEP,
    LATE_ATTEMPT,
    JobCall,
    SleepCall,
    SleepTimes,
    current_position,
)
from holon_actors.flows.combinators.waiting import SleepBody
from holon_actors.persistence.codec import values
from holon_actors.persistence.rows import JobRecord, record_changes
from holon_actors.util.loops.asyncio_private import callback_of, run_handle
from holon_actors.util.user_errors import error_text
from holon_actors.util.values.secret_errors import without_secrets
from holon_actors.util.withheld_errors import mark_by_error

_ROUNDING_S = 1e-4  # A stored time may lie this much before the deadline that it stands for.

_Identity = tuple[str, str, str, bytes]  # kind, scope, name and digest
_TIMERS = ("sleep", "backoff", "timeout")
# The records of these kinds belong to combinators, whose names are made of their steps' names.
_NAMED_BY_PARTS = ("loop", "backoff", "timeout")
# A backoff keeps the counts of at most this many deleted steps, besides those of the last attempt.
# Steps whose inputs differ in each attempt would otherwise let it grow.
_OLDER_MAX = 100
_ERROR_CHARACTERS_MAX = 500  # A pause quotes this much of an error's message.


# --- timers and sleeps ---


class Timer(asyncio.TimerHandle):
    """A timer of a job's loop, which is recorded as a sleep.

    Its digest identifies the step before it, and its scope contains its length. So it finds its
    record even if a library has added or removed other timers.
    """

    call: SleepCall | None = None

    def prepare(self, loop: asyncio.AbstractEventLoop, seconds: float) -> None:
        """Create the timer's call, which is requested when the job next waits."""
        is_sleep = getattr(callback_of(self), "__module__", "") == "asyncio.futures"
        name = "asyncio.sleep" if is_sleep else "timer"
        position = current_position.get()
        after = (
            position.scope,
            position.late_attempt,
            getattr(asyncio.current_task(), "last_step", None),
        )
        digest = blake2b(ascii(after).encode(), digest_size=16).digest()
        body = SleepTimes(round(seconds, 6), None, round(seconds, 4))
        position = position._replace(scope=f"{position.scope}/{body.length}s")
        self.call = SleepCall(
            name, digest, position=position, future=loop.create_future(), sleep=body
        )
        self.call.future.add_done_callback(self._expire)
        for tasks in position.task_sets:
            tasks.add(self.call)

    def withdraw(self) -> None:
        """Give up the timer's call, because the timer has expired or is cancelled."""
        call, self.call = self.call, None
        if call is not None:
            call.position.program.withdraw(call)
            for tasks in call.position.task_sets:
                tasks.discard(call)

    def _expire(self, future: Any) -> None:
        call = self.call
        if call is not None:
            loop = future.get_loop()
            if 0 < self.when() - loop.now < _ROUNDING_S:
                # Otherwise anyio would set timers for the remainder without end.
                loop.now = self.when()
            if call.name == "timer":
                call.position.program.last_timer = call.record
            self.withdraw()
            run_handle(self)


def past_removed_sleeps(call: SleepCall, numbered: Callable[[int], JobRecord | None]) -> int:
    """Return the number of the record that a sleep continues, skipping sleeps that were removed.

    A later record is chosen if it has the sleep's length, and only finished sleeps lie before it.
    `numbered` finds the records of the sleep's scope by their numbers.
    """
    record = numbered(call.number)
    while record is not None and _length_of(record) != call.sleep.length:
        following = numbered(record.number + 1)
        is_next = following is not None and following.seq - 1 == record.order
        record = following if is_next else None
    return call.number if record is None else record.number


def _length_of(record: JobRecord) -> Any:
    return values.load(record.inline) if record.inline else None


class _Taken(NamedTuple):
    """The record that a sleep has taken although its length differs. It may be a later sleep's."""

    record: JobRecord
    by: SleepCall  # The sleep that has taken the record.
    added: SleepBody | SleepTimes  # the body of the first sleep that has taken another's record
    is_latest: bool = True  # True until another sleep follows.
    # True if a step has followed that had finished before the record started.
    is_early: bool = False

    def belongs_to(self, call: SleepCall) -> bool:
        """Return whether the record really was that of `call`, a later sleep."""
        has_its_length = self.is_latest and _length_of(self.record) == call.sleep.length
        is_its_record = self.is_early or has_its_length
        return is_its_record and self.by.future.done()

    def after_step(self, record: JobRecord) -> _Taken:
        """Return what is known once the code has requested an earlier record."""
        had_finished = record.order is not None and record.order < self.record.seq
        return self._replace(is_early=True) if had_finished and self.by.future.done() else self


class AddedSleeps:
    """Makes up for a sleep that new code has added before a recorded one.

    The added sleep takes the record of the next one, as it looks like a change of that one's
    duration. When the recorded sleep follows after all, it waits for the time of the added one
    instead. It is recognized by its length, or by the steps that came before it.
    """

    def __init__(self) -> None:
        # By the loop and the place in the code at which the sleep was made.
        self._taken: dict[tuple[int, object], _Taken] = {}

    def note(self, call: JobCall, record: JobRecord | None) -> None:
        """Register a call, with the record that it continues."""
        if not self._taken and not isinstance(call, SleepCall):
            return
        place = call.digest if call.name == "asyncio.sleep" else call.scope
        position = call.loop, place
        taken = self._taken.pop(position, None)
        if not isinstance(call, SleepCall):
            if taken is not None and record is not None and record.seq < taken.record.seq:
                self._taken[position] = taken.after_step(record)
            return
        body = call.sleep
        if taken is not None:
            added = taken.added
            if taken.belongs_to(call):
                body, added = added, body
            # If more of the earlier steps follow, this sleep was added too.
            self._taken[position] = _Taken(taken.record, taken.by, added, is_latest=False)
        if record is None:
            call.sleep = SleepTimes(body.seconds, body.until, call.sleep.length)
        elif _length_of(record) != call.sleep.length:
            self._taken[position] = _Taken(record, call, body)


# --- matching ---


class Start(NamedTuple):
    """These calls have no result that the code has received before, and may start."""

    calls: list[JobCall]


class Pause(NamedTuple):
    """The job cannot continue safely."""

    reason: str
    step: str | None
    detail: str
    record: JobRecord | None = None  # the one that `resume` resets


class WasInline(Exception):
    """An earlier release has run the function of an open step as a part of the job's code."""


# A call whose recorded result is next, the record of a cancellation, or None: wait for a result.
# A call without a record gets `WasInline`.
Decision = JobCall | JobRecord | Start | Pause | None


class Replay:
    """The records of a job, and the calls that its code has made in this run."""

    def __init__(self, records: Iterable[JobRecord], *, is_forced: bool = False) -> None:
        self.records = {record.seq: record for record in records}
        self.records_in_open_steps = {
            seq: record for seq, record in self.records.items() if IN_OPEN_STEP in record.scope
        }
        self._new_open_steps: deque[JobCall] = deque()  # Those that a replay has no record of.
        # Records that were exempted or otherwise changed, for the caller to take and store.
        self.exempted: list[JobRecord] = []
        self.starts = Starts()
        # The `order` of the last result that the code has received. Results that were inserted
        # before older ones do not count.
        self.last_order = 0
        # True after a `resume` with `force`: owed records may be left out.
        self._is_forced = is_forced
        all_records = self.records.values()
        # The last number of the job's sequence, which numbers both records and results.
        self._last = max(
            (max(record.seq, record.order or 0, record.last_number) for record in all_records),
            default=0,
        )
        # The records whose results the code has still to receive again, in their original order.
        received = (record for record in all_records if record.order)
        self._order = deque(sorted(received, key=lambda record: record.order or 0))

        self._unrequested = dict(self.records)  # The records that no call has matched, by number.
        # The records in the current iteration of each loop, by the number of the loop's record.
        self._by_loop: dict[int, dict[int, JobRecord]] = {}
        # By loop, identity and number among equal calls. Unchanged code finds its records here.
        self._by_position: dict[tuple[int, _Identity, int], JobRecord] = {}
        # By kind, name and digest, and by question, for a call that has moved to another scope.
        self._by_content: dict[tuple[str, str, bytes, bytes | None], deque[JobRecord]] = {}
        # By loop, kind, scope and digest, for a combinator whose name has changed with its steps.
        self._combinators: dict[tuple[int, str, str, bytes], list[JobRecord]] = {}
        self._owed: dict[int, JobRecord] = {}
        for record in all_records:
            if record.kind in _NAMED_BY_PARTS:
                position = record.loop, record.kind, record.scope, record.digest
                self._combinators.setdefault(position, []).append(record)
            self._by_loop.setdefault(record.loop, {})[record.seq] = record
            self._by_position.setdefault((record.loop, _identity(record), record.number), record)
            content = record.kind, record.name, record.digest, record.question
            self._by_content.setdefault(content, deque()).append(record)
            if record.has_effects and not record.is_exempt:
                self._owed[record.seq] = record

        self._passed: set[int] = set()  # The numbers of the records that were left out.
        # The names of the steps whose questions have changed, so that their numbers mean nothing.
        self._renumbered: set[str] = set()
        self._added_sleeps = AddedSleeps()
        # Sleeps without a record, by digest. The code may request owed records after them.
        self._new_sleeps: dict[bytes, JobCall] = {}
        self._newest_requested = 0  # The highest number of a record that a call has matched.
        self._counts: dict[int, dict[_Identity, int]] = {}  # The calls so far, by loop.

        # The calls that have a recorded result, by the `order` of that result.
        self._deliverable: dict[int, JobCall] = {}
        self._deliverable_order: list[int] = []  # A heap of the keys of `_deliverable`.
        # A heap of only those keys whose results are delivered out of order.
        self._inserted_order: list[int] = []

        # New calls, which may still get a record of another scope.
        self._unmatched: list[JobCall] = []
        # The next three groups have the calls that wait for `decide` to start them.
        self._new: dict[JobCall, None] = {}  # Calls with side effects and without a record.
        self._pure: dict[JobCall, None] = {}  # Calls without side effects, other than timers.
        self._others: dict[JobCall, None] = {}  # Timers, and calls with an unfinished record.
        self._running_pure: dict[JobCall, None] = {}  # The started calls that came from `_pure`.
        # All calls that have started, and have not finished.
        self._running: dict[JobCall, None] = {}

    @property
    def is_complete(self) -> bool:
        """True once the code has caught up with the records."""
        return not self._order and not self._owed

    @property
    def has_results_left(self) -> bool:
        """True while the code has not received all results that an earlier run has received."""
        return bool(self._order)

    @property
    def first_owed(self) -> JobRecord | None:
        """The first record that the code still has to request."""
        return next(iter(self._owed.values()), None)

    @property
    def has_running_calls(self) -> bool:
        """True if a call has started, and has not finished."""
        return bool(self._running)

    def attempt_of(self, call: JobCall) -> int:
        """Return the number of a step's attempt, whose start is in its record."""
        record = call.record
        assert record is not None
        if not call.position.is_retried:
            return record.attempts
        return max(self.starts.of(record), call.position.earlier_loops + record.attempts)

    def unrequested_step(self, name: str, digest: bytes) -> JobRecord | None:
        """Return the first record of a step with this input that no call has matched."""
        return next(self.unrequested_steps(name, digest), None)

    def unrequested_steps(self, name: str, digest: bytes) -> Iterator[JobRecord]:
        """Like `unrequested_step`, for all such records."""
        records = self._by_content.get(("step", name, digest, None), ())
        return (record for record in records if record.seq in self._unrequested)

    def use_up(self, record: JobRecord) -> None:
        """Count an exempt record without a result as requested, although no call has it."""
        del self._unrequested[record.seq]

    def had_step_without_question(self, name: str, digest: bytes) -> bool:
        """Return whether an earlier run has recorded such a step, and no question for it."""
        return ("step", name, digest, None) in self._by_content

    # --- what the code does ---

    def number(self, call: JobCall) -> None:
        """Number a call among those with the same name and input."""
        counts = self._counts.setdefault(call.loop, {})
        identity = _identity(call)
        call.number = counts.get(identity, 0)
        if isinstance(call, SleepCall) and self._unrequested:
            call.number = past_removed_sleeps(call, partial(self._numbered, call))
        counts[identity] = call.number + 1

    def request(self, call: JobCall) -> None:
        """Register a numbered call."""
        may_match = bool(self._unrequested) and call.record is None
        record = self._numbered(call, call.number) if may_match else None
        if record is not None and record.question and not self._keeps_number(call, record):
            self._renumbered.add(call.name)
            record = None
        if record is not None:
            self._match(call, record)
        else:
            if may_match:
                self._unmatched.append(call)
                if call.position.opens is not None:
                    self._new_open_steps.append(call)
            self._hold(call, is_new=True)
        continued = call.record
        if may_match and continued is None and not isinstance(call, SleepCall):
            # The code may have moved the call, which then gets a record of another scope later.
            moved = self._with_same_content(call)
            if moved:
                continued = moved[0]
        self._added_sleeps.note(call, continued)

    def _keeps_number(self, call: JobCall, record: JobRecord) -> bool:
        """Return whether a call may take the record with its number, which has a question."""
        if call.name in self._renumbered:
            return False
        return record.status != "done" or call.position.question in (None, record.question)

    def request_timers(self, calls: list[JobCall]) -> None:
        """Register the calls of a reaction's `Timer`s. Timers with an unchanged length get their
        records first, and those with a new length take the records that are left.
        """
        for call in calls:
            self.number(call)
        for call in sorted(calls, key=lambda timer: self._numbered(timer, timer.number) is None):
            record = self._numbered(call, call.number) or self._with_other_length(call)
            if record is not None:
                self._match(call, record)
            else:
                self._hold(call, is_new=True)
            if call.name == "asyncio.sleep":
                self._added_sleeps.note(call, record)
                if record is None and self._owed:
                    self._new_sleeps.setdefault(call.digest, call)

    def _with_other_length(self, call: JobCall) -> JobRecord | None:
        """Return the record that a timer had before its length was changed, if there is one."""
        for record in self._with_same_content(call):
            if record.loop == call.loop and record.seq in self._unrequested:
                is_later = self._order and record.seq > (self._order[0].order or 0)
                return None if is_later and call.name == "timer" else record
        return None

    def _with_same_content(self, call: JobCall) -> deque[JobRecord]:
        """Return the records with a call's kind, name and input, from the first unrequested one
        on.
        """
        question = call.position.question
        if question is not None and call.name not in self._renumbered:
            return self._with_question(call, None) or self._with_question(call, question)
        return self._with_question(call, question)

    def _with_question(self, call: JobCall, question: bytes | None) -> deque[JobRecord]:
        records = self._by_content.get((call.kind, call.name, call.digest, question), deque())
        while records and records[0].seq not in self._unrequested:
            records.popleft()
        return records

    def _numbered(self, call: JobCall, number: int) -> JobRecord | None:
        """Return the unrequested record with this number among those of calls like `call`."""
        record = self._by_position.get((call.loop, _identity(call), number))
        return record if record is not None and record.seq in self._unrequested else None

    def forget(self, call: JobCall) -> None:
        """Forget a call that has its result, or that the code no longer waits for."""
        for calls in (self._new, self._pure, self._others, self._running, self._running_pure):
            calls.pop(call, None)
        if call.record is not None and self._deliverable.get(call.record.order or 0) is call:
            del self._deliverable[call.record.order or 0]

    def _match(self, call: JobCall, record: JobRecord) -> None:
        """Give a call its record. The call then waits for the recorded result, or for its start if
        the code has not received a result before.
        """
        call.record = record
        call.key.text = record.key
        del self._unrequested[record.seq]
        self._owed.pop(record.seq, None)
        self._newest_requested = max(self._newest_requested, record.seq)
        if record.order is None:
            if record.status != "done":
                record.question = call.position.question
            self._hold(call, is_new=False)
            return
        self._deliverable[record.order] = call
        heappush(self._deliverable_order, record.order)
        if record.is_inserted or record.seq in self._passed:
            heappush(self._inserted_order, record.order)

    def _hold(self, call: JobCall, *, is_new: bool) -> None:
        """Keep a call without a result until `decide` lets it start."""
        if call.has_effects:
            held = self._new if is_new else self._others
        else:
            held = self._others if call.kind in _TIMERS else self._pure
        held[call] = None

    # --- new records ---

    def next_number(self) -> int:
        """Return the next number of the job's sequence."""
        self._last += 1
        return self._last

    def skip_numbers(self, last: int) -> None:
        """Have all further numbers be higher than `last`."""
        self._last = max(self._last, last)

    def add(self, record: JobRecord) -> None:
        """Register a new record."""
        self.records[record.seq] = record
        if IN_OPEN_STEP in record.scope:
            self.records_in_open_steps[record.seq] = record
        self._by_loop.setdefault(record.loop, {})[record.seq] = record

    def remove(self, record: JobRecord) -> None:
        """Forget a record."""
        for records in (self.records, self._unrequested, self._by_loop.get(record.loop, {})):
            records.pop(record.seq, None)
        self.records_in_open_steps.pop(record.seq, None)
        self.starts.remove(record)

    def with_iteration(self, record: JobRecord) -> Iterator[JobRecord]:
        """Yield a record, and for a loop also those within it."""
        yield record
        for inner in self._by_loop.get(record.seq, {}).values():
            yield from self.with_iteration(inner)

    def finish_iteration(self, loop: JobRecord) -> list[JobRecord]:
        """Forget the records of a loop's current iteration, and return them."""
        self._counts.pop(loop.seq, None)
        removed = list(self._by_loop.pop(loop.seq, {}).values())
        for record in tuple(removed):
            self.remove(record)
            if record.kind == "loop":
                removed += self.finish_iteration(record)
        return removed

    def drop_attempt(self, record: JobRecord) -> list[JobRecord]:
        """Forget a record of a failed attempt. Returns it, and for a loop also those within it."""
        if record.seq not in self.records:
            return []
        if LATE_ATTEMPT in record.scope:
            self._counts.get(record.loop, {}).pop(_identity(record), None)
        self.remove(record)
        return [record, *self.finish_iteration(record)]

    # --- decisions ---

    def decide(self) -> Decision:
        """Return what happens next, when all tasks of the job wait."""
        while True:
            in_order = self._next_in_order() if self._order else None
            if in_order is not None:
                return in_order
            inline_call = self._take_inline_call() if self._new_open_steps else None
            if inline_call is not None:
                return inline_call
            if self._order and self._order[0].is_exempt:
                self._pass(self._order.popleft())
                continue
            if self._unmatched:
                self._match_other_scopes()
                continue
            if self._inserted_order:
                inserted = self._first_deliverable(self._inserted_order)
                if inserted is not None:
                    return inserted
            if self.is_complete:
                self._is_forced = False
                self._deliverable_order.clear()
                return self._start(self._others, self._pure, self._new)
            has_moved, decision = self._past_a_change()
            if not has_moved:
                return decision

    def _take_inline_call(self) -> JobCall | None:
        """Return the call of an open step that has no record, although the records go on."""
        awaited = self._order[0] if self._order else self.first_owed
        if awaited is None or IN_OPEN_STEP in awaited.scope:
            return None
        while self._new_open_steps:
            call = self._new_open_steps.popleft()
            if call in self._new and not self._with_same_content(call):
                return call
        return None

    def decide_finish(self, error: BaseException | None) -> Pause | None:
        """Decide whether the job may finish, now that its function has returned or raised."""
        self._new.clear()
        owed = [record for record in self._owed.values() if not self._is_passed(record)]
        if not owed or self._is_forced:
            return None
        change = "finishes without calling it"
        if error is not None:
            message = error_text(without_secrets(error))[:_ERROR_CHARACTERS_MAX]
            change = f"fails before calling it, with {type(error).__name__}: {message}"
            change = mark_by_error(change, error)
        detail = f"step {owed[0].name!r} has run, but the code now {change}"
        return Pause("flow-changed", owed[0].name, detail)

    def _next_in_order(self) -> JobCall | JobRecord | None:
        """Return the call whose result the code has originally received next, or the record of the
        job's cancellation. Returns None if the code has not made that call, or no result is left.
        """
        order = self._order
        while order:
            record = order[0]
            if record.kind == "stop":
                self._unrequested.pop(record.seq, None)
                self.last_order = record.order or 0
                return order.popleft()
            if record.seq in self._unrequested:
                return None
            call = self._deliverable.pop(order.popleft().order or 0, None)
            if call is not None:
                self.last_order = record.order or 0
                return call
        return None

    def _past_a_change(self) -> tuple[bool, Decision]:
        """Try the ways to continue after a change of the code, safest first.

        Returns True and no decision if `decide` has to look again, and else False and the decision.
        """
        # Pure steps are always safe, and their results may lead the code to the owed records.
        if self._pure or self._running_pure:
            return False, self._start(self._pure)
        if self._order and self._is_passed(self._order[0]):
            self._pass(self._order.popleft())
            return True, None
        # The code may need a later result before it makes the missing call.
        call = self._first_deliverable(self._deliverable_order)
        if call is not None:
            return False, call
        # Or it may need a timer, or a step that was in flight.
        is_delayed = any(not sleep.future.done() for sleep in self._new_sleeps.values())
        may_wait = is_delayed or not self._new
        if may_wait and (self._others or self._running):
            return False, self._start(self._others)
        if not self._is_forced:
            return False, self._pause()
        for record in self._owed.values():
            record_changes.exempt(record)
            self.exempted.append(record)
        self._owed.clear()
        return True, None

    def _is_passed(self, record: JobRecord) -> bool:
        """Return whether the code may leave out a record."""
        if record.is_exempt or not record.has_effects:
            return True
        # A step may be left out if the code has requested a record that started after that step had
        # finished, and no new call with side effects is waiting.
        return record.order is not None and record.order < self._newest_requested and not self._new

    def _pass(self, record: JobRecord) -> None:
        """Leave out a record. It counts as a call, so that later calls find their own records."""
        self._owed.pop(record.seq, None)
        self._passed.add(record.seq)
        counts = self._counts.setdefault(record.loop, {})
        identity = _identity(record)
        counts[identity] = max(counts.get(identity, 0), record.number + 1)
        # A later sleep must not take the record of one that was left out.
        if record.kind in _TIMERS:
            del self._unrequested[record.seq]

    def _match_other_scopes(self) -> None:
        """Give new calls the records with their name and input, as code may have moved them."""
        calls, self._unmatched = self._unmatched, []
        for call in calls:
            records = self._with_same_content(call)
            if call.future.done():
                continue
            record = records.popleft() if records else self._with_other_parts(call)
            if record is not None:
                self.forget(call)
                self._match(call, record)

    def _with_other_parts(self, call: JobCall) -> JobRecord | None:
        """Return the record of a combinator that has gained or lost steps, and so its name."""
        if call.kind not in _NAMED_BY_PARTS or not self._unrequested:
            return None
        names = set(call.name.split("|"))
        for record in self._combinators.get((call.loop, call.kind, call.scope, call.digest), ()):
            if record.seq in self._unrequested and not names.isdisjoint(record.name.split("|")):
                return record
        return None

    def _first_deliverable(self, heap: list[int]) -> JobCall | None:
        """Remove and return the call with the lowest `order` in a heap, if one still waits."""
        while heap:
            call = self._deliverable.pop(heappop(heap), None)
            if call is not None:
                return call
        return None

    def _start(self, *held: dict[JobCall, None]) -> Start | None:
        """Mark the calls in some groups as running, and return them. Returns None if there are
        none.
        """
        calls: list[JobCall] = []
        for group in held:
            calls += group
        if not calls:
            return None
        self._running_pure.update(self._pure)
        self._running.update(dict.fromkeys(calls))
        for group in held:
            group.clear()
        return Start(calls)

    def _pause(self) -> Pause:
        """Return the pause that describes how the code has changed around the first owed record."""
        owed = self.first_owed
        new = next(iter(self._new), None)
        assert owed is not None
        if new is None:
            change = "no longer calls it"
        elif any(call.name == owed.name for call in self._new):
            change = "now calls it with another input"
        else:
            change = f"now calls {new.name!r} without having called it"
        return Pause(
            "flow-changed", owed.name, f"step {owed.name!r} has run, but the code {change}"
        )


def _identity(call: JobCall | JobRecord) -> _Identity:
    return call.kind, call.scope, call.name, call.digest


class Starts:
    """The records of the calls within retries, by the idempotency keys whose starts they count.

    A record counts its own starts, after crashes and resumes. Each attempt of a `retry` has another
    record with the same idempotency key, and a long `retry` deletes those of its later attempts.
    """

    def __init__(self) -> None:
        self._by_key: dict[str, dict[JobRecord, None]] = {}

    def of(self, record: JobRecord) -> int:
        """Return the starts of the call of a record, with those in earlier attempts."""
        key = record.key
        earlier = (other for other in self._by_key.get(key, ()) if other is not record)
        return _starts_in(record, key) + sum(_starts_in(other, key) for other in earlier)

    def add(self, record: JobRecord) -> None:
        """Count a record for the later attempts of the retries around it."""
        for key in _keys_of(record):
            self._by_key.setdefault(key, {})[record] = None

    def remove(self, record: JobRecord) -> None:
        """Forget a record."""
        if not self._by_key:
            return
        for key in _keys_of(record):
            records = self._by_key.get(key, {})
            records.pop(record, None)
            if not records:
                self._by_key.pop(key, None)

    def move_to(self, backoff: JobRecord, dropped: Iterable[JobRecord]) -> None:
        """Have a backoff count the starts of records that are about to be deleted."""
        older = dict(backoff.dropped_starts or {})
        latest: dict[str, int] = {}
        for record in dropped:
            is_counted = record.kind in ("step", "loop")
            counted_keys = [record.key] if is_counted else record.dropped_starts or ()
            for key in counted_keys:
                latest[key] = latest.get(key, 0) + older.pop(key, 0) + _starts_in(record, key)
        self.remove(backoff)
        backoff.dropped_starts = dict([*older.items()][-_OLDER_MAX:]) | latest or None
        self.add(backoff)


def _keys_of(record: JobRecord) -> list[str]:
    """Return the idempotency keys whose starts a record counts."""
    return [record.key, *(record.dropped_starts or ())]


def _starts_in(record: JobRecord, key: str) -> int:
    """Return how many starts of the call with this idempotency key a record counts."""
    if record.key == key:
        return record.attempts + record.dropped_attempts
    return (record.dropped_starts or {}).get(key, 0)
