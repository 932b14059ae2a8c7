"""Celery's result backend on a store. A task's state is a value there, in Celery's serialization.

Callers that wait for a result poll for it: often at first, and less often the longer they wait.
The notification that a job has finished makes them poll sooner.
"""

import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import closing
from itertools import islice
from typing import Any, NoReturn

from celery import exceptions, states
from celery.backends.base import BaseBackend
from celery.result import result_from_tuple
from kombu.exceptions import EncodeError

from holon_actors.durable.client import Entry, ExpiringValues
from holon_actors.flows import now
from holon_actors.integrations.celery.chords import Chord
from holon_actors.integrations.celery.task_store import GROUP, STATE, TaskStore, no_redis_client

_FOREVER_S = 100 * 365 * 86_400.0
_FIRST_POLL_S = 0.005
_POLL_S = 0.5
# Listening takes a further connection, and gains nothing while polls are this frequent.
_LISTEN_AFTER_S = 0.05

Meta = dict[str, Any]  # Celery's metadata of a task: "status", "result", "traceback" and more.


class Backend(BaseBackend):
    """The methods without a docstring of their own are those of Celery's `BaseBackend`."""

    supports_autoexpire = True
    supports_native_join = True
    supports_result_compression = True

    _last_start: Entry | None = None

    @property
    def client(self) -> NoReturn:
        """Raises `AttributeError`, for code that expects the backend of Redis."""
        raise no_redis_client("result backend")

    @property
    def _values(self) -> ExpiringValues:
        return TaskStore.of(self.app).values

    @property
    def _keep_s(self) -> float:
        return float(self.expires or _FOREVER_S)

    def as_uri(self, include_password: bool = False) -> str:
        """Return the name that Celery shows for the backend."""
        return "holon://"

    # --- states ---

    def _store_result(
        self,
        task_id: Any,
        result: Any,
        state: str,
        traceback: str | None = None,
        request: Any = None,
        **_: Any,
    ) -> None:
        if not task_id:
            return  # A task that is called directly has no id.
        meta = self._get_result_meta(result, state, traceback, request)
        payload = self._payload_of(meta | {"task_id": str(task_id)})
        self._write_state(f"{STATE}{task_id}", state, payload)

    def _payload_of(self, meta: Meta) -> Any:
        try:
            return self.encode(meta)
        except EncodeError as error:
            if self.app.conf.result_backend:
                raise
            # The application has had no backend, so its tasks may return anything. Only a caller
            # who asks for such a result gets the error.
            failure = {"status": states.FAILURE, "result": self.prepare_exception(error)}
            return self.encode(meta | failure)

    def _write_state(self, name: str, state: str, payload: Any) -> None:
        values = self._values
        data = [state, payload]
        if state in (states.STARTED, states.SUCCESS) and self._write_unread(name, data):
            return
        while True:
            entry = values.get(name)
            stored_state, _ = entry.data or (states.PENDING, None)
            # As in Celery's backends, a late update does not replace a success.
            if stored_state == states.SUCCESS or values.replace(entry, data, self._keep_s):
                return

    def _write_unread(self, name: str, data: list[Any]) -> bool:
        """Write a state without a read. That succeeds for most tasks, because they have no state
        yet, or only the start that this backend has stored.
        """
        expected = self._values.absent(name, now().timestamp())
        last_start = self._last_start
        if last_start is not None and last_start.key == expected.key:
            expected = last_start._replace(read_at=expected.read_at)
        written = self._values.replace(expected, data, self._keep_s)
        state, _ = data
        self._last_start = written if state == states.STARTED else None
        return written is not None

    def reset_if_finished(self, task_id: str) -> None:
        """Make a finished task pending, because it will run again."""
        (meta,) = self._read_metas([task_id])
        if meta["status"] in states.READY_STATES:
            self.forget(task_id)
            self.store_result(task_id, None, states.PENDING)

    def _get_task_meta_for(self, task_id: Any) -> Meta:
        (meta,) = self._read_metas([task_id])
        return meta

    def _read_metas(self, task_ids: Sequence[Any]) -> list[Meta]:
        metas = []
        for entry, job in self._values.get_with_jobs(STATE, list(map(str, task_ids))):
            meta = {"status": states.PENDING, "result": None}
            if entry.data is not None:
                _, payload = entry.data
                meta = self.decode_result(payload)
            # No code of the worker runs when an operator cancels a queued job.
            if job and job.status == "cancelled" and meta["status"] not in states.READY_STATES:
                is_published_again = entry.written_at > (job.stopped_at or 0.0)
                if not is_published_again:
                    error = exceptions.TaskRevokedError("cancelled")
                    meta = {"status": states.REVOKED, "result": error, "task_id": job.id}
            metas.append(meta)
        return metas

    def _forget(self, task_id: Any) -> None:
        self._values.delete(f"{STATE}{task_id}")

    # --- waiting ---

    def wait_for_pending(
        self, result: Any, callback: Any = None, propagate: bool = True, **options: Any
    ) -> Any:
        """Wait for the task of an `AsyncResult`, and return its result or raise its error."""
        for _ in self.get_many([result.id], **options):
            pass
        return result.maybe_throw(propagate=propagate, callback=callback)

    def get_many(
        self,
        task_ids: Collection[Any],
        *,
        timeout: float | None = None,
        interval: float | None = None,
        on_message: Callable[[Meta], object] | None = None,
        on_interval: Callable[[], object] | None = None,
        max_iterations: int | None = None,
        **_: Any,
    ) -> Iterator[tuple[Any, Meta]]:
        """Yield tasks as they finish. `on_message` gets each new state that a poll finds."""
        unfinished = dict.fromkeys(task_ids, "")  # The values show the last reported states.
        polls = _polls(TaskStore.of(self.app), timeout, interval or _POLL_S)
        for _poll in islice(polls, max_iterations):
            polled_ids = list(unfinished)
            for task_id, meta in zip(polled_ids, self._read_metas(polled_ids), strict=True):
                has_state = meta["status"] != states.PENDING
                if on_message and has_state and unfinished[task_id] != repr(meta):
                    unfinished[task_id] = repr(meta)
                    on_message(meta)
                if meta["status"] in states.READY_STATES:
                    del unfinished[task_id]
                    yield task_id, meta
            if not unfinished:
                return
            if on_interval:
                on_interval()

    # --- groups and chords ---

    def _save_group(self, group_id: str, result: Any) -> Any:
        self._values.put(f"{GROUP}{group_id}", self.encode(result.as_tuple()), self._keep_s)
        return result

    def _restore_group(self, group_id: str) -> Meta | None:
        payload = self._values.get(f"{GROUP}{group_id}").data
        if payload is None:
            return None
        return {"result": result_from_tuple(self.decode(payload), self.app)}

    def _delete_group(self, group_id: str) -> None:
        self._values.delete(f"{GROUP}{group_id}")

    def apply_chord(self, header_result_args: Any, body: Any, **_: Any) -> None:
        """Prepare a chord, before its tasks are published."""
        group_id, results = header_result_args
        Chord(self.app, group_id).save_nesting(results)

    def set_chord_size(self, group_id: str, chord_size: int) -> None:
        """Store the number of a chord's tasks, before the last of them is published."""
        Chord(self.app, group_id).set_size(chord_size)

    def add_to_chord(self, chord_id: str, result: Any) -> None:
        """Make a chord wait for one more task."""
        Chord(self.app, chord_id).add_task()

    def on_chord_part_return(self, request: Any, state: str, result: Any, **_: Any) -> None:
        """Count a finished task of a chord."""
        if request.group and request.id:
            Chord(self.app, request.group).finish_task(request, state, result)


def _polls(store: TaskStore, timeout_s: float | None, interval_s: float) -> Iterator[None]:
    """Yield whenever it is time to poll. Raises Celery's `TimeoutError`."""
    started = time.monotonic()
    with closing(store.watch_results()) as watch:
        while True:
            yield
            waited_s = time.monotonic() - started
            delay_s = min(max(waited_s / 10, _FIRST_POLL_S), interval_s)
            if timeout_s is not None:
                if waited_s >= timeout_s:
                    raise exceptions.TimeoutError("The operation timed out.")
                delay_s = min(delay_s, timeout_s - waited_s)
            if waited_s < _LISTEN_AFTER_S:
                time.sleep(delay_s)
            else:
                # Other jobs finish too, so notifications may cause only a few times as many polls.
                watch.sleep(delay_s / 5, delay_s)
