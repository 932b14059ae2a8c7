"""Moving the messages of a pool between queues."""

from __future__ import annotations

import random
from collections import deque

import pytest

from holon_actors import Bounded, Priority, Unbounded
from holon_actors.actors.kernel.mailbox import Pooled, is_pooled, make_queue, put_marker
from holon_actors.actors.kernel.pools.backlog import level, merge, take_pooled
from holon_actors.actors.kernel.signals import Drained

MAILBOXES = [Unbounded(), Bounded(1000), Priority(lambda message: 0)]


def pooled(*numbers):
    return [(number, None, None, Pooled(number, None)) for number in numbers]


@pytest.mark.parametrize("mailbox", MAILBOXES)
@pytest.mark.parametrize("seed", range(20))
def test_levelling_gives_equal_shares_in_order_and_moves_nothing_else(mailbox, seed):
    rng = random.Random(seed)
    queues = [make_queue(mailbox) for _ in range(rng.randint(1, 6))]
    more, total = [], rng.randrange(200)
    weights = [rng.random() ** 3 for _ in range(len(queues) + 1)]
    for number, queue in enumerate(queues):
        queue.append(f"own {number}")
    for item in pooled(*range(total)):
        rng.choices([more, *queues], weights)[0].append(item)
    level(queues, more)
    shares = [[*filter(is_pooled, queue)] for queue in queues]
    assert sorted(item for share in shares for item in share) == pooled(*range(total))
    assert max(map(len, shares)) - min(map(len, shares)) <= 1
    assert all(share == sorted(share) for share in shares)
    for number, queue in enumerate(queues):
        take_pooled(queue)
        assert list(queue) == [f"own {number}"]


@pytest.mark.parametrize("mailbox", MAILBOXES)
def test_moved_messages_come_before_the_end_of_a_drain(mailbox):
    queue = make_queue(mailbox)
    marker = (Drained(), None, None, None)
    queue.append(*pooled(2))
    put_marker(queue, marker, last=True)
    merge(queue, pooled(1, 3))
    assert list(queue) == [*pooled(1, 2, 3), marker]


def test_levelling_touches_each_message_a_few_times():
    class Counting(deque):
        taken = 0

        def popleft(self):
            Counting.taken += 1
            return super().popleft()

    queues = [Counting(pooled(*range(100_000))), *(Counting() for _ in range(9))]
    level(queues, [])
    assert [len(queue) for queue in queues] == [10_000] * 10
    assert Counting.taken <= 200_000
