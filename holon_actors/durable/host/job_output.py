"""Takes the output and the progress of a running job, from any thread, for its journal.

`flows.emit` and `flows.set_progress` pass their values to a *sink*. The sink of the durable
function is `JobOutput`, and each attempt of a step has a `StepOutput`. Values collect for a moment,
and are then written with the job's next commit: see `rows.output_rows`.

Both kinds of code may run again. A replay of the function repeats its calls, which are recognized
by their position and ignored. A new attempt of a step emits new values with a higher attempt
number, by which readers know to drop those of the earlier attempt.

The *durable function* is the job's own code, which calls the steps. A *replay* runs it again from
its start. The *journal* writes the job's changes to the store.
"""

import asyncio
import threading
from collections.abc import Callable
from contextlib import suppress
from contextvars import Context
from dataclasses import dataclass, field

from holon_actors.durable.replay import JobCall, Replay, is_running_job_code
from holon_actors.flows.job_output import Retries, current_retries, current_sink
from holon_actors.flows.running import earlier_attempts
from holon_actors.persistence.codec import OutputCodec
from holon_actors.persistence.rows import OutputBuffer, OutputState, Source

# Values collect for this long. With a commit and a reader's poll, they arrive within 0.5 s.
_WRITE_DELAY_S = 0.1
_STEP_KEY_CHARACTERS = 12  # This much of a step's idempotency key goes into the `Source`.
# Beyond this size, the values of a step are not repeated after a `retry` within it.
_REPEATED_BYTES = 256 << 10
_FUNCTION = Source(step=None, attempt=1)  # The source of the durable function's values.


