"""Which offsets may be committed."""

from __future__ import annotations

import random

import pytest

from holon_actors.integrations.consuming.source import Message
from holon_actors.integrations.kafka.progress import Finished, PartitionProgress
from tests.support.soak import runs


def add(progress: PartitionProgress, *offsets: int) -> list[Message]:
    messages = [Message("p", f"offset {offset}", b"", None) for offset in offsets]
    for offset, message in zip(offsets, messages, strict=True):
        progress.add(offset, message)
        message.has_started = True
    return messages


def test_only_the_records_before_the_first_open_one_are_committed() -> None:
    progress = PartitionProgress(None)
    add(progress, 0, 4, 5, 9)  # a topic has gaps
    progress.finish(4)
    progress.finish(9)
    assert progress.to_commit() == (0, "0:1,5:1,")
    progress.finish(0)
    assert progress.to_commit() == (5, "5:1,")
    progress.finish(5)
    assert progress.to_commit() == (10, "")
    progress.committed(10, "")
    assert progress.to_commit() is None


def test_the_next_owner_learns_what_is_done_behind_the_offset_and_passes_it() -> None:
    first = PartitionProgress(0, stays_careful=True)
    add(first, 0, 2, 3, 5, 8)
    for offset in (2, 3, 8):
        first.finish(offset)
    change = first.to_commit(attempts=True, is_last=True)
    assert change is not None
    second = PartitionProgress(*change, stays_careful=True)
    assert [each for each in (0, 2, 3, 5, 8, 9) if each not in second.finished] == [0, 5, 9]
    add(second, 0, 5)
    second.finish(0)
    change = second.to_commit()
    assert change is not None
    assert (change[0], 8 in Finished.read(change[1])) == (5, True)
    second.finish(5)
    assert second.to_commit() == (9, "")


def test_finished_records_keep_their_format_and_fit_into_the_metadata() -> None:
    stored = "3:1,done1:eNoz0TPSM9YzBAAFXwFV,"
    assert Finished.read(stored).behind(0) == [(4, 6), (9, 10)]
    assert not Finished.read("done1:other,done2:eNoz0TPSM9YzBAAFXwFV")
    rng = random.Random(0)
    done = {rng.randrange(10**6) for _ in range(5_000)}
    text = Finished((each, each + 1) for each in done).text()
    told = {each for first, end in Finished.read(text).behind(0) for each in range(first, end)}
    assert len(text) < 2_050
    assert min(done) in told
    assert told < done


def test_an_attempt_that_nobody_saw_the_end_of_counts() -> None:
    first = PartitionProgress(None)
    messages = add(first, 0, 1, 2)
    messages[1].attempts += 1
    messages[2].has_started = False
    change = first.to_commit()
    assert change is not None
    second = PartitionProgress(*change)
    assert second.is_suspect(1)
    assert [message.attempts for message in add(second, 0, 1, 2)] == [2, 3, 1]


def test_the_more_processes_a_record_may_have_ended_the_fewer_run_beside_it() -> None:
    progress = PartitionProgress(0, "1:1,2:2,")
    assert progress.may_start(0, 8)
    add(progress, 0)
    assert progress.may_start(1, 8)
    assert not progress.may_start(1, 4)
    assert not progress.may_start(2, 8)
    progress.finish(0)
    assert progress.may_start(2, 8)


def test_attempts_are_committed_before_their_records_run() -> None:
    progress = PartitionProgress(7, "")
    assert progress.to_commit() is None
    add(progress, 7)
    assert progress.to_commit() is None
    assert progress.to_commit(attempts=True) == (7, "7:1,")
    progress.committed(7, "7:1,")
    assert progress.to_commit(attempts=True) is None
    assert progress.is_careful
    progress.finish(7)
    progress.committed(8, "")
    assert not progress.is_careful


def test_records_that_were_deleted_before_they_came_again_are_forgotten() -> None:
    progress = PartitionProgress(7, "7:1,8:2,9:1,")
    add(progress, 9)
    progress.finish(9)
    assert progress.to_commit() == (10, "")
    progress.committed(10, "")
    assert not progress.is_careful


@pytest.mark.parametrize("seed", range(runs(300, quick=30)))
def test_no_record_is_lost_whatever_the_order_in_which_they_end(seed: int) -> None:
    rng = random.Random(seed)
    progress, done, offset, committed = PartitionProgress(None), set[int](), 0, 0
    came: list[int] = []
    for _ in range(200):
        if rng.random() < 0.5 or not came:
            offset += rng.randint(1, 3)
            came.append(offset)
            add(progress, offset)
        else:
            ended = came.pop(rng.randrange(len(came)))
            done.add(ended)
            progress.finish(ended)
        change = progress.to_commit()
        if change is not None:
            assert change[0] >= committed
            committed = change[0]
            progress.committed(*change)
            assert all(each >= committed for each in came)


def test_attempts_of_a_flow_that_may_run_once_only_are_always_committed_first() -> None:
    progress = PartitionProgress(0, stays_careful=True)
    add(progress, 0)
    progress.finish(0)
    progress.committed(1, "")
    assert progress.is_careful


def test_the_next_owner_knows_that_a_flow_that_may_run_once_only_has_ended_behind_a_gap() -> None:
    first = PartitionProgress(0, stays_careful=True)
    add(first, 0, 1)
    first.finish(1)
    change = first.to_commit(attempts=True)
    assert change is not None
    second = PartitionProgress(*change, stays_careful=True)
    assert 1 in second.finished
    assert "1:1," in change[1]  # for versions that do not read what is finished
    assert [message.attempts for message in add(second, 0, 2)] == [2, 1]
