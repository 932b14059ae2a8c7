"""What a job's code leaves unused: the events of cancelled code, and calls without `await`."""

from __future__ import annotations

import asyncio
import logging
import sys
from collections.abc import Iterable
from functools import partial
from inspect import CORO_CREATED, getcoroutinestate
from types import CodeType, CoroutineType
from typing import Any

from holon_actors.durable.replay.calls import Call
from holon_actors.durable.replay.job_code import JobCode
from holon_actors.durable.replay.tasks import JobTask
from holon_actors.util.asyncio_private import error_of, gathered_by

__all__ = ["LostEvents", "Unawaited"]

_log = logging.getLogger("holon_actors.durable")


class LostEvents:
    """The waits that have received an event, in code that was then cancelled."""

    def __init__(self, code: JobCode) -> None:
        # For the owner to take. True if a later wait may receive the event; else it is only listed.
        self.calls: dict[Call, bool] = {}
        self._code = code
        self._last: dict[JobTask, Call] = {}

    def add(self, calls: Iterable[Call], *, gives_back: bool = False) -> None:
        """Note the calls of cancelled code, unless the whole job stops."""
        if not (self._code.is_stopped or self._code.loop.is_unwinding):
            for call in calls:
                if call.kind == "event" and call.value is not None:
                    self.calls.setdefault(call, gives_back)

    def note_wait(self, call: Call) -> None:
        """Note a new wait. Its task has handled the event of the previous one."""
        task = call.task
        if task is not None and task is not self._code.main:
            if task not in self._last:
                task.add_done_callback(self._task_finished)
            self._last[task] = call

    def _task_finished(self, task: JobTask) -> None:
        call = self._last.pop(task)
        self._add_if_cancelled(call, task)
        if task.parent is not None and task in gathered_by(task.parent.awaited):
            task.parent.awaited.add_done_callback(partial(self._add_if_cancelled, call))

    def _add_if_cancelled(self, call: Call, future: Any) -> None:
        if future.cancelled() or isinstance(error_of(future), asyncio.CancelledError):
            self.add([call])


class Unawaited:
    """For each place in the code, the first step or wait from there that is still unused."""

    def __init__(self) -> None:
        self._made: dict[tuple[int, int], tuple[Any, str, CodeType]] = {}

    def add(self, made: Any, name: str) -> None:
        """Note the coroutine of a step, or the body of a wait."""
        frame = sys._getframe(3)
        while frame.f_back and frame.f_globals.get("__name__", "").startswith("holon_actors.flows"):
            frame = frame.f_back
        place = id(frame.f_code), frame.f_lasti  # faster than its line
        earlier = self._made.get(place)
        if earlier is None or not _is_unused(earlier[0]):
            self._made[place] = made, name, frame.f_code

    def report(self, job_id: str) -> None:
        """Log those that a finished function has left."""
        for (_, offset), (made, name, code) in self._made.items():
            if _is_unused(made):
                line = next(line for _, end, line in code.co_lines() if offset < end)
                where = f"{code.co_filename}:{line}"
                _log.warning("job %r: %r at %s was never awaited: add `await`", job_id, name, where)

    def close(self) -> None:
        """Forget all, without Python's own warning."""
        for made, _, _ in self._made.values():
            if type(made) is CoroutineType and _is_unused(made):
                made.close()
        self._made.clear()


def _is_unused(made: Any) -> bool:
    if type(made) is CoroutineType:
        return getcoroutinestate(made) == CORO_CREATED
    return "_is_used" not in vars(made)