@dataclass(eq=False, repr=False)
class JobOutput:
    """The values of one job that wait for a write. It is the `OutputSink` of the durable function.

    A call of the function has a position, which is the same in each replay: the `order` of the last
    result that the code has received, and the number of calls since.
    """

    _job_id: str
    _loop: asyncio.AbstractEventLoop
    _context: Context
    # Starts a write of the job. None once nothing is stored any more.
    _write: Callable[[], None] | None
    # True from the first value on. Until then, the journal need not ask for rows.
    has_values: bool = False
    _replay: Replay | None = None
    _state: OutputState | None = None  # What earlier runs of the job have stored.
    _lazy_buffer: OutputBuffer | None = None
    _position: tuple[int, int] = (0, 0)  # The position of the function's last call.
    # The lock is reentrant, because a signal handler may emit.
    _lock: threading.RLock = field(init=False)
    _loop_thread: int = field(init=False)
    _is_write_due: bool = False  # True while values collect for a write that is planned.
    _timer: asyncio.TimerHandle | None = None
    # Threads that wait for the store wait for this event.
    _has_caught_up: threading.Event | None = None

    def __post_init__(self) -> None:
        self._lock = threading.RLock()
        self._loop_thread = threading.get_ident()

    @property
    def _buffer(self) -> OutputBuffer:
        with self._lock:
            if self._lazy_buffer is None:
                self._lazy_buffer = OutputBuffer(self._job_id, self._state or OutputState())
            return self._lazy_buffer

    @property
    def is_full(self) -> bool:
        """True once the job may emit no further value."""
        buffer = self._buffer
        return self._write is not None and OutputCodec.is_full(buffer.count, buffer.size)

    @property
    def is_behind(self) -> bool:
        """True while steps should wait for the store."""
        return self._write is not None and self._buffer.is_behind

    def added_to(self, context: Context) -> Context:
        """Return a copy of a context for the job's code."""
        context = context.copy()
        context.run(current_sink.set, self)
        return context

    def start(self, replay: Replay, state: OutputState | None) -> None:
        """Take what earlier runs have stored, before the job's code runs."""
        self._replay = replay
        self._state = state
        # A `resume` or a loop may have deleted the record with this number, which must stay unused.
        if state is not None:
            replay.skip_numbers(state.order)

    def redirect(self, write: Callable[[], None]) -> None:
        """Replace the function that starts a write."""
        self._write = write

    def close(self) -> None:
        """Ignore all further values. Those that wait can still be taken."""
        with self._lock:
            self._write = self._replay = None
            if self._has_caught_up is not None:
                self._release_threads()
        if self._timer is not None:
            self._timer.cancel()

    # --- for the durable function ---

    def emit(self, value: object) -> None:
        """See `flows.emit`."""
        data = OutputCodec.dump(value, "emit")
        position = self._new_position()
        if position is not None:
            if self.is_full:
                raise OutputCodec.full_error()
            self.add(_FUNCTION, data)
            self._buffer.note_call(position)

    def set_progress(self, value: object) -> None:
        """See `flows.set_progress`."""
        data = OutputCodec.dump(value, "set_progress")
        position = self._new_position()
        if position is not None:
            self.add_progress(data)
            self._buffer.note_call(position)

    def _new_position(self) -> tuple[int, int] | None:
        """Return the position of the function's call, or None if it has to be ignored: an earlier
        run has made it, or the code is only being unwound.
        """
        if self._replay is None or not is_running_job_code():
            return None
        order, calls = self._position
        last_order = self._replay.last_order
        self._position = (order, calls + 1) if last_order == order else (last_order, 1)
        return None if self._buffer.is_repeated(self._position) else self._position

    # --- for the durable function and for steps ---

    @property
    def extra_attempts(self) -> int:
        """See `OutputState`."""
        return self._buffer.state.extra_attempts

    def add(self, source: Source, data: bytes, extra_attempts: int = 0) -> None:
        """Add a value to the output."""
        with self._lock:
            if self._write is not None:
                if extra_attempts:
                    self._buffer.state.extra_attempts = max(self.extra_attempts, extra_attempts)
                self._buffer.append(source, data)
                self._write_soon()

    def add_progress(self, data: bytes) -> None:
        """Replace the progress."""
        with self._lock:
            if self._write is not None:
                self._buffer.set_progress(data)
                self._write_soon()

    def wait_if_behind(self) -> None:
        """Block the calling thread while the store is behind, unless it runs the event loop."""
        with self._lock:
            if not self.is_behind or threading.get_ident() == self._loop_thread:
                return
            has_caught_up = self._has_caught_up = self._has_caught_up or threading.Event()
        has_caught_up.wait()

    def _release_threads(self) -> None:
        has_caught_up, self._has_caught_up = self._has_caught_up, None
        if has_caught_up is not None:
            has_caught_up.set()

    def _write_soon(self) -> None:
        if self._is_write_due:
            return
        self._is_write_due = self.has_values = True
        if threading.get_ident() == self._loop_thread:
            self._start_timer()
            return
        with suppress(RuntimeError):  # the loop is closed
            self._loop.call_soon_threadsafe(self._start_timer, context=self._context)

    def _start_timer(self) -> None:
        if self._write is not None:
            self._timer = self._loop.call_later(
                _WRITE_DELAY_S, self._on_timer, context=self._context
            )

    def _on_timer(self) -> None:
        with self._lock:
            self._is_write_due = False
        if self._write is not None and self._buffer.has_changes:
            self._write()

    # --- for the journal ---

    def take_rows(self) -> tuple[list[tuple[bytes, bytes]], bool]:
        """Return the rows for the next write, and whether they are all. If not, the write must have
        no other change.
        """
        with self._lock:
            buffer = self._buffer
            excess = buffer.take_excess()
            rows = excess or buffer.take_all()
            if not buffer.is_behind:
                self._release_threads()
        return rows, not excess


