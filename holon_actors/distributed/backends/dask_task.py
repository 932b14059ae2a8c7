"""The part of the backend that runs in a thread of a Dask worker.

A task first claims its key at the scheduler (see `dask_plugin`), so that its batch starts at most
once. While the batch runs, the task posts its status there for the coordinator's next poll.
"""

import pickle
from contextlib import suppress
from dataclasses import replace
from threading import Event
from typing import Any

from distributed import get_worker, secede
from distributed.utils import sync

from holon_actors.distributed.backends.batch_task import run_batch
from holon_actors.distributed.backends.cluster import Outcome, Status
from holon_actors.distributed.backends.dask_private import setup_like_this_thread
from holon_actors.distributed.messages import RunBatch
from holon_actors.distributed.packed import Packed
from holon_actors.runtime.threads import thread_setup


def run_claimed(
    client: str, key: str, batch: RunBatch, values: list[Packed | None], *shared: Packed
) -> Outcome | None:
    """Run a batch, or return None if its key cannot be claimed. Each None in `values` stands for
    the next item of `shared`.
    """
    task = _DaskTask(client, key)
    if not task.claim():
        return None
    shared_values = iter(shared)
    all_values = [value or next(shared_values) for value in values]
    token = thread_setup.set(setup_like_this_thread(task.ask_to_secede))
    try:
        outcome = run_batch(batch, *all_values, watch=task.watch, wake=task.wake)
    finally:
        thread_setup.reset(token)
    return replace(outcome, worker=task.worker.address)


class _DaskTask:
    """The calls that a running task makes to its worker and to the scheduler."""

    def __init__(self, client: str, key: str) -> None:
        self.worker = get_worker()
        self._client = client
        self._key = key
        self._posted = Status()
        self.wake = Event()
        self._is_asked_to_secede = False
        self._has_seceded = False

    def ask_to_secede(self) -> None:
        """Have the task's thread give up its slot. A thread of the flow calls this."""
        self._is_asked_to_secede = True
        self.wake.set()

    def claim(self) -> bool:
        try:
            return bool(self._call("holon_claim", worker=self.worker.address))
        except OSError:
            return False

    def watch(self, status: Status) -> bool:
        """Post a status that has changed. Returns False if the task was cancelled."""
        needs_no_slot = status.is_waiting or self._is_asked_to_secede
        if needs_no_slot and not self._has_seceded:
            self._has_seceded = True
            secede()  # Dask gives this thread's slot to another task.
        if status != self._posted:
            with suppress(OSError):
                self._call("holon_post", status=pickle.dumps(status))
                self._posted = status
        task = self.worker.state.tasks.get(self._key)
        return task is not None and task.state != "cancelled"

    def _call(self, operation: str, **arguments: Any) -> Any:
        call = getattr(self.worker.scheduler, operation)
        return sync(self.worker.loop, call, client=self._client, key=self._key, **arguments)
