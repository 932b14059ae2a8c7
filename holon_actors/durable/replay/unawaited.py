"""Finds the steps and waits that a durable function has created and never awaited.

Python warns of a coroutine that is never awaited, but that does not serve here. A wait is a flow
and no coroutine, so Python would miss it. And a job's tasks are also ended when the job only leaves
memory, to continue later. Python would then warn of a step that the function was still going to
await.
"""

import logging
import sys
from inspect import CORO_CREATED, getcoroutinestate
from types import CoroutineType, FrameType
from typing import Any

_KEPT_MIN = 32  # The calls that have been awaited are removed once the list is longer than this.

_log = logging.getLogger("holon_actors.durable")


class Unawaited:
    """The steps and waits of one run of a job that may still lack their `await`.

    With `finds_lines`, a warning also has the file and line. Only tests set it, because it takes a
    look at the callers' frames for each step.
    """

    def __init__(self) -> None:
        self.finds_lines = False
        # Each call with its description. A call is the coroutine of a step, or the body of a wait.
        self._calls: list[tuple[Any, str]] = []
        self._kept_max = _KEPT_MIN  # Above this length, the awaited calls are removed.

    def add(self, call: Any, name: str) -> None:
        """Note the coroutine of a new step, or the body of a new wait."""
        description = f"{name!r}"
        if self.finds_lines:
            frame = _frame_of_application()
            description += f" at {frame.f_code.co_filename}:{frame.f_lineno}"
        self._calls.append((call, description))
        if len(self._calls) > self._kept_max:
            self._calls = self._unused_calls()
            self._kept_max = max(_KEPT_MIN, 2 * len(self._calls))

    def report(self, job_id: str) -> None:
        """Log the calls that a finished function has left. A loop's calls are logged once."""
        descriptions = [description for _, description in self._unused_calls()]
        for description in dict.fromkeys(descriptions):
            _log.warning("job %r: %s was never awaited: add `await`", job_id, description)

    def close(self) -> None:
        """Forget all calls, without Python's own warning."""
        for call, _ in self._unused_calls():
            if type(call) is CoroutineType:
                call.close()
        self._calls.clear()

    def _unused_calls(self) -> list[tuple[Any, str]]:
        return [(call, description) for call, description in self._calls if _is_unused(call)]


def _frame_of_application() -> FrameType:
    """Return the nearest calling frame outside of Holon."""
    frame = sys._getframe(1)
    while frame.f_back and frame.f_globals.get("__name__", "").startswith("holon_actors."):
        frame = frame.f_back
    return frame


def _is_unused(call: Any) -> bool:
    if type(call) is CoroutineType:
        return getcoroutinestate(call) == CORO_CREATED
    return "_is_used" not in vars(call)
