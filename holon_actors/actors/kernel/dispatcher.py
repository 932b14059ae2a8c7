"""The dispatcher: a queue of ready actors, which get their turns on the event loop.

One callback of the event loop gives turns to several actors. It ends after `TURN_S` even if more
actors are ready, so that sockets, timers and tasks are served. `now` is the time when the clock was
last read, at most one actor's turn ago: reading an attribute is cheaper than reading the clock.

An actor is in the queue at most once (its `_scheduled` flag). Two threads may race to add it, which
costs an empty turn.
"""

from __future__ import annotations

import asyncio
import sys
import threading
import time
import types
from bisect import bisect_left
from collections import deque
from collections.abc import Awaitable, Callable, Generator
from contextvars import Context
from dataclasses import dataclass, field
from itertools import cycle
from typing import TYPE_CHECKING, Any, TypeVar

from holon_actors.actors.kernel.cells.cell_base import take_first
from holon_actors.actors.kernel.cells.flags import BATCH, BUSY, EXITS
from holon_actors.actors.kernel.cells.handling import conclude, deliver, failed
from holon_actors.actors.kernel.mailbox import Envelope, opened

if TYPE_CHECKING:
    from holon_actors.actors.kernel.cells.cell import Cell
    from holon_actors.actors.kernel.inspection.log import KernelLog
    from holon_actors.telemetry.tracer import Tracer


T = TypeVar("T")

# Seconds. A longer time delays timers and sockets. A shorter one has the event loop's own cost more
# often.
TURN_S = 0.01

# The number of asks that may be handled without a turn, between two callbacks of the event loop.
RUN_NOW = 16

# The numbers of the messages of a turn. To iterate over them is cheaper than to count and compare.
_COUNTS = tuple(range(1, BATCH + 1))

# The upper bounds of the classes of handler times. One more class has what takes longer.
BOUNDS_S = tuple(float(f"{base}e{power}") for power in range(-6, 2) for base in (1, 2.5, 5))

_EXACT_TURNS = 32  # that are all noted, of those in one callback of the event loop
# The distances between the turns that are noted then. They differ, or of actors that take turns in
# a fixed order some would never be seen.
_GAPS = (7, 12, 3, 9, 14, 5, 10, 4)


# A thread that reports handlers which are blocking the event loop right now.
#
# The dispatcher reports a slow handler after it has returned. For a handler that does not return,
# this thread looks at the dispatcher every `period_s`. While no actor runs, the thread sleeps
# without a time limit, so that an idle system has no wake-ups. The thread only reads, without a
# lock, and may see old values. It therefore reports a handler only after seeing it twice.


@dataclass(slots=True, eq=False, repr=False)
class LoopWatchdog:
    """Watches the event loop's thread for one dispatcher."""

    _log: KernelLog
    period_s: float = 0.5  # shorter: sooner reports, and more wake-ups while actors run
    _loop_thread: int = field(init=False)
    _dispatcher: Dispatcher | None = None
    _condition: threading.Condition = field(init=False)
    _thread: threading.Thread | None = None
    _stopped: bool = False
    parked: bool = True  # read by the dispatcher each time it wakes

    def __post_init__(self) -> None:
        self._loop_thread, self._condition = threading.get_ident(), threading.Condition()

    def unpark(self, dispatcher: Dispatcher) -> None:
        """Resume the periodic checks, as actors run again. The first call starts the thread."""
        with self._condition:
            if self._stopped:
                return
            self.parked = False
            if self._thread is None:
                self._dispatcher = dispatcher
                self._thread = threading.Thread(
                    target=self._watch, name="holon-watchdog", daemon=True
                )
                self._thread.start()
            else:
                self._condition.notify()

    def stop(self) -> None:
        """End the thread, and wait for its end."""
        with self._condition:
            self._stopped = True
            self.parked = False
            self._condition.notify()
        if self._thread is not None:
            self._thread.join()

    def _watch(self) -> None:
        dispatcher = self._dispatcher
        assert dispatcher is not None
        seen: Any = None
        seen_at = 0.0  # when the current step of the seen message started
        seen_turns = -1
        reported: Any = None
        periods = 0
        while self._pause():
            cell = dispatcher.current
            item = cell._current if cell is not None else None
            if item is None:
                seen = reported = None  # a message may be large
                if dispatcher.turns == seen_turns:
                    self._park()
                seen_turns = dispatcher.turns
            elif item is not seen or dispatcher.now != seen_at:
                seen, seen_at, periods = item, dispatcher.now, 0
            elif cell is not None:
                periods += 1
                if item is not reported:
                    reported = item
                    seconds, listener = periods * self.period_s, dispatcher.listener
                    if listener is None:
                        kind = type(opened(item)[0]).__name__
                        self._log.stuck(cell.path, kind, seconds, self._where())
                    else:
                        self._log.stuck_listener(listener, seconds, self._where())

    def _pause(self) -> bool:
        """Wait for one period, or until unparked. Returns False when the thread is to end."""
        with self._condition:
            if not self._stopped:
                self._condition.wait(None if self.parked else self.period_s)
            return not self._stopped

    def _park(self) -> None:
        with self._condition:
            self.parked = True

    def _where(self) -> str:
        """Return file, line and function that the event loop's thread is executing."""
        frame = sys._current_frames().get(self._loop_thread)
        if frame is None:
            return "an unknown place"
        code = frame.f_code
        return f"{code.co_filename}:{frame.f_lineno} in {code.co_name}"


