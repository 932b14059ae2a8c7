"""Tests of the requests that a follower has forwarded."""

from __future__ import annotations

from holon_actors.distributed.consensus.core._outbox import Outbox
from holon_actors.distributed.consensus.core._state import Forwarded
from holon_actors.distributed.consensus.core.effects import RequestRejected, ShellReply
from holon_actors.distributed.consensus.core.reasons import LOST_LEADERSHIP


def replies(outbox: Outbox) -> list[ShellReply]:
    return list(outbox.effects(None, ()).replies)


def test_an_answer_ends_the_wait_once() -> None:
    forwarded = Forwarded()
    forwarded.add_proposal(1, 10, 0)
    forwarded.add_read(2, 0)
    assert (forwarded.size, forwarded.reads, forwarded.count) == (10, 1, 2)
    assert forwarded.end_proposal(1)
    assert forwarded.end_read(2)
    assert (forwarded.size, forwarded.reads) == (0, 0)
    assert not forwarded.end_proposal(1)
    assert not forwarded.end_read(2)
    assert forwarded.count == 0


def test_what_waits_too_long_is_given_up_and_what_does_not_is_not() -> None:
    forwarded, outbox = Forwarded(), Outbox()
    forwarded.expire(9, outbox)
    for tick in (4, 5):
        forwarded.add_proposal(tick, 10, tick)
        forwarded.add_read(10 + tick, tick)
    forwarded.expire(5, outbox)
    assert replies(outbox) == [
        RequestRejected(4, LOST_LEADERSHIP, unknown=True),
        RequestRejected(14, LOST_LEADERSHIP),
    ]
    assert (forwarded.size, forwarded.reads) == (10, 1)


def test_another_leader_knows_of_nothing_that_was_passed_on() -> None:
    forwarded, outbox = Forwarded(), Outbox()
    forwarded.add_proposal(1, 10, 0)
    forwarded.add_read(2, 0)
    forwarded.lose(outbox)
    forwarded.lose(outbox)
    assert replies(outbox) == [
        RequestRejected(1, LOST_LEADERSHIP, unknown=True),
        RequestRejected(2, LOST_LEADERSHIP),
    ]
    assert (forwarded.size, forwarded.count) == (0, 0)
