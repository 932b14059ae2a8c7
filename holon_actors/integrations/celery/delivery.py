"""One task on Celery's own worker, from the claim of its job until the task has ended.

A broker learns only of acknowledgements, but a job lasts until its task ends. So a `Delivery`
follows the documented methods of the task's `Request`, which the worker's pool calls. A task with a
`Strategy` of its own may have no such request, and its job ends with the acknowledgement.

Celery cannot take a prefetched message back. To *drop* one is therefore to release its job, and to
stop its request just before it would start.

A cold shutdown *cancels* the running requests, also those whose end Celery has not read yet. So the
job of such a request is released only when the pool reports that it has killed the task, or when
the worker exits.
"""

from __future__ import annotations

import logging
import secrets
import threading
import time
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Any, Literal

from celery import Task, states
from celery.exceptions import TaskRevokedError, Terminated, TimeLimitExceeded, WorkerLostError
from celery.worker.state import reserved_requests, task_ready
from kombu.utils import json
from kombu.utils.imports import symbol_by_name

from holon_actors.durable.consumer import ClaimedJob
from holon_actors.flows import flow
from holon_actors.integrations.celery import requests
from holon_actors.integrations.celery.messages import (
    ATTEMPT_STEP,
    Attempt,
    Outcome,
    TaskFailed,
    TaskMessage,
)
from holon_actors.integrations.celery.publishing import STORED_TAG
from holon_actors.util.user_errors import add_note

if TYPE_CHECKING:
    from holon_actors.integrations.celery.deliveries import Deliveries

# A message is "committed" once it can no longer be dropped: it is on its way to a process of the
# pool, or a task's own `Strategy` has it.
Phase = Literal["prefetched", "committed", "running", "over"]
Method = Callable[..., Any]

_KILLS = (Terminated, WorkerLostError, SystemExit)

_log = logging.getLogger("holon_actors.celery")


@flow(name=ATTEMPT_STEP)
def _attempt_step(attempt: Attempt) -> Outcome:
    """Has the name and the input of the step by which Holon's worker runs a task."""
    raise NotImplementedError


