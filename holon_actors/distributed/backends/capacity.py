"""Decisions about the capacity of a cluster. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterable, Mapping
from hashlib import blake2b
from math import ceil

from holon_actors.distributed.backends.cluster import Capacity, Labels

_BACKLOG_S = 5.0  # in which the backlog should be done; Dask's default too
_SHARES_MAX = 16  # for each set of labels
_REQUEST_MAX = 256  # slots at a time, as each is a task at the cluster


def slots_by_labels(workers: Iterable[Capacity]) -> dict[Labels, int]:
    """Return the number of slots with each set of labels. A worker with eight threads and one GPU
    has one slot with that label, and seven without.
    """
    return Counter(
        frozenset(label for label, amount in worker.resources.items() if amount >= slot + 1)
        for worker in workers
        for slot in range(worker.slots)
    )


def slots_with(labels: Labels, slots: Mapping[Labels, int]) -> int:
    """Return how many of the slots have at least these labels."""
    return sum(number for has, number in slots.items() if labels <= has)


def shares_of(workers: Collection[Capacity]) -> dict[tuple[Labels, int], int]:
    """Divide the slots into the workers that a coordinator sees, by their labels and a number.

    With a single one, the whole cluster would be idle while a task that may have crashed workers
    runs alone, and a slow batch could get no copy.
    """
    owners = Counter(labels for worker in workers for labels in slots_by_labels([worker]))
    shares = {}
    for labels, slots in slots_by_labels(workers).items():
        parts = min(owners[labels], _SHARES_MAX)
        for number in range(parts):
            shares[labels, number + 1] = slots // parts + (number < slots % parts)
    return shares


def worker_of_key(key: str, labels: Labels, workers: Mapping[str, Capacity]) -> str | None:
    """Return the worker for a `hash_key`, or None if none has the labels. With rendezvous hashing
    all programs agree, and a worker that joins or leaves moves only its own keys.
    """

    def weight(name: str) -> bytes:
        return blake2b(f"{name} {key}".encode(errors="replace"), digest_size=8).digest()

    return max((name for name in workers if workers[name].has(labels)), key=weight, default=None)


def missing_slots(
    waiting: Mapping[Labels, int],
    waited: Mapping[Labels, int],
    slots: Mapping[Labels, int],
    batch_s: float,
) -> dict[Labels, int]:
    """Return how many more slots to request, for the batches that wait now and at the last poll.

    A backlog that has not lasted requests nothing, unless no slot has its labels. A lasting one may
    at least double the cluster, because a map shows only the items that it has read ahead.
    """
    missing = {}
    for labels, count in waiting.items():
        present = slots_with(labels, slots)
        lasting = min(count, waited.get(labels, 0)) if present else count
        wanted = min(lasting, max(present, ceil(lasting * batch_s / _BACKLOG_S)), _REQUEST_MAX)
        if wanted > 0:
            missing[labels] = wanted
    return missing