class _NoWatchdog:
    """Stands for the watchdog where no handler is ever reported as blocking."""

    parked = False

    def stop(self) -> None:
        """Do nothing."""


NO_WATCHDOG: Any = _NoWatchdog()


class Dispatcher:
    """Runs the ready actors of one system on its event loop."""

    __slots__ = (
        "_context",
        "_loop",
        "_report_slow",
        "_reported_at",
        "_run_now_left",
        "_slow_s",
        "_thread",
        "_watchdog",
        "awake",
        "clock",
        "current",
        "listener",
        "lock",
        "now",
        "ready",
        "times",
        "tracer",
        "turns",
    )

    # The number of messages that the task of a waiting handler may handle after the first.
    batch = BATCH
    # The number of askers that may go on at once when a packet from another node has their replies.
    askers = 64

    def __init__(
        self,
        loop: asyncio.AbstractEventLoop,
        context: Context,
        slow_s: float,
        report_slow: Callable[[Cell, float, int], None],
        watchdog: LoopWatchdog,
    ) -> None:
        self._loop = loop
        self.clock = _clock_of(loop)
        self._context = context
        self._slow_s = slow_s
        self._report_slow = report_slow
        self._watchdog = watchdog
        self._thread = threading.get_ident()
        self._run_now_left = RUN_NOW
        self._reported_at = 0.0  # when a slow step was last reported
        self.ready: deque[Cell] = deque()
        self.awake = False  # the event loop will call `_turn`
        self.turns = 0
        self.tracer: Tracer | None = None  # while traces are recorded, see `observed`
        self.times: HandlerTimes | None = None  # see `observed.measure`
        # Held while queues are made or removed, as any thread may do so.
        self.lock = threading.Lock()
        self.current: Cell | None = None
        self.listener: Callable[[Any], object] | None = None  # of an event, while it is called
        self.now = self.clock()

    @property
    def on_loop(self) -> bool:
        """True on the event loop's thread."""
        return threading.get_ident() == self._thread

    def close(self) -> None:
        """Stop the watchdog. No actor needs a turn any more."""
        self._watchdog.stop()

    def schedule(self, cell: Cell) -> None:
        """Give `cell` a turn soon. Any thread may call this. `Cell.tell` has a copy."""
        self.ready.append(cell)
        if not self.awake:
            self.wake()

    def wake(self) -> None:
        """Have the event loop call `_turn`."""
        self.awake = True
        self.now = self.clock()
        if self._watchdog.parked:
            self._watchdog.unpark(self)
        on_loop = threading.get_ident() == self._thread
        call = self._loop.call_soon if on_loop else self._loop.call_soon_threadsafe
        try:
            call(self._turn, context=self._context.copy())
        except RuntimeError:
            if not self._loop.is_closed():
                raise
            # The loop has closed, and a reference is used after its system has ended.
            self.awake = False

    def _turn(self) -> None:
        self.turns += 1
        try:
            self._run_ready()
        finally:
            # Also after a handler's SystemExit: a program that catches it can go on with the other
            # actors.
            self.current = None
            self.awake = False
            if self.ready:
                self.wake()

    def _run_ready(self) -> None:
        self._run_now_left = RUN_NOW
        ready = self.ready
        clock = self.clock
        slow_s = self._slow_s
        run = self._run
        now = self.now = clock()
        end = now + TURN_S
        while ready:
            self.current = cell = ready.popleft()
            if cell._flags:
                messages = run(cell)
            else:
                context = cell._context
                messages = (cell._next_context() if context is None else context).run(run, cell)
            then = now
            self.now = now = clock()
            if now - then > slow_s and self._reported_at < then:
                self._report_slow(cell, now - then, messages)
            if not cell._flags & BUSY:
                cell._current = None
            if now > end:
                break

    def _run(self, cell: Cell) -> int:  # noqa: C901  # one function, for speed
        """Give `cell` a turn. Return the number of messages handled.

        This is the hot path: call no function without need.
        """
        queue = cell._queue
        if cell._flags != 0:
            cell.gated_turn()
            return 0
        if not queue:
            return self._run_first(cell)
        receive = cell._handler or cell._actor.receive  # type: ignore[union-attr]
        for count in _COUNTS:
            cell._current = item = queue.popleft()
            if type(item) is not tuple:
                try:
                    result = receive(item, None)
                    if result is not None:
                        conclude(cell, item, result)
                except BaseException as error:  # noqa: BLE001  # the handler's, see `failed`
                    return _end_with_failure(cell, item, error, count)
            elif len(item) == 3:
                message, sender, reply = item
                try:
                    result = receive(message, sender)
                    if result is not None or reply is not None:
                        conclude(cell, item, result)
                except BaseException as error:  # noqa: BLE001  # as above
                    return _end_with_failure(cell, item, error, count)
            else:
                return _end_with(cell, item, count)
            if not queue or cell._flags:
                break
        cell._processed += count
        if queue or cell._flags or cell._attended:
            cell.after_batch()
        else:
            cell._scheduled = False
            if queue:  # another thread appended a message before the flag was cleared
                cell._schedule()
        return count

    def _run_first(self, cell: Cell) -> int:
        """Give a turn to an actor without queued messages. It has at most its very first one."""
        item = take_first(cell)
        if item is None:
            cell.after_batch()
            return 0
        return _end_with(cell, item, 1)

    # --- handlers that wait ---

    @types.coroutine
    def watched(self, cell: Cell, awaitable: Awaitable[T]) -> Generator[Any, Any, T]:
        """Await on behalf of `cell`. Each step is attributed to this actor, and reported if it is
        slow.

        The steps of a task are run by the event loop, outside of any turn of this dispatcher.
        """
        steps = awaitable.__await__()
        clock = self.clock
        error: BaseException | None = None
        while True:
            before, self.current = self.current, cell
            started = self.now = clock()
            if self._watchdog.parked:
                self._watchdog.unpark(self)
            try:
                wanted = next(steps) if error is None else steps.throw(error)
            except StopIteration as stop:
                result: T = stop.value
                return result
            finally:
                self.current = before
                self.now = now = clock()
                if now - started > self._slow_s:
                    self._report_step(cell, now - started)
            error = None
            try:
                yield wanted
            except GeneratorExit:
                steps.close()
                raise
            except BaseException as thrown:  # noqa: BLE001  # goes to the handler
                error = thrown

    def _report_step(self, cell: Cell, seconds: float) -> None:
        """Report a slow step, and note the time, so that the turn around the step is not reported
        too.
        """
        if self._reported_at < self.now - seconds:
            self._reported_at = self.now
            self._report_slow(cell, seconds, 1)

    def call_listener(self, listener: Callable[[Any], object], event: Any) -> float:
        """Call a listener of events. Return for how many seconds it has blocked the event loop, if
        that is to be reported, else 0. The actor whose turn this is is not reported then.
        """
        outer, self.listener = self.listener, listener
        started = self.clock()
        try:
            listener(event)
        finally:
            self.listener = outer
            now = self.clock()
            slow = now - started > self._slow_s and self._reported_at < started
            if slow:
                self._reported_at = now
        return now - started if slow else 0.0

    # --- asks handled without a turn ---

    def may_run_now(self) -> bool:
        """Return whether an idle actor may handle an ask now, without a turn.

        The number between two turns is limited, as a chain of asks would otherwise block the event
        loop.
        """
        if self._run_now_left <= 0:
            return False
        self._run_now_left -= 1
        return True

    def run_now(self, cell: Cell, envelope: Envelope) -> None:
        """Handle one message of an idle actor now."""
        cell._current = envelope
        cell._processed += 1
        before, self.current = self.current, cell
        started = self.now = self.clock()
        if self._watchdog.parked:
            self._watchdog.unpark(self)
        try:
            receive = cell.handler()
            result = cell._next_context().run(receive, envelope[0], envelope[1])
            conclude(cell, envelope, result)
        except BaseException as error:  # noqa: BLE001  # the handler's, see `failed`
            try:
                failed(cell, envelope, error)
            except EXITS as leaving:  # ends the program, but is not raised in the asker
                self._loop.call_soon(_raise, leaving)
        finally:
            self.current = before
            self.now = now = self.clock()
            if now - started > self._slow_s:
                self._report_step(cell, now - started)
            if not cell._flags & BUSY:
                cell._current = None
        if cell._flags or cell._attended:
            cell.after_batch()


