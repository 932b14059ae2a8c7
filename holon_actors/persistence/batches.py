"""Splits work into batches, so that no single read or write occupies the store for long."""

import math
from collections.abc import Callable, Iterable, Iterator


def split_by_size[T](
    items: Iterable[T], size_of: Callable[[T], int], size_max: float, count_max: float = math.inf
) -> Iterator[list[T]]:
    """Yield the items in order, in batches. Only a batch of one item may exceed `size_max`."""
    batch: list[T] = []
    batch_size = 0
    for item in items:
        size = size_of(item)
        if batch and (batch_size + size > size_max or len(batch) >= count_max):
            yield batch
            batch = []
            batch_size = 0
        batch.append(item)
        batch_size += size
    if batch:
        yield batch
