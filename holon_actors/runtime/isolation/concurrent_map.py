"""Runs the items of a sync `map` concurrently, in threads or in worker processes.

Handing an item from one thread to another costs more than many items do. So a call has a few
*runners*, tasks on the event loop that each take the next item from an `_ItemQueue` themselves:

- If an item is one stage in a process, the runner sends it there, and needs no thread.
- Otherwise the runner has a thread work through items for a short time, a *slice*. Between slices
  it returns to the event loop, which many busy threads would otherwise starve of the GIL.

The *caller* is the thread that runs the `map`. It starts the runners and waits for them. It also
reads the input, which may be bound to that thread, as a cursor of SQLite is. The input is read one
item ahead of those that may run, and each item gets a copy of the context in which it was read.

The first failure by position counts, as it would if the items ran in turn: later items are
cancelled, and earlier ones are waited for. An *outcome* is `(True, result)` or `(False, error)`.
"""

import asyncio
import math
import threading
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import Future
from contextvars import Context, copy_context
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple

from holon_actors.flows import Flow
from holon_actors.flows.calling.engine_hooks import thread_work
from holon_actors.flows.calling.stopping import raise_if_stopped
from holon_actors.flows.calling.wiring import extend_path
from holon_actors.flows.combinators.items import items_ahead
from holon_actors.flows.runs import enter_item
from holon_actors.flows.stages import StageCancelled
from holon_actors.runtime.execution import AttemptOutcome
from holon_actors.runtime.isolation.offload_threads import CancelScope
from holon_actors.runtime.isolation.offloading import Call, Offload, Offloader, run_in_scope
from holon_actors.util.free_threading import is_gil_enabled
from holon_actors.util.loops.loop_clock import precise_clock
from holon_actors.util.user_errors import attempt

# A longer slice saves trips through the event loop, but with the GIL it delays the loop's timers.
_SLICE_S = 0.001
_SLICE_WITHOUT_GIL_S = 0.025
# Reading these runs no code of the user's and never blocks, so the runners can do it.
_PLAIN_SEQUENCES = (list, tuple, range)


class _Item(NamedTuple):
    position: int
    value: Any
    context: Context


@dataclass(slots=True, eq=False)
class _Runner:
    position: int = -1  # The position of the item that it is running, or -1 between items.
    future: Future[AttemptOutcome] | None = None


