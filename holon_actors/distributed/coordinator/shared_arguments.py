"""Sends the large arguments that all slices of a job share to each worker only once.

A job with `partition="rows"` may have a second argument, such as a model of 50 MB. The first batch
for a worker carries it with a *key*, and the worker keeps it. Later batches carry only that key.
A worker that lacks a key rejects the batch, and the next one carries the arguments again.
"""

from collections.abc import Callable
from dataclasses import replace

from holon_actors.distributed.kept import DropKept
from holon_actors.distributed.messages import RunBatch, WorkerReady
from holon_actors.distributed.packed import size_of

_BYTES_MIN = 2**16  # Smaller arguments travel with each batch.
# A worker keeps the arguments of this many jobs for each slot. That takes no more memory than the
# batches that it may hold, if each had a copy.
_JOBS_PER_SLOT = 2


class SharedArguments:
    """Knows which worker keeps the arguments of which job. `send` sends to a worker by its name."""

    def __init__(self, send: Callable[[str, DropKept], object]) -> None:
        self._send = send
        # The keys by worker and job. The job that a worker has used last is at the end.
        self._keys: dict[str, dict[str, str]] = {}

    def shorten(self, batch: RunBatch, job: str, worker: str, ready: WorkerReady) -> RunBatch:
        """Return what to send for a batch: with a key, and without what the worker has already."""
        if batch.others is None or size_of(batch.others) < _BYTES_MIN:
            return batch
        keys = self._keys.setdefault(worker, {})
        if job in keys:
            keys[job] = keys.pop(job)
            return replace(batch, others=None, others_key=keys[job])
        if keys and len(keys) >= _JOBS_PER_SLOT * ready.slots:
            self.drop_at(worker, next(iter(keys)))
        keys[job] = f"arguments:{batch.epoch}:{batch.lease}"
        return replace(batch, others_key=keys[job])

    def drop_at(self, worker: str, job: str) -> None:
        """Have one worker drop the arguments of a job, if it keeps them."""
        key = self._keys.get(worker, {}).pop(job, None)
        if key is not None:
            self._send(worker, DropKept([key]))

    def drop(self, job: str) -> None:
        """Have all workers drop the arguments of a job."""
        for worker in self._keys:
            self.drop_at(worker, job)

    def forget_worker(self, worker: str) -> None:
        """Forget a worker that is lost. It drops all arguments when it loses its coordinator."""
        self._keys.pop(worker, None)