class StepOutput:
    """The `OutputSink` of one attempt of a step, and the `RemoteSink` of its worker process.

    It ignores values once the attempt has finished or nothing waits for it. They would appear among
    those of the next attempt.
    """

    __slots__ = ("_attempt", "_job", "_shown", "call", "on_stopping")

    codec = OutputCodec

    def __init__(self, job: JobOutput, call: JobCall, attempt: int) -> None:
        self._job = job
        self.call: JobCall | None = call  # None once the attempt has finished
        # Callbacks for when the step is asked to start no further stage.
        self.on_stopping: set[Callable[[], None]] = set()
        self._attempt = attempt
        self._shown: _ShownValues | None = None

    def pass_to(self, call: JobCall) -> None:
        """Continue for the call with which a replay has replaced the first one."""
        self.call = call

    def close(self) -> None:
        """Ignore further values, as the attempt has finished."""
        self.call = None

    @property
    def is_full(self) -> bool:
        """See `JobOutput.is_full`."""
        return self._job.is_full

    @property
    def is_behind(self) -> bool:
        """See `JobOutput.is_behind`."""
        return self._job.is_behind

    def emit(self, value: object) -> None:
        """See `flows.emit`."""
        data = OutputCodec.dump(value, "emit")
        self._job.wait_if_behind()
        if self._job.is_full:
            raise OutputCodec.full_error()
        self.add(data, current_retries.get(), earlier_attempts.get())

    def set_progress(self, value: object) -> None:
        """See `flows.set_progress`."""
        self.add_progress(OutputCodec.dump(value, "set_progress"))

    def add(self, data: bytes, retries: Retries, earlier: int) -> None:
        """See `RemoteSink.add`."""
        call = self.call
        if call is None or call.is_abandoned:
            return
        with self._job._lock:
            if self._shown is None:
                step = f"{call.name}:{call.key.text[:_STEP_KEY_CHARACTERS]}"
                # A `retry` within an earlier attempt of this step may have shown readers higher
                # attempt numbers than the recorded one. This attempt skips those numbers.
                skipped = self._job.extra_attempts if self._attempt > 1 else 0
                self._shown = _ShownValues(Source(step, self._attempt + skipped + earlier), retries)
            for value in self._shown.add(data, retries):
                source = self._shown.source
                self._job.add(source, value, source.attempt - self._attempt)

    def add_progress(self, data: bytes) -> None:
        """Replace the progress by a serialized value."""
        call = self.call
        if call is not None and not call.is_abandoned:
            self._job.add_progress(data)


class _ShownValues:
    """The values of one attempt of a step that a reader still has.

    A reader drops all values of a step when it sees a higher attempt. So after a `retry` within the
    step, the values that were emitted outside of that retry are emitted again.
    """

    def __init__(self, source: Source, retries: Retries) -> None:
        self.source = source
        self._attempts: dict[str, int] = {}  # The latest attempt of each retry.
        # The retries that all values so far were emitted in.
        self._around_all = {retry for retry, _ in retries}
        self._values: list[tuple[bytes, Retries]] = []  # Each value, with the retries around it.
        self._size = 0  # This includes repeated values, so that they cannot multiply the output.

    def add(self, data: bytes, retries: Retries) -> list[bytes]:
        """Return what to emit for a new value."""
        emitted = [data]
        self._around_all.intersection_update(dict(retries))
        for retry, attempt in retries:
            ahead = attempt - self._attempts.setdefault(retry, attempt)
            # The value is of an earlier attempt, whose thread has lost to a timeout and still runs.
            if ahead < 0:
                return []
            self._attempts[retry] = attempt
            may_repeat = self._size <= _REPEATED_BYTES or retry in self._around_all
            if ahead and may_repeat:
                self.source = self.source._replace(attempt=self.source.attempt + ahead)
                self._values = [
                    (value, within) for value, within in self._values if retry not in dict(within)
                ]
                emitted = [*(value for value, _ in self._values), data]
        self._size += sum(map(len, emitted))
        self._values.append((data, retries))
        if self._size > _REPEATED_BYTES:
            self._values.clear()
        return emitted
