"""The errors of an engine, named for what the caller does next.

- `EngineOverloaded`: wait `retry_after` seconds and submit again.
- `ExecutionTimeout`, `MemoryLimitExceeded`, `CpuTimeExceeded`: the flow needs more than its limit.
- `FlowExited`: the flow tried to end the program; call it in another way.
- `WorkerCrashed`, `ExecutorCrashed`: the process or actor that ran the flow ended, so the outcome
  is unknown; retry only flows that may run twice.
- `NotPicklable` and its subclasses: the value cannot be sent to or from a worker process.

Any other error that the flow itself raises is passed on unchanged.
"""

import signal as _signal
from typing import Any, Self

from holon_actors.errors import HolonError
from holon_actors.util.wire_names import wire_named


@wire_named("holon_actors.runtime.errors.EngineError")
class EngineError(HolonError):
    """Base class of the errors of the runtime. They can be pickled with their attributes."""


@wire_named("holon_actors.runtime.errors.EngineClosed")
class EngineClosed(EngineError, RuntimeError):
    """The engine does not accept work: it has not been started, or is shutting down or closed."""

    def __init__(self, engine: str, state: str) -> None:
        advice = "; start it with `async with` or start()" if state == "new" else ""
        super().__init__(f"{engine} does not accept work: it is {state}{advice}")
        self.engine = engine
        self.state = state


@wire_named("holon_actors.runtime.errors.EngineOverloaded")
class EngineOverloaded(EngineError):
    """The queue is full and the flow was not accepted. Submit it again after `retry_after` seconds.
    `by_rate` is true if the queue is waiting for the engine's `rate_limit` rather than for free
    slots. A server also rejects a waiting call with it, if its flow is overloaded for long.
    """

    _symptom = "calls-are-slow-or-get-a-503"

    def __init__(self, queue_size: int, retry_after: float, *, by_rate: bool = False) -> None:
        super().__init__(
            f"the queue is full ({queue_size} executions queued); retry after {retry_after:.2g} s"
        )
        self.queue_size = queue_size
        self.retry_after = retry_after
        self.by_rate = by_rate

    @classmethod
    def _after_waiting(cls, waited_s: float, queue_size: int, retry_after: float) -> Self:
        """Return the error for a served call that is rejected while it waits."""
        error = cls(queue_size, retry_after)
        text = (
            f"the flow is overloaded, and the call has not started within {waited_s:.3g} s;"
            f" retry after {retry_after:.2g} s"
        )
        error.args = (text,)
        return error


@wire_named("holon_actors.runtime.errors.ExecutionTimeout")
class ExecutionTimeout(EngineError, TimeoutError):
    """The execution did not finish within its timeout of `timeout_s` seconds. `stage` is its status
    at that time, "queued" or "running".
    """

    def __init__(self, flow: str, timeout_s: float, stage: str) -> None:
        super().__init__(f"flow {flow!r} did not finish within {timeout_s:g} s (it was {stage})")
        self.flow = flow
        self.timeout_s = timeout_s
        self.stage = stage


@wire_named("holon_actors.runtime.errors.ExecutionCancelled")
class ExecutionCancelled(EngineError, RuntimeError):
    """The execution that an actor or thread was waiting for has been cancelled."""

    def __init__(self, execution: str) -> None:
        super().__init__(f"{execution} was cancelled")
        self.execution = execution


@wire_named("holon_actors.runtime.errors.MemoryLimitExceeded")
class MemoryLimitExceeded(EngineError, MemoryError):
    """The flow needed more memory than its worker process may use. Sizes are in bytes."""

    def __init__(self, flow: str, limit_bytes: int, used_bytes: int | None = None) -> None:
        used = "" if used_bytes is None else f" (it used {used_bytes:,} bytes)"
        super().__init__(f"flow {flow!r} exceeded its memory limit of {limit_bytes:,} bytes{used}")
        self.flow = flow
        self.limit_bytes = limit_bytes
        self.used_bytes = used_bytes


@wire_named("holon_actors.runtime.errors.CpuTimeExceeded")
class CpuTimeExceeded(EngineError):
    """The flow used more CPU time than `limit_s`, the seconds allowed for one execution."""

    def __init__(self, flow: str, limit_s: float) -> None:
        super().__init__(f"flow {flow!r} exceeded its limit of {limit_s:g} s of CPU time")
        self.flow = flow
        self.limit_s = limit_s


