"""Counts the finished tasks of a chord, so that the last one publishes the callback.

A *chord* is a group of tasks with a callback that gets all their results. The store has one value
with the chord's `_Counts`, and a member of that value for each finished task. Both are written
together, so a task that runs again after a crash counts only once.
"""

import logging
import os
import random
import threading
import time
from collections.abc import Callable
from typing import Any, NamedTuple
from weakref import WeakValueDictionary

from celery import maybe_signature, states
from celery.exceptions import ChordError
from celery.result import GroupResult, result_from_tuple

from holon_actors.integrations.celery.publishing import publishing_callback_of
from holon_actors.integrations.celery.task_store import CHORD, TaskStore

# The values of a chord that never finishes are deleted after this time.
_KEEP_S = 90 * 86_400.0
_FIRST_BACKOFF_S = 0.01
_BACKOFF_MAX_S = 1.0

# The tasks of one process count one after the other, since only one of their writes could succeed.
# A key has the chord's name and the process id, because a fork may copy a lock that is held.
_counting_locks: WeakValueDictionary[tuple[str, int], threading.RLock] = WeakValueDictionary()

_log = logging.getLogger("holon_actors.celery")


class _Counts(NamedTuple):
    size: int | None = None  # It is unknown while Celery still publishes the tasks.
    added: int = 0  # The number of tasks from `add_to_chord`.
    finished: int = 0
    last_task_id: str | None = None


class _Part(NamedTuple):
    """A finished task."""

    position: int
    finish_order: int  # Tasks from `add_to_chord` have the position of the task that adds them.
    task_id: str
    state: str
    payload: Any  # The serialized result or error.


class Chord:
    """The chord whose group has this id."""

    def __init__(self, app: Any, group_id: str) -> None:
        self._app = app
        self._backend = app.backend
        self._values = TaskStore.of(app).values
        self._name = f"{CHORD}{group_id}"
        self._nesting_name = f"{CHORD}{group_id} nesting"

    def save_nesting(self, results: Any) -> None:
        """Store the shape of a group that contains groups, as the callback gets nested lists."""
        # Celery wraps a generator of tasks in a subclass of `list`, which must stay unread.
        is_lazy = type(results) not in (list, tuple)
        if not is_lazy and any(isinstance(result, GroupResult) for result in results):
            nesting = [result.as_tuple() for result in results]
            self._values.put(self._nesting_name, self._backend.encode(nesting), _KEEP_S)

    def set_size(self, size: int) -> None:
        """Store the number of tasks."""
        self._update(lambda counts: counts._replace(size=size))

    def add_task(self) -> None:
        """Wait for one more task."""
        self._update(lambda counts: counts._replace(added=counts.added + 1))

    def _update(self, change: Callable[[_Counts], _Counts]) -> None:
        while True:
            entry = self._values.get(self._name)
            if self._values.replace(entry, change(_Counts(*entry.data or ())), _KEEP_S):
                return

    def finish_task(self, request: Any, state: str, result: Any) -> None:
        """Count a task. If it is the last one, publish the callback or fail it."""
        with _counting_locks.setdefault((self._name, os.getpid()), threading.RLock()):
            counts, is_repeated = self._count(request, state, result)
        is_complete = counts.size is not None and counts.finished == counts.size + counts.added
        if not is_complete or counts.last_task_id != str(request.id):
            return
        members = self._values.members(self._name)
        parts = sorted(_Part(*member.data) for member in members)
        callback = maybe_signature(request.chord, app=self._app)
        try:
            with publishing_callback_of(str(request.group), is_repeated=is_repeated):
                callback.delay(self._results_of(parts, counts))
        except ChordError as error:
            self._backend.chord_error_from_stack(callback, error)
        except Exception as error:  # noqa: BLE001  # The callback fails with it.
            _log.exception("the callback of the chord %s cannot be published", request.group)
            self._backend.chord_error_from_stack(callback, ChordError(f"Callback error: {error!r}"))
        self._values.delete(self._name, members)
        self._values.delete(self._nesting_name)

    def _count(self, request: Any, state: str, result: Any) -> tuple[_Counts, bool]:
        """Return the counts with this task, and whether they have had it before."""
        task_id = str(request.id)
        payload = self._backend.encode([self._backend.encode_result(result, state)])
        backoff_s = _FIRST_BACKOFF_S
        while True:
            entry, member = self._values.get_with_member(self._name, task_id)
            counts = _Counts(*entry.data or ())
            if member.data is not None:
                return counts, True
            counts = counts._replace(finished=counts.finished + 1, last_task_id=task_id)
            part = _Part(request.group_index or 0, counts.finished, task_id, state, payload)
            if self._values.replace(entry, counts, _KEEP_S, (member, part)):
                return counts, False
            # Another process was first. Without a delay, all others would collide again.
            time.sleep(random.uniform(0, backoff_s))  # noqa: S311
            backoff_s = min(2 * backoff_s, _BACKOFF_MAX_S)

    def _results_of(self, parts: list[_Part], counts: _Counts) -> list[Any]:
        """Return the argument of the callback. Raises `ChordError` if a task has failed."""
        if len(parts) < counts.finished:
            raise ChordError("the first results of the chord have expired")
        results = {}
        for part in parts:
            (result,) = self._backend.decode(part.payload)
            if part.state in states.PROPAGATE_STATES:
                error = self._backend.exception_to_python(result)
                raise ChordError(f"Dependency {part.task_id} raised {error!r}") from error
            results[part.task_id] = result
        nesting = self._values.get(self._nesting_name).data
        if nesting is None:
            return list(results.values())
        handles = [result_from_tuple(shape, self._app) for shape in self._backend.decode(nesting)]
        return [_nested_result(handle, results) for handle in handles]


def _nested_result(handle: Any, results: dict[str, Any]) -> Any:
    """Return the result for an `AsyncResult`, or the list of them for a `GroupResult`."""
    if isinstance(handle, GroupResult):
        return [_nested_result(inner, results) for inner in handle.results]
    return results[str(handle.id)]
