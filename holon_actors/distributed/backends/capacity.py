"""Pure decisions about the capacity of a Dask or Ray cluster.

A *slot* runs one batch at a time. Its *labels* are the resources that it has, such as "gpu". A
*share* is a group of slots with the same labels, which the coordinator sees as one worker. The
functions count slots, form shares, choose a worker for a `hash_key`, and size autoscaling requests.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from hashlib import blake2b
from math import ceil

from holon_actors.distributed.backends.cluster import Capacity, Labels

_BACKLOG_S = 5.0  # A request aims to finish the backlog in this time, which is Dask's default too.
_SHARES_MAX = 16  # The limit holds for each set of labels.
_REQUEST_MAX = 256  # Each requested slot costs a placeholder task at the cluster.


def slots_by_labels(workers: Iterable[Capacity]) -> dict[Labels, int]:
    """Return the number of slots with each set of labels. A worker with eight threads and one GPU
    has one slot with that label, and seven without.
    """
    slots: Counter[Labels] = Counter()
    for worker in workers:
        for slot in range(worker.slots):
            resources = worker.resources.items()
            labels = frozenset(label for label, amount in resources if amount >= slot + 1)
            slots[labels] += 1
    return slots


def slots_with(labels: Labels, slots: Mapping[Labels, int]) -> int:
    """Return how many of the slots have at least these labels."""
    return sum(count for slot_labels, count in slots.items() if labels <= slot_labels)


def shares_of(workers: Collection[Capacity]) -> dict[tuple[Labels, int], int]:
    """Divide the slots into shares. Returns the size of each, by its labels and its number.

    With a single share, the whole cluster would be idle while a task that may have crashed workers
    runs alone, and a slow batch could not be copied to another worker.
    """
    worker_counts: Counter[Labels] = Counter()
    for worker in workers:
        worker_counts.update(slots_by_labels([worker]).keys())
    shares = {}
    for labels, slots in slots_by_labels(workers).items():
        share_count = min(worker_counts[labels], _SHARES_MAX)
        size, remainder = divmod(slots, share_count)
        for index in range(share_count):
            shares[labels, index + 1] = size + 1 if index < remainder else size
    return shares


def worker_of_key(key: str, labels: Labels, workers: Mapping[str, Capacity]) -> str | None:
    """Return the worker for a `hash_key`, or None if none has the labels. With rendezvous hashing
    all programs agree, and a worker that joins or leaves moves only its own keys.
    """

    def weight(name: str) -> bytes:
        return blake2b(f"{name} {key}".encode(errors="replace"), digest_size=8).digest()

    suitable = [name for name, capacity in workers.items() if capacity.has(labels)]
    return max(suitable, key=weight, default=None)


def missing_slots(
    waiting: Mapping[Labels, int],
    waited: Mapping[Labels, int],
    slots: Mapping[Labels, int],
    batch_s: float,
) -> dict[Labels, int]:
    """Return how many more slots to request. `waiting` counts the batches that wait now, `waited`
    those at the last poll, and `batch_s` is the typical time of a batch.

    A backlog that has not lasted requests nothing, unless no slot has its labels. A lasting one may
    at least double the cluster, because a map shows only the items that it has read ahead.
    """
    missing = {}
    for labels, count in waiting.items():
        present = slots_with(labels, slots)
        lasting = min(count, waited.get(labels, 0)) if present else count
        needed_for_backlog = ceil(lasting * batch_s / _BACKLOG_S)
        request = min(lasting, max(present, needed_for_backlog), _REQUEST_MAX)
        if request > 0:
            missing[labels] = request
    return missing
