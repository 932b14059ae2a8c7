"""The event loop of one job.

The tasks of a job run on a loop of their own, which has callbacks but no timers, threads or
sockets. So they run in the same order in every replay, whatever else the process does, and it is
known when all of them wait. Code that needs more of the loop waits for something that is no step.
"""

from __future__ import annotations

import asyncio
import logging
import sys
import sysconfig
from collections import deque
from collections.abc import Callable, Coroutine, Generator, Iterable, Iterator
from contextlib import suppress
from contextvars import Context, copy_context
from os.path import dirname
from types import FrameType
from typing import Any, NoReturn

import holon_actors
from holon_actors.durable.replay.calls import current_place
from holon_actors.durable.replay.tasks import JobTask, TaskObserver, suspended_frames
from holon_actors.runtime.errors import FlowExited
from holon_actors.util.asyncio_private import (
    enter_task,
    leave_task,
    loop_of,
    run_handle,
    running_loop,
    set_running_loop,
    shielded_in,
    silence_destruction,
)
from holon_actors.util.interrupts import EXITS, is_from_user

__all__ = ["JobLoop", "Unwind", "is_internal", "is_running_job_code"]

_LIBRARIES = (
    sysconfig.get_path("stdlib"),
    sysconfig.get_path("purelib"),
    sysconfig.get_path("platlib"),
    dirname(holon_actors.__file__),  # noqa: PTH120
    "<frozen",
)
_INTERNALS = (dirname(asyncio.__file__), dirname(holon_actors.__file__))  # noqa: PTH120
_CANCELS_MAX = 3  # for a task that continues after it was cancelled
_CALLBACKS_MAX = 100_000  # after each of them

_log = logging.getLogger("holon_actors.durable")


class Unwind(BaseException):
    """Unwinds the code of a job that does not continue in this process."""


class _Watched(Coroutine[Any, Any, Any]):
    """The coroutine of a task, which may wait only for futures of the job's loop."""

    __slots__ = ("_loop", "is_running", "work")

    def __init__(self, work: Coroutine[Any, Any, Any], loop: JobLoop) -> None:
        self.work = work
        self.is_running = False
        self._loop = loop

    def send(self, value: Any) -> Any:
        return self._resume(None, self.work.send, value)

    def throw(self, *error: Any) -> Any:
        return self._resume(error[0], self.work.throw, *error)

    def _resume(self, thrown: Any, method: Callable[..., Any], *arguments: Any) -> Any:
        task: Any = asyncio.current_task(self._loop)
        if task.observer is not None:
            task.observer.task_resumes(task, thrown)
        self.is_running = True
        try:
            awaited = method(*arguments)
        except EXITS as error:  # a task would pass it on to the loop
            if is_from_user(error):
                raise
            raise FlowExited(self._loop.flow_name, error) from error
        except RuntimeError as error:
            if "is bound to a different event loop" in str(error):
                self._loop.reject("an asyncio object outside of the job", _raised_in(error))
            raise
        finally:
            self.is_running = False
        task.awaited = awaited
        if loop_of(awaited) is not self._loop:
            what = "asyncio.sleep(0)" if awaited is None else "a future outside of the job"
            self._loop.reject(what, _waiting_in(self.work))
        return awaited

    FIRST_FRAME = _resume.__code__  # of a running task

    def close(self) -> None:
        self.work.close()

    def __await__(self) -> Generator[Any, Any, Any]:
        return self.work.__await__()