def _end_with(cell: Cell, item: Any, count: int) -> int:
    """Deliver an item as the last of a turn of `count` messages. Returns `count`."""
    cell._processed += count
    if deliver(cell, item):
        cell.after_batch()
    return count


def _end_with_failure(cell: Cell, item: Any, error: BaseException, count: int) -> int:
    """End a turn whose message number `count` has failed. Returns `count`."""
    cell._processed += count
    cell._scheduled = False
    failed(cell, item, error)
    return count


def _raise(error: BaseException) -> None:
    raise error


def _clock_of(loop: asyncio.AbstractEventLoop) -> Callable[[], float]:
    """Return the function that reads the loop's clock, without asyncio's wrapper if that adds
    nothing.
    """
    if type(loop).time is asyncio.BaseEventLoop.time:
        return time.monotonic
    return loop.time


# Measures how long handlers take, once that is asked for.
#
# Until then nothing is measured. `observed.measure` makes the dispatcher of a system a
# `MeteredDispatcher`, which notes the time of an actor's turn, and not of each message: the
# messages of one turn are counted with the mean of their times. The time of a handler that waits is
# that until its end.
#
# To note a turn takes about as long as to handle a small message. If actors are busy, only some of
# the turns are therefore noted, each for itself and those that were left out before it.
#
# Actors with a thread of their own are not measured, nor is anything in a simulation, where time
# stands still while a handler runs. The time of a process actor includes the way there and back.


