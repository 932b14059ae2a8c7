"""Moves the unread messages of a pool between the mailboxes of its workers.

Only *pooled* items move (see `envelopes`). What was sent to a worker's own reference keeps its
place. Moved items were accepted before, so the capacity of a mailbox does not apply to them. Each
function passes over a queue once, and only the event loop's thread may call it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from operator import itemgetter
from typing import Any

from holon_actors.actors.kernel.envelopes import is_marker, is_pooled
from holon_actors.actors.kernel.mailbox import Queue, QueueBase, extract, in_any_order
from holon_actors.actors.kernel.signals import Drained

__all__ = ["by_arrival", "level", "merge", "take_pooled"]

_arrival = itemgetter(4)


def take_pooled(queue: Queue) -> list[Any]:
    """Remove and return the pooled items."""
    return extract(queue, is_pooled)


def by_arrival(items: Iterable[Any]) -> list[Any]:
    """Return pooled items in the order in which the pool got them."""
    return sorted(items, key=_arrival)


def level(queues: Sequence[Queue], more: list[Any]) -> None:
    """Give the queues equal shares of their pooled items and of `more`. A queue gives up only what
    exceeds its share, and that evenly from its whole length, so no worker gets only the newest.
    """
    counts = [sum(map(is_pooled, in_any_order(queue))) for queue in queues]
    share, rest = divmod(sum(counts) + len(more), len(queues))
    fullest = set(sorted(range(len(queues)), key=counts.__getitem__, reverse=True)[:rest])
    missing = [share + (n in fullest) - count for n, count in enumerate(counts)]
    moving = list(more)
    for queue, count, lack in zip(queues, counts, missing, strict=True):
        if lack < 0:
            moving += extract(queue, _evenly(-lack, count))
    for queue, items in zip(queues, _dealt(by_arrival(moving), missing), strict=True):
        merge(queue, items)


def _evenly(wanted: int, count: int) -> Callable[[Any], bool]:
    """Return a test that accepts `wanted` of the next `count` pooled items, at even distances."""
    credit = 0

    def accepts(item: Any) -> bool:
        nonlocal credit
        if not is_pooled(item):
            return False
        due, credit = divmod(credit + wanted, count)
        return due > 0

    return accepts


def _dealt(items: list[Any], counts: list[int]) -> list[list[Any]]:
    """Deal the items in turn, until each hand has its count."""
    hands: list[list[Any]] = [[] for _ in counts]
    start = dealt = 0
    for count in sorted({count for count in counts if count > 0}):
        takers = [hand for hand, most in zip(hands, counts, strict=True) if most >= count]
        end = start + (count - dealt) * len(takers)
        for n, hand in enumerate(takers):
            hand += items[start + n : end : len(takers)]
        start, dealt = end, count
    return hands


def merge(queue: Queue, items: list[Any]) -> None:
    """Put pooled items, sorted `by_arrival`, where they would be had they come here at once. The
    messages of one key thus stay in order.
    """
    if not items:
        return
    reorders = isinstance(queue, QueueBase) and queue.reorders
    present = by_arrival(take_pooled(queue)) if reorders else extract(queue, lambda item: True)
    queue.extendleft(reversed(list(_merged(present, items))))


def _merged(present: list[Any], items: list[Any]) -> Iterator[Any]:
    at = 0
    for item in present:
        if is_pooled(item):
            while at < len(items) and _arrival(items[at]) < _arrival(item):
                yield items[at]
                at += 1
        elif is_marker(item) and isinstance(item[0], Drained):
            yield from items[at:]
            at = len(items)
        yield item
    yield from items[at:]
