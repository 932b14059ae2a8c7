"""Finds the steps and waits that a durable function has created and never awaited."""

from __future__ import annotations

import logging
import sys
from inspect import CORO_CREATED, getcoroutinestate
from types import CodeType, CoroutineType
from typing import Any

_log = logging.getLogger("holon_actors.durable")


class Unawaited:
    """For each location in the code, the first step or wait from there that is still unused."""

    def __init__(self) -> None:
        self._made: dict[tuple[int, int], tuple[Any, str, CodeType]] = {}

    def add(self, made: Any, name: str) -> None:
        """Note the coroutine of a step, or the body of a wait."""
        frame = sys._getframe(3)
        while frame.f_back and frame.f_globals.get("__name__", "").startswith("holon_actors.flows"):
            frame = frame.f_back
        location = id(frame.f_code), frame.f_lasti  # faster than its line
        earlier = self._made.get(location)
        if earlier is None or not _is_unused(earlier[0]):
            self._made[location] = made, name, frame.f_code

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
