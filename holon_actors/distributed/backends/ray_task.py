"""The part of the backend that runs in Ray's worker processes.

A batch runs in `run_task`, or in a `KeyedWorker` if it has to stay with one process. While it runs,
it posts its status to Ray's key-value store, where the coordinator calls `read_statuses`.
"""

import os
import pickle
from dataclasses import replace
from typing import Any

import ray

from holon_actors.distributed.backends.batch_task import WATCH_S, run_batch
from holon_actors.distributed.backends.cluster import Outcome, Status
from holon_actors.distributed.backends.ray_private import kv_delete, kv_get, kv_list, kv_put
from holon_actors.distributed.backends.ray_waits import FlowWaits, flow_waits
from holon_actors.distributed.messages import RunBatch
from holon_actors.distributed.packed import Packed

# Ray Client cannot stream from a task, so a status goes through the head's key-value store.
_NAMESPACE = b"holon"
# How long a batch that waits for a nested job blocks in one call of `ray.wait`.
_BLOCK_S = 1.0

# The references to the results of the batches that this process has submitted, by key.
IN_FLIGHT: dict[str, Any] = {}


def run_task(key: str, batch: RunBatch, *values: Packed) -> Outcome:
    """Run a batch. Ray interrupts this to cancel it."""
    return _RayTask(key, flow_waits()).run(batch, *values)


def placeholder() -> None:
    """Do nothing. While this waits for resources, Ray's autoscaler sees the demand."""


class KeyedWorker:
    """An actor for the batches with a `hash_key`, as only an actor keeps its process."""

    def __init__(self) -> None:
        self._cancelled: set[str] = set()

    def run(self, key: str, batch: RunBatch, *values: Packed) -> Outcome:
        """Run a batch."""
        try:
            if key in self._cancelled:
                return Outcome([])
            # The actor has no CPU to free, so its waits are not recorded.
            return _RayTask(key, FlowWaits(), self._cancelled).run(batch, *values)
        finally:
            self._cancelled.discard(key)

    def cancel(self, key: str) -> None:
        """Cancel a batch. Ray cannot interrupt the threads of an actor."""
        self._cancelled.add(key)


class _RayTask:
    def __init__(self, key: str, waits: FlowWaits, cancelled: set[str] | None = None) -> None:
        self._key = key
        self._waits = waits
        self._cancelled = set() if cancelled is None else cancelled
        self._posted = Status()

    def run(self, batch: RunBatch, *values: Packed) -> Outcome:
        try:
            outcome = run_batch(batch, *values, watch=self._watch, wake=self._waits.started)
        finally:
            if self._posted != Status():
                drop_status(self._key)
        return replace(outcome, worker=f"{ray.util.get_node_ip_address()}-{os.getpid()}")

    def _watch(self, status: Status) -> bool:
        """Post a status that has changed. Returns False if the batch was cancelled."""
        if status != self._posted:
            self._posted = status
            kv_put(self._key, pickle.dumps(status), namespace=_NAMESPACE)
        if status.is_waiting:
            nested_batches = list(IN_FLIGHT.values())
            if nested_batches:
                # While a task blocks in `ray.wait`, Ray lets other tasks use its CPU.
                ray.wait(nested_batches, timeout=_BLOCK_S)
        self._waits.join(WATCH_S)
        return self._key not in self._cancelled


def read_statuses(prefix: str) -> dict[str, Status]:
    """Return the statuses that running tasks have posted, by their keys."""
    statuses = {}
    for key in kv_list(prefix, namespace=_NAMESPACE):
        status = kv_get(key, namespace=_NAMESPACE)
        if status:
            statuses[key.decode()] = pickle.loads(status)  # noqa: S301  # Ray trusts pickles.
    return statuses


def drop_status(key: str) -> None:
    """Remove the status of a task."""
    kv_delete(key, namespace=_NAMESPACE)
