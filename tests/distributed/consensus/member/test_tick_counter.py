"""The ticks of a member's core, when timers are late."""

from __future__ import annotations

import random

import pytest

from holon_actors.distributed.consensus.member.tick_counter import TickCounter


def late_times(rng: random.Random, count: int) -> list[float]:
    """Return the times at which a timer with a period of 1 fires. It may be late, and then skips
    the beats that are over.
    """
    times, beat = [], 0
    for _ in range(count):
        beat += 1
        late = rng.choice((0.0, rng.random(), rng.random() * 5))
        times.append(max(beat + late, times[-1] if times else 0.0))
        beat = int(times[-1])
    return times


@pytest.mark.parametrize("seed", range(100))
def test_a_leader_counts_all_time_since_any_of_its_ticks_whatever_was_late(seed: int) -> None:
    """The lease is as long as the ticks that were counted: see `core/_reads.py`."""
    rng = random.Random(seed)
    counter, ticks = TickCounter(1.0, 0.0), 0
    elected = rng.randrange(1, 10)
    rounds: list[tuple[float, int]] = []  # when a round of heartbeats was sent, and in which tick
    for number, now in enumerate(late_times(rng, 30)):
        ticks += counter.at_timer(now, number > elected)
        if number >= elected:
            rounds.append((now, ticks))
            read_at = now + rng.random() * 3
            if rng.random() < 0.3:
                ticks += counter.before_read(read_at)
                assert all(read_at - sent < ticks - tick + 1 + 1e-9 for sent, tick in rounds)


def test_a_follower_gets_one_tick_however_long_it_was_paused() -> None:
    counter = TickCounter(1.0, 0.0)
    assert [counter.at_timer(now, False) for now in (1.0, 2.0, 9.0, 10.0)] == [1, 1, 1, 1]


def test_a_leader_gets_a_tick_each_time_that_its_timer_fires_in_time() -> None:
    counter = TickCounter(0.05, 0.0)
    assert {counter.at_timer(beat * 0.05, True) for beat in range(1, 1_000)} == {1}


def test_ticks_that_come_early_are_counted_later() -> None:
    counter = TickCounter(1.0, 0.0)
    assert [counter.at_timer(now, True) for now in (0.75, 1.75, 3.0, 4.0)] == [0, 1, 2, 1]


def test_a_read_counts_the_ticks_of_a_pause_and_the_timer_does_not_count_them_again() -> None:
    counter = TickCounter(1.0, 0.0)
    assert counter.before_read(5.5) == 5
    assert counter.before_read(5.6) == 0
    assert counter.at_timer(5.7, True) == 0
    assert counter.at_timer(6.0, True) == 1