class _ItemQueue:
    """The items and outcomes of one call of a `map`, which the caller and the runners share."""

    def __init__(self, concurrency: int) -> None:
        self._concurrency = concurrency
        self._lock = threading.RLock()
        self._caller_wakeup = threading.Condition(self._lock)
        self._runner_wakeup = threading.Condition(self._lock)
        self._runners: dict[_Runner, None] = {}
        self._waiting: deque[_Item] = deque()
        self._unread: Iterator[_Item] = iter(())  # The rest of a plain sequence.
        self._is_caller_reading = True
        self._results: list[Any] = []  # It has an entry for each item that was read.
        self._succeeded = 0  # How many items have succeeded before any has failed.
        self._error: BaseException | None = None
        self._error_position = math.inf
        self._cancel_after = math.inf  # The caller cancels the items after this position.

    # --- in the caller ---

    def add_sequence(self, values: Iterable[Any]) -> None:
        """Queue the first items of a plain sequence. Each success then queues one more."""
        context = copy_context()
        self._unread = (_Item(index, value, context.copy()) for index, value in enumerate(values))
        self._is_caller_reading = False
        self._read_ahead()

    def _read_ahead(self) -> None:
        for item in self._unread:
            self._append(item)
            if self._unfinished > self._concurrency:
                return

    def add(self, item: _Item) -> bool:
        """Queue an item. Return False instead if an earlier one has failed."""
        with self._lock:
            if self._error is not None:
                return False
            self._append(item)
            self._runner_wakeup.notify()
            return True

    def _append(self, item: _Item) -> None:
        self._waiting.append(item)
        self._results.append(None)

    def add_runners(self) -> list[_Runner]:
        """Return the runners to start, so that each item that may run has one."""
        with self._lock:
            missing = min(self._concurrency, self._unfinished) - len(self._runners)
            runners = [_Runner() for _ in range(missing)]
            self._runners.update(dict.fromkeys(runners))
            return runners

    @property
    def _unfinished(self) -> int:
        return len(self._results) - self._succeeded

    def wait_for_room(self) -> bool:
        """Block until the newest item may run. Return False if a failure comes first."""
        with self._lock:
            while self._unfinished > self._concurrency:
                if self._error is not None:
                    return False
                self._caller_wakeup.wait()
            return True

    def fail_reading(self, error: Exception) -> None:
        """Record an error of the input, as the failure of the item that was being read."""
        with self._lock:
            self._fail(len(self._results), error)

    def wait_for_results(self) -> list[Any]:
        """Block until the needed items have ended. Return the results, or raise the first error."""
        with self._lock:
            self._is_caller_reading = False
            self._runner_wakeup.notify_all()
        while needless_runners := self._wait_for_needless_runners():
            _cancel(needless_runners)
        if self._error is not None:
            raise self._error
        return self._results

    def _wait_for_needless_runners(self) -> list[_Runner]:
        """Remove and return the runners of items after a failure. Return none once all are done."""
        with self._lock:
            while self._runners:
                needless = [runner for runner in self._runners if self._is_needless(runner)]
                for runner in needless:
                    del self._runners[runner]
                if needless:
                    return needless
                self._caller_wakeup.wait()
            return []

    def _is_needless(self, runner: _Runner) -> bool:
        return runner.position > self._cancel_after

    def close(self) -> None:
        """Cancel what still runs, and drop all values, which an abandoned thread would keep."""
        with self._lock:
            runners = list(self._runners)
            self._runners.clear()
            self._waiting.clear()
            self._unread = iter(())
            self._results = []
            self._error = None
        _cancel(runners)

    # --- in the runners ---

    def take(self, runner: _Runner, timeout_s: float = 0.0) -> _Item | None:
        """Return the next item, or None. Wait up to `timeout_s` for the caller to read one."""
        with self._lock:
            if not self._waiting and self._is_caller_reading and timeout_s > 0:
                self._runner_wakeup.wait(timeout_s)
            if not self._waiting:
                return None
            item = self._waiting.popleft()
            runner.position = item.position
            return item

    def settle(self, runner: _Runner, outcome: AttemptOutcome) -> None:
        """Record the outcome of the item that a runner has taken."""
        succeeded, value = outcome
        with self._lock:
            position = runner.position
            runner.position = -1
            if runner not in self._runners:  # The caller has cancelled it.
                return
            if not succeeded:
                self._fail(position, value)
            elif self._error is None:
                self._results[position] = value
                self._succeeded += 1
                if self._is_caller_reading:
                    self._caller_wakeup.notify()
                else:
                    self._read_ahead()

    def _fail(self, position: float, error: BaseException) -> None:
        if position < self._error_position:
            self._error = error
            self._error_position = position
            while self._waiting and self._waiting[-1].position > position:
                self._waiting.pop()
            # After a `StageCancelled`, the other items stop before their next stage anyway.
            if not isinstance(error, StageCancelled):
                self._cancel_after = position
            self._caller_wakeup.notify()

    def retire_if_idle(self, runner: _Runner) -> bool:
        """Remove a runner if no item waits, and return whether it was removed."""
        with self._lock:
            if self._waiting:
                return False
            self._runners.pop(runner, None)
            if not self._runners:
                self._caller_wakeup.notify()
            return True

    def on_runner_done(self, runner: _Runner, future: Future[AttemptOutcome]) -> None:
        """Fail the whole call if a runner has ended early, as when the call is cancelled."""
        error = None if future.cancelled() else future.exception()
        with self._lock:
            runner.future = None  # The future refers to the runner, through this callback.
            if runner in self._runners:
                self._fail(-math.inf, StageCancelled() if error is None else error)
                self._cancel_after = -math.inf


def _cancel(runners: list[_Runner]) -> None:
    for runner in runners:
        future = runner.future
        if future is not None:
            future.cancel()


