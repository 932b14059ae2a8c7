from __future__ import annotations

from collections.abc import Callable
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from holon_actors.testing import FaultPlan, Run, Tape, Trace
from holon_actors.testing._choices.shrinking import Shrinker
from holon_actors.testing._choices.tape import Draw


def tape(values: list[int], stream: str = "sched") -> Tape:
    return Tape({stream: tuple(Draw("run", 1000, value) for value in values)})


def failing(faults: FaultPlan | None, choices: Tape) -> Run:
    return Run(AssertionError(), Trace(()), choices, faults)


def values(of: Tape, stream: str = "sched") -> list[int]:
    return [draw[2] for draw in of.streams[stream]]


def shrunk(
    start: list[int], fails: Callable[[list[int]], bool], stream: str = "sched"
) -> list[int]:
    def attempt(faults: Any, source: Tape | int) -> Run | None:
        assert isinstance(source, Tape)
        return failing(None, source) if fails(values(source, stream)) else None

    best = Shrinker(attempt, lambda: False, failing(None, tape(start, stream))).run()
    return values(best.tape, stream)


@pytest.mark.slow
@given(st.lists(st.integers(0, 999), min_size=1, max_size=40), st.data())
def test_only_the_draws_that_matter_stay_nonzero(start: list[int], data: st.DataObject) -> None:
    odd = [place for place, value in enumerate(start) if value]
    needed = set(data.draw(st.lists(st.sampled_from(odd), max_size=3))) if odd else set()
    found = shrunk(start, lambda now: all(now[place] for place in needed))
    assert {place for place, value in enumerate(found) if value} == needed


def test_numbers_of_the_workload_get_smaller() -> None:
    assert shrunk([700, 5, 900], lambda now: now[2] >= 100, "work") == [0, 0, 112]


def test_nothing_is_tried_once_the_time_is_up() -> None:
    found = failing(None, tape([1, 2]))

    def attempt(faults: Any, source: Tape | int) -> Run | None:
        raise AssertionError

    assert Shrinker(attempt, lambda: True, found).run() is found


def test_the_seed_of_the_workload_is_left_alone() -> None:
    start = Tape({"work": (Draw("seed", 1000, 7), Draw("value", 1000, 7))})
    best = Shrinker(
        lambda faults, source: failing(None, source) if isinstance(source, Tape) else None,
        lambda: False,
        failing(None, start),
    ).run()
    assert values(best.tape, "work") == [7, 0]


def test_faults_that_are_not_needed_go_even_if_it_takes_another_seed() -> None:
    plan = FaultPlan(loss=0.1, duplicate=0.1, crash_every_s=1.0)

    def attempt(faults: FaultPlan, source: Tape | int) -> Run | None:
        by_seed = isinstance(source, int) and source == 2
        needed = "loss" in faults.active and (by_seed or "duplicate" in faults.active)
        return failing(faults, tape([0])) if needed else None

    best = Shrinker(attempt, lambda: False, failing(plan, tape([1]))).run()
    assert best.faults.active == ("loss",)