class JobLoop(asyncio.AbstractEventLoop):
    """Runs callbacks in order. `rejected` describes what the code has waited for that is no
    step.
    """

    def __init__(self, observer: TaskObserver) -> None:
        self.flow_name = ""  # for errors
        self.rejected: str | None = None
        self.is_closing = False
        self.is_unwinding = False  # the job does not continue here, so cancellations mean nothing
        self._observer: TaskObserver | None = observer
        self._ready: deque[asyncio.Handle] = deque()
        self.tasks: dict[JobTask, None] = {}  # that have not finished
        self._task_count = 0

    def run(self, max_callbacks: int | None = None) -> bool:
        """Run callbacks until all tasks wait. Returns False if there were none."""
        ready = self._ready
        if not ready:
            return False
        outer = running_loop()
        # From Python 3.14 on, a thread has one current task for all its loops.
        caller = None if outer is None else asyncio.current_task(outer)
        if outer is not None and caller is not None:
            leave_task(outer, caller)
        set_running_loop(self)
        # Or the outer loop would close the job's generators, and so call their steps directly.
        hooks = sys.get_asyncgen_hooks()
        sys.set_asyncgen_hooks(None, hooks.finalizer)
        try:
            while ready and max_callbacks != 0:
                handle = ready.popleft()
                if not handle.cancelled():
                    run_handle(handle)
                max_callbacks = max_callbacks and max_callbacks - 1
        finally:
            sys.set_asyncgen_hooks(*hooks)
            set_running_loop(outer)
            if outer is not None and caller is not None:
                enter_task(outer, caller)
        return True

    def cancel_all(self) -> None:
        """Cancel all tasks and let them unwind."""
        self.is_closing = self.is_unwinding = True
        self._observer = None
        for task in self.tasks:
            task.observer = task.parent = task.call = task.awaited = None
        for _ in range(_CANCELS_MAX):
            for task in tuple(self.tasks):
                task.cancel()
            self.run(_CALLBACKS_MAX + 10 * len(self.tasks))
        for task in self.tasks:
            silence_destruction(task)
        self.tasks.clear()
        self._ready.clear()

    def reject(self, what: str, frames: Iterable[tuple[FrameType, int]]) -> NoReturn:
        """Note that the code waits for `what`, and unwind it. `frames` start at the outermost."""
        self.rejected = self.rejected or f"it waits for {what}{_line_of(frames)}"
        self.is_unwinding = True
        raise Unwind

    def where_stuck(self) -> str:
        """Describe the wait of a job whose tasks all wait for each other."""
        watched: Any = next(reversed(self.tasks)).get_coro()
        return f"it waits for something that no step completes{_line_of(_waiting_in(watched.work))}"

    # --- what asyncio needs ---

    def call_soon(  # type: ignore[override]
        self, callback: Callable[..., object], *args: Any, context: Context | None = None
    ) -> asyncio.Handle:
        handle = asyncio.Handle(callback, args, self, context)
        self._ready.append(handle)
        return handle

    def create_future(self) -> asyncio.Future[Any]:
        future: asyncio.Future[Any] = asyncio.Future(loop=self)
        inner = shielded_in(sys._getframe(1))
        if inner is not None and self._observer is not None:
            self._observer.shield_created(inner, future)
        return future

    def create_task(
        self, coro: Any, *, name: str | None = None, context: Context | None = None, **_: Any
    ) -> JobTask:
        self._task_count += 1
        task = JobTask.__new__(JobTask)
        # asyncio puts it into a weak set of all tasks, where those of all jobs would collide.
        task.number = id(task) >> 4
        context = copy_context() if context is None else context
        task.__init__(_Watched(coro, self), loop=self, name=name, context=context)  # type: ignore[misc]
        task.number = self._task_count
        task.children = {}
        task.observer = self._observer
        if task.observer is not None:
            task.observer.task_created(task, sys._getframe(1))
        self.tasks[task] = None
        task.add_done_callback(self._task_finished)
        place = context.get(current_place)
        for tasks in () if place is None else place.task_sets:
            tasks.add(task)
            task.add_done_callback(tasks.discard)
        return task

    def _task_finished(self, task: Any) -> None:
        self.tasks.pop(task, None)
        if task.observer is not None:
            task.observer.task_finished(task)
        with suppress(RuntimeError):
            task.get_coro().close()  # one that was cancelled before it started

    def get_debug(self) -> bool:
        return False

    def is_running(self) -> bool:
        return not self.is_closing

    def is_closed(self) -> bool:
        return self.is_closing

    def call_exception_handler(self, context: dict[str, Any]) -> None:
        if not self.is_closing and self.rejected is None:
            _log.error("in a job: %s", context["message"], exc_info=context.get("exception"))

    def __repr__(self) -> str:
        return "<the event loop of a durable job>"


def _rejecting(what: str) -> Callable[..., NoReturn]:
    def reject(self: JobLoop, *args: Any, **options: Any) -> NoReturn:
        self.reject(what, _running_in(sys._getframe(1)))

    return reject


def _reject_other_methods() -> None:
    """Replace each method of `AbstractEventLoop` that `JobLoop` does not have."""
    known = {"run_in_executor": "a thread", "call_soon_threadsafe": "a thread"}
    known |= dict.fromkeys(("call_later", "call_at", "time"), "a timer, such as asyncio.sleep")
    for name in vars(asyncio.AbstractEventLoop):
        if not name.startswith("_") and name not in vars(JobLoop):
            setattr(JobLoop, name, _rejecting(known.get(name, f"I/O (loop.{name})")))


_reject_other_methods()


def _running_in(frame: FrameType | None) -> list[tuple[FrameType, int]]:
    frames = []
    while frame is not None and frame.f_code is not _Watched.FIRST_FRAME:
        frames.append((frame, frame.f_lineno))
        frame = frame.f_back
    return frames[::-1]


def _waiting_in(work: Any) -> Iterator[tuple[FrameType, int]]:
    return ((frame, frame.f_lineno) for frame in suspended_frames(work))


def _raised_in(error: BaseException) -> Iterator[tuple[FrameType, int]]:
    traceback = error.__traceback__
    while traceback is not None:
        yield traceback.tb_frame, traceback.tb_lineno
        traceback = traceback.tb_next


def _line_of(frames: Iterable[tuple[FrameType, int]]) -> str:
    """Name the innermost line that belongs to the application, and the outermost one."""
    places = [(frame.f_code, line) for frame, line in frames]
    own = [each for each in places if not each[0].co_filename.startswith(_LIBRARIES)]
    # An application may be installed like a library.
    own = own or [each for each in places if not each[0].co_filename.startswith(_INTERNALS)][:1]
    texts = [f"{code.co_filename}:{line} in {code.co_name}" for code, line in own]
    if not texts:
        return ""
    return f" at {texts[-1]}" + (f", called from {texts[0]}" if len(texts) > 1 else "")


def is_running_job_code() -> bool:
    """Return whether the caller is the code of a job that continues in this process."""
    loop = running_loop()
    return isinstance(loop, JobLoop) and not loop.is_unwinding


def is_internal(frame: FrameType) -> bool:
    """Return whether a frame runs code of asyncio or of Holon."""
    return frame.f_code.co_filename.startswith(_INTERNALS)