@wire_named("holon_actors.runtime.errors.FlowExited")
class FlowExited(EngineError):
    """The flow called `sys.exit()`, or itself raised SystemExit, KeyboardInterrupt, CancelledError
    or GeneratorExit. Its caller gets this error instead, as each of them would exit the caller's
    task or program.

    `code` is the exit code as given to `sys.exit()`, else None. `__cause__` is the original
    exception.

    The engine cannot catch `sys.exit()` in a task that the flow starts itself, as with
    `asyncio.gather`. There it stops the event loop, so use `flows.parallel` or another isolation.
    """

    def __init__(self, flow: str, error: BaseException) -> None:
        super().__init__(f"flow {flow!r} raised {error!r}")
        self.flow = flow
        self.code: Any = getattr(error, "code", None)


@wire_named("holon_actors.runtime.errors.WorkerCrashed")
class WorkerCrashed(EngineError, RuntimeError):
    """The worker process died while running the flow, which may have done part of its work.

    `exit_code` is the exit status; `signal` is the name of the signal that killed the process, or
    None.
    """

    def __init__(self, flow: str, pid: int, exit_code: int | None) -> None:
        self.signal = signal_name(exit_code)
        how = f"by {self.signal}" if self.signal else f"with exit status {exit_code}"
        super().__init__(f"the worker process {pid} died {how} while running flow {flow!r}")
        self.flow = flow
        self.pid = pid
        self.exit_code = exit_code


@wire_named("holon_actors.runtime.errors.WorkerStartError")
class WorkerStartError(EngineError, RuntimeError):
    """A worker process could not be started, or exited before it was ready."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"no worker process could be started: {reason}")
        self.reason = reason


@wire_named("holon_actors.runtime.errors.ExecutorCrashed")
class ExecutorCrashed(EngineError, RuntimeError):
    """The engine's internal actor that ran the flow failed or was killed. It has been replaced."""

    def __init__(self, flow: str, executor: str, reason: str) -> None:
        super().__init__(f"executor {executor} stopped while running flow {flow!r}: {reason}")
        self.flow = flow
        self.executor = executor
        self.reason = reason


@wire_named("holon_actors.runtime.errors.WrongIsolation")
class WrongIsolation(EngineError, TypeError):
    """The flow cannot run with the requested isolation. Choose another."""

    def __init__(self, flow: str, isolation: str, reason: str) -> None:
        super().__init__(f"flow {flow!r} cannot run with isolation={isolation!r}: {reason}")
        self.flow = flow
        self.isolation = isolation
        self.reason = reason


@wire_named("holon_actors.runtime.errors.WrongThread")
class WrongThread(EngineError, RuntimeError):
    """The engine was used in the wrong thread: outside of its event loop, or with a blocking call
    on that loop.
    """

    def __init__(self, engine: str, reason: str) -> None:
        super().__init__(f"{engine}: {reason}")
        self.engine = engine
        self.reason = reason


@wire_named("holon_actors.runtime.errors.NotPicklable")
class NotPicklable(EngineError, TypeError):
    """Base class of the errors for values that cannot be sent between processes. `type_name` is the
    type of the value.
    """

    what = "value"

    def __init__(self, flow: str, type_name: str, reason: str) -> None:
        super().__init__(
            f"the {self.what} of flow {flow!r} ({type_name}) cannot be sent between processes: "
            f"{reason}"
        )
        self.flow = flow
        self.type_name = type_name
        self.reason = reason


@wire_named("holon_actors.runtime.errors.UnpicklableFlow")
class UnpicklableFlow(NotPicklable):
    """The flow, or a value in its closure, cannot be sent to a worker process."""

    what = "code"


@wire_named("holon_actors.runtime.errors.UnpicklableInput")
class UnpicklableInput(NotPicklable):
    """The input cannot be sent to a worker process."""

    what = "input"


@wire_named("holon_actors.runtime.errors.UnpicklableResult")
class UnpicklableResult(NotPicklable):
    """The flow succeeded in its worker process, but its result cannot be sent back."""

    what = "result"


@wire_named("holon_actors.runtime.errors.RemoteFlowError")
class RemoteFlowError(EngineError, RuntimeError):
    """The flow raised an error in a worker process that cannot be deserialized in this process.

    `type_name`, `message` and `traceback` describe the original error.
    """

    def __init__(self, flow: str, type_name: str, message: str, traceback: str) -> None:
        super().__init__(f"flow {flow!r} raised {type_name}: {message}")
        self.flow = flow
        self.type_name = type_name
        self.message = message
        self.traceback = traceback


def signal_name(exit_code: int | None) -> str | None:
    """Return the name of the signal that ended a process, or None if no signal did."""
    if exit_code is None or exit_code >= 0:
        return None
    try:
        return _signal.Signals(-exit_code).name
    except ValueError:  # a real-time signal has a number and no name
        return f"signal {-exit_code}"