@dataclass(frozen=True, eq=False, repr=False)
class _ConcurrentMap:
    """The compiled form of a `map`. Subclasses say how a runner works."""

    offloader: Offloader
    label: str  # The name of the `map` in errors and paths.
    part: Flow[Any, Any]  # The flow that runs for each item.
    concurrency: int

    def run(self, value: Any) -> list[Any]:
        """Block until all items have run, and return their results."""
        values = items_ahead(value, self.label, are_in_use=True)
        iterator = iter(values)
        queue = _ItemQueue(self.concurrency)
        try:
            if type(values) in _PLAIN_SEQUENCES:
                queue.add_sequence(iterator)
                self._start_runners(queue)
            else:
                self._read(iterator, queue)
            return queue.wait_for_results()
        finally:
            queue.close()

    def _read(self, values: Iterator[Any], queue: _ItemQueue) -> None:
        """Queue the items as there is room for them, up to the first failure."""
        position = 0
        while True:
            try:
                value = next(values)
            except StopIteration:
                return
            except Exception as error:  # noqa: BLE001  # `wait_for_results` raises it.
                queue.fail_reading(error)
                return
            if not queue.add(_Item(position, value, copy_context())):
                return
            self._start_runners(queue)
            if not queue.wait_for_room():
                return
            position += 1

    def _start_runners(self, queue: _ItemQueue) -> None:
        for runner in queue.add_runners():
            future = self.offloader.start(partial(self._work, queue), runner)
            runner.future = future
            future.add_done_callback(partial(queue.on_runner_done, runner))

    async def _work(self, queue: _ItemQueue, runner: _Runner) -> AttemptOutcome:
        """Run items until none waits. Their outcomes go to the queue."""
        raise NotImplementedError

    def _settle(self, queue: _ItemQueue, runner: _Runner, outcome: AttemptOutcome) -> None:
        """Record an outcome, with the item's position in the path of its error."""
        succeeded, error = outcome
        if not succeeded and isinstance(error, Exception):
            extend_path(error, f"{self.label}[{runner.position}]/", self.part)
        queue.settle(runner, outcome)


@dataclass(frozen=True, eq=False, repr=False)
class ProcessMap(_ConcurrentMap):
    """A `map` whose items are each one stage in a worker process."""

    offload: Offload

    async def _work(self, queue: _ItemQueue, runner: _Runner) -> AttemptOutcome:
        loop = asyncio.get_running_loop()
        while not queue.retire_if_idle(runner):
            item = queue.take(runner)
            if item is not None:
                item.context.run(enter_item, self.part.label, item.value)
                outcome = await loop.create_task(self.offload(item.value), context=item.context)
                self._settle(queue, runner, outcome)
        return True, None


@dataclass(frozen=True, eq=False, repr=False)
class ThreadMap(_ConcurrentMap):
    """A `map` whose items run in threads. Their stages may go elsewhere from there."""

    call: Call

    async def _work(self, queue: _ItemQueue, runner: _Runner) -> AttemptOutcome:
        clock = precise_clock(asyncio.get_running_loop())
        slice_s = _SLICE_S if is_gil_enabled() else _SLICE_WITHOUT_GIL_S
        while not self.offloader.is_closed and not queue.retire_if_idle(runner):
            run_slice = partial(self._run_slice, queue, runner, clock, clock() + slice_s)
            succeeded, error = await self.offloader.with_thread(run_slice)
            if not succeeded:
                raise error
        return True, None

    def _run_slice(
        self,
        queue: _ItemQueue,
        runner: _Runner,
        clock: Callable[[], float],
        ends_at: float,
        slice_scope: CancelScope,
    ) -> None:
        """Run the next item in this thread, and further ones until the time `ends_at`."""
        work = partial(thread_work, self._call_unless_stopped)
        left_s = 0.0
        while (item := queue.take(runner, left_s)) is not None:
            # Cancelling an item must not reach work that an earlier one has left running.
            scope = CancelScope()
            slice_scope.add(scope.cancel)
            item.context.run(enter_item, self.part.label, item.value)
            outcome = item.context.run(attempt, partial(run_in_scope, work, item.value), scope)
            slice_scope.remove(scope.cancel)
            self._settle(queue, runner, outcome)
            del item, outcome  # The next item may take long, and must not keep these alive.
            left_s = ends_at - clock()
            if left_s <= 0:
                return

    def _call_unless_stopped(self, value: Any) -> Any:
        raise_if_stopped()
        return self.call(value)