class HandlerTimes:
    """The times of the handlers since the first call of `measure`, by the class of the actors."""

    __slots__ = ("counts", "seconds")

    def __init__(self) -> None:
        self.counts: dict[type, list[int]] = {}  # by class of times
        self.seconds: dict[type, float] = {}  # of all messages together

    def note(self, cls: type, messages: int, seconds: float, turns: int = 1) -> None:
        """Count the messages of a turn, which took so many seconds together. The turn stands for
        `turns` like it.
        """
        counts = self.counts.get(cls)
        if counts is None:
            counts = self.counts[cls] = [0] * (len(BOUNDS_S) + 1)
            self.seconds[cls] = 0.0
        counts[bisect_left(BOUNDS_S, seconds / messages)] += messages * turns
        self.seconds[cls] += seconds * turns


class MeteredDispatcher(Dispatcher):
    """A dispatcher that measures handlers. A plain one turns into it, so it has no fields."""

    __slots__ = ()

    @property
    def _times(self) -> HandlerTimes:
        assert self.times is not None
        return self.times

    def _run_ready(self) -> None:
        """Do what the base class does, and note the times of turns."""
        self._run_now_left = RUN_NOW
        ready, clock, run, note = self.ready, self.clock, self._run, self._times.note
        slow_s = self._slow_s
        gaps = cycle(_GAPS)
        exact = left = _EXACT_TURNS
        gap = 1  # turns that the next note stands for
        now = self.now = clock()
        end = now + TURN_S
        while ready:
            self.current = cell = ready.popleft()
            if cell._flags:
                messages = run(cell)
            else:
                context = cell._context
                messages = (cell._next_context() if context is None else context).run(run, cell)
            then = now
            self.now = now = clock()
            if now - then > slow_s and self._reported_at < then:
                self._report_slow(cell, now - then, messages)
            if cell._flags & BUSY:
                messages -= 1  # the last handler still waits, and is counted by `watched`
            else:
                cell._current = None
            left -= 1
            if exact or not left:
                if messages > 0:
                    note(cell._cls, messages, now - then, gap)
                if exact:
                    exact -= 1
                if not exact:
                    left = gap = next(gaps)
            if now > end:
                break

    def run_now(self, cell: Cell, envelope: Envelope) -> None:
        """Handle one message of an idle actor now."""
        started, before = self.clock(), cell._processed
        super().run_now(cell, envelope)
        if cell._processed > before and not cell._flags & BUSY:
            self._times.note(cell._cls, 1, self.now - started)

    @types.coroutine
    def watched(self, cell: Cell, awaitable: Awaitable[T]) -> Generator[Any, Any, T]:
        """Await on behalf of `cell`, and count the handler when it has ended."""
        started = cell._started_at
        try:
            result: T = yield from super().watched(cell, awaitable)
            return result
        finally:
            self._times.note(cell._cls, 1, self.clock() - started)
