"""Makes sleeps of asyncio's timers, and distinguishes sleeps after a change of the code.

Sleeps have no name, and one whose duration has changed keeps its record. So they are matched by
their order, and their lengths only show whether the code has removed or added one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from hashlib import blake2b
from typing import Any, NamedTuple

from holon_actors.durable.codec import values
from holon_actors.durable.replay.calls import Call, current_place
from holon_actors.durable.rows import Record
from holon_actors.util.asyncio_private import callback_of, run_handle

__all__ = ["AddedSleeps", "Timer", "past_removed_sleeps"]

_ROUNDING_S = 1e-4  # by which a stored time may lie before its deadline


class Timer(asyncio.TimerHandle):
    """A timer of a job's loop. Its digest is that of the step before it and its scope has its
    length, so that it finds its record although a library has added or removed other timers.
    """

    call: Call | None = None

    def prepare(self, loop: asyncio.AbstractEventLoop, seconds: float) -> None:
        """Make its call, which is requested when the job next waits."""
        is_sleep = getattr(callback_of(self), "__module__", "") == "asyncio.futures"
        name = "asyncio.sleep" if is_sleep else "timer"
        place = current_place.get()
        after = place.scope, place.late_attempt, getattr(asyncio.current_task(), "last_step", None)
        digest = blake2b(ascii(after).encode(), digest_size=16).digest()
        body = _Replaced(round(seconds, 6), None, round(seconds, 4))
        place = place._replace(scope=f"{place.scope}/{body.length}s")
        self.call = Call("sleep", name, digest, False, place, loop.create_future(), body)
        self.call.future.add_done_callback(self._expire)
        for tasks in place.task_sets:
            tasks.add(self.call)

    def withdraw(self) -> None:
        """Give up its call, as it has expired or is cancelled."""
        call, self.call = self.call, None
        if call is not None:
            call.place.program.withdraw(call)
            for tasks in call.place.task_sets:
                tasks.discard(call)

    def _expire(self, future: Any) -> None:
        if (call := self.call) is not None:
            loop = future.get_loop()
            if 0 < self.when() - loop.now < _ROUNDING_S:
                loop.now = self.when()  # or anyio would set timers for the rest without end
            if call.name == "timer":
                call.place.program.last_timer = call.record
            self.withdraw()
            run_handle(self)


def past_removed_sleeps(call: Call, numbered: Callable[[int], Record | None]) -> int:
    """Return the number of the record that a sleep continues. It is a later one if that has its
    length, and only finished sleeps lie before it. `numbered` finds the records of its scope.
    """
    record = numbered(call.number)
    while record is not None and _length_of(record) != call.subject.length:
        following = numbered(record.number + 1)
        is_next = following is not None and following.seq - 1 == record.order
        record = following if is_next else None
    return call.number if record is None else record.number


def _length_of(record: Record) -> Any:
    return values.load(record.inline) if record.inline else None


class _Replaced(NamedTuple):
    """In place of the body of a sleep: the time to wait, and the length that the code has given."""

    seconds: float | None
    until: float | None
    length: float


class _Taken(NamedTuple):
    record: Record
    by: Call
    added: Any  # the body of the first sleep that has taken another's record
    is_latest: bool = True  # no other sleep has followed
    is_early: bool = False  # a step has followed that had finished before the record started

    def belongs_to(self, call: Call) -> bool:
        """Return whether the record was that of a later sleep."""
        has_its_length = self.is_latest and _length_of(self.record) == call.subject.length
        return self.by.future.done() and (self.is_early or has_its_length)

    def after_step(self, record: Record) -> _Taken:
        """Return what is known once the code has requested an earlier record."""
        had_finished = record.order is not None and record.order < self.record.seq
        return self._replace(is_early=True) if had_finished and self.by.future.done() else self


class AddedSleeps:
    """An added sleep takes the record of the next one, as it looks like a change of its duration.
    When that one follows after all, it waits for the time of the added one instead. It is
    recognized by its length, or by the steps that came before it.
    """

    def __init__(self) -> None:
        self._taken: dict[tuple[int, object], _Taken] = {}

    def note(self, call: Call, record: Record | None) -> None:
        """Register a call, with the record that it continues."""
        if not self._taken and call.kind != "sleep":
            return
        place = call.loop, call.digest if call.name == "asyncio.sleep" else call.scope
        taken = self._taken.pop(place, None)
        if call.kind != "sleep":
            if taken is not None and record is not None and record.seq < taken.record.seq:
                self._taken[place] = taken.after_step(record)
            return
        body = call.subject
        if taken is not None:
            added = taken.added
            if taken.belongs_to(call):
                body, added = added, body
            # If more of the earlier steps follow, this sleep was added too.
            self._taken[place] = _Taken(taken.record, taken.by, added, is_latest=False)
        if record is None:
            call.subject = _Replaced(body.seconds, body.until, call.subject.length)
        elif _length_of(record) != call.subject.length:
            self._taken[place] = _Taken(record, call, body)