class Delivery:
    """The worker's threads and the store's event loop call its methods."""

    def __init__(self, deliveries: Deliveries, job: ClaimedJob, message: TaskMessage) -> None:
        # The tag of a stored message is not enough, as a worker may get that message again.
        self.tag = secrets.token_hex(8)
        self.job = job
        self.message = message
        self.phase: Phase = "prefetched"
        self.claimed_at = time.monotonic()
        self._deliveries = deliveries
        self._app = deliveries.app
        self._task = deliveries.app.tasks[message.task]
        self._has_own_strategy = self._task.Strategy != Task.Strategy
        self._lock = threading.RLock()  # A cold shutdown runs in a signal handler.
        self._request: Any = None
        self._eta: str | None = None
        self._is_requeued = False
        self._is_cancelled = False
        job.on_lost = self._on_lost

    @property
    def needs_slot(self) -> bool:
        """False if the task is over, or waits for its rate limit or in its own `Strategy`."""
        return self.phase != "over" and self._request in reserved_requests

    def deliver(self) -> None:
        """Hand the message to Celery."""
        if not self._advance("committed" if self._has_own_strategy else "prefetched"):
            return
        try:
            self._deliveries.channel.deliver(self.message.queue, self._envelope())
        except Exception as error:
            if self._request is not None:
                raise
            self.fail_as_invalid(error)
        if self._request is None and self.phase == "prefetched":
            # Celery has discarded the message, and has only logged why.
            self.fail_as_invalid(self._decoding_error() or ValueError("Celery has rejected it"))

    def _envelope(self) -> dict[str, Any]:
        envelope: dict[str, Any] = json.loads(self.message.envelope)
        properties = envelope["properties"]
        properties[STORED_TAG] = properties["delivery_tag"]
        properties["delivery_tag"] = self.tag
        eta = self.message.eta
        if eta is not None and eta.timestamp() <= self._deliveries.store_time() + 1.0:
            # The store has waited, and Celery would exempt the task from its prefetch limit.
            self._eta = envelope["headers"].pop("eta", None)
        if self._has_own_strategy:
            self.new_request()  # A strategy would only acknowledge what it cannot decode.
        return envelope

    def new_request(self) -> Any:
        """Return a request through which Celery reports a task that it does not run."""
        worker = self._deliveries.worker
        options = {"hostname": worker.hostname, "eventer": worker.event_dispatcher}
        return requests.decode(self._app, self._deliveries.channel, self.message, **options)

    def _decoding_error(self) -> Exception | None:
        try:
            self.new_request()
        except Exception as error:  # noqa: BLE001  # A serializer may raise anything.
            return error
        return None

    # --- how it ends ---

    def fail_as_invalid(self, error: Exception) -> None:
        """Fail a task whose message cannot or may not be decoded."""
        self.finish(TaskFailed(requests.report_invalid(self._app, self.message, error)))

    def finish(self, outcome: str | TaskFailed) -> None:
        """Finish the job with Celery's state or with an error, unless the task is to run again."""
        self._unwatch()
        if not self._end():
            return
        if self._is_requeued:
            self.job.restart(requests.redelivered(self.message))
            self.job.release(goes_last=True)
        else:
            self.job.finish(outcome)

    def settle(self, *, is_rejected: bool, requeue: bool = False) -> None:
        """Note that Celery has acknowledged or rejected the message."""
        if self._has_own_strategy:
            self._is_requeued = requeue
            self.finish(TaskFailed("its message was rejected") if is_rejected else states.RECEIVED)

    def drop(self) -> None:
        """Release the job, if its task can still be kept from starting."""
        with self._lock:
            if self.phase == "prefetched":
                self.release()

    def release(self) -> None:
        """Release the job. If its task has started, the next owner treats that as a crash."""
        if self._end():
            self.job.release()

    def _on_lost(self, status: str | None) -> None:
        with self._lock:
            may_run = self.phase in ("committed", "running") and self._request is not None
            self._end()
        if may_run and status == "cancelled":
            self._deliveries.call_in_worker(self._terminate)
        elif may_run:
            _log.warning("task %s still runs, but was taken over", self._request.humaninfo())

    def _terminate(self) -> None:
        try:
            if self._is_watching:
                self._request.terminate(self._deliveries.worker.pool)
        except NotImplementedError:
            _log.warning("this pool cannot terminate the task %s", self._request.humaninfo())

    def _advance(self, phase: Phase) -> bool:
        """Enter a phase. Returns False if the task must not start."""
        with self._lock:
            if not self._deliveries.may_start_tasks:
                self.drop()
            if self.phase == "over":
                return False
            self.phase = phase
            return True

    def _end(self) -> bool:
        """Enter the last phase. Returns False if the delivery is in it already."""
        with self._lock:
            if self.phase == "over":
                return False
            self.phase = "over"
        self._deliveries.remove(self)
        return True

    # --- following the request ---

    def watch(self, request: Any) -> None:
        """Follow the request that Celery has made of the message."""
        if self._has_own_strategy:
            return
        self._request = request
        request.request_dict.setdefault("eta", self._eta)
        for name, wrapper in _WRAPPERS.items():
            setattr(request, name, partial(wrapper, self, getattr(request, name)))

    @property
    def _is_watching(self) -> bool:
        return self._request is not None and "on_success" in vars(self._request)

    def _unwatch(self) -> None:
        """Break the reference cycles, so that the task's arguments are freed at once."""
        if self._request is not None:
            for name in _WRAPPERS:
                vars(self._request).pop(name, None)

    def _stop_request(self, *, is_in_pool: bool) -> None:
        task_ready(self._request)
        self._unwatch()
        if is_in_pool and self._deliveries.worker.pool.is_green:
            raise symbol_by_name("greenlet:GreenletExit")  # Any other error would be printed.
        # With this error, Celery frees the request's place in the pool, and reports nothing.
        raise TaskRevokedError(self.message.id)

    def _execute_using_pool(self, method: Method, *args: Any, **options: Any) -> Any:
        has_processes = self._deliveries.has_processes
        try:
            if not self._advance("committed" if has_processes else "prefetched"):
                self._stop_request(is_in_pool=False)
            return method(*args, **options)
        except TaskRevokedError:
            semaphore = self._deliveries.worker.controller.semaphore
            if semaphore is None or not has_processes:
                raise
            # Celery would start the next request in this stack, which some hundreds overflow.
            self._deliveries.call_in_worker(semaphore.release)
            return None

    def _on_accepted(self, method: Method, *args: Any, **options: Any) -> Any:
        with self._lock:
            is_first_start = self.phase != "running"
            may_start = self._advance("running")
            if may_start and is_first_start:
                self.job.start(_attempt_step, Attempt(self.message, 1, 0))
                self._deliveries.note_start(self, is_acknowledged=not self._task.acks_late)
        if not may_start and not self._deliveries.has_processes:
            # Such a pool calls this method in the task's own thread.
            self._stop_request(is_in_pool=True)
        return method(*args, **options)

    def _on_success(self, method: Method, report: Any, **options: Any) -> Any:
        if self._is_cancelled and _reports_kill(report):
            self.release()
        # For a task that has raised an error, Celery's method calls `on_failure`.
        try:
            returned = method(report, **options)
        except BaseException as error:
            self.finish(TaskFailed(requests.text_of(error)))
            raise
        self.finish(states.SUCCESS)
        return returned

    def _on_failure(self, method: Method, exc_info: Any, *args: Any, **options: Any) -> Any:
        error = requests.error_in(exc_info)
        state = states.REVOKED if isinstance(error, Terminated) else requests.state_after(error)
        try:
            if self._is_cancelled and isinstance(error, _KILLS):
                self.release()
            elif self._is_cancelled and state is None:
                requests.restore_failure(self._request, exc_info)
            if isinstance(error, WorkerLostError):
                outcome = requests.outcome_before_crash(self._request, self.message)
                state = None if outcome is None else outcome.state
            return method(exc_info, *args, **options)
        finally:
            failure = TaskFailed(requests.text_of(error))
            add_note(failure, exc_info.traceback)
            self.finish(state or failure)

    def _on_timeout(self, method: Method, soft: bool, timeout: float) -> Any:
        try:
            return method(soft, timeout)
        finally:
            if not soft:
                self.finish(TaskFailed(requests.text_of(TimeLimitExceeded(timeout))))

    def _reject(self, method: Method, requeue: bool = False) -> Any:
        if not self._request.acknowledged:
            self._is_requeued = requeue
        return method(requeue=requeue)

    def _cancel(self, method: Method, *args: Any, **options: Any) -> None:
        self._is_cancelled = True
        method(*args, **options)


def _reports_kill(report: Any) -> bool:
    """Return whether a pool calls `on_success` for a task that it has killed."""
    if not isinstance(report, tuple):
        return isinstance(requests.error_in(report), _KILLS)
    has_failed, returned, runtime_s = report
    if has_failed:
        return isinstance(requests.error_in(returned), _KILLS)
    return runtime_s is None  # The pools gevent and eventlet report a kill like this.


_WRAPPERS: dict[str, Method] = {
    "execute_using_pool": Delivery._execute_using_pool,
    "on_accepted": Delivery._on_accepted,
    "on_success": Delivery._on_success,
    "on_failure": Delivery._on_failure,
    "on_timeout": Delivery._on_timeout,
    "reject": Delivery._reject,
    "cancel": Delivery._cancel,
}
