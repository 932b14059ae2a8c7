"""Spans behave like a set of numbers."""

from __future__ import annotations

import random
from itertools import pairwise

import pytest

from holon_actors.distributed.scheduling import Span, Spans
from tests.support.soak import runs

NUMBERS = 40


def numbers(spans: list[Span]) -> set[int]:
    return {number for start, stop in spans for number in range(start, stop)}


@pytest.mark.parametrize("seed", range(runs(500, quick=30)))
def test_spans_agree_with_a_set(seed: int) -> None:
    rng = random.Random(seed)
    spans, model = Spans(), set[int]()
    for _ in range(100):
        start, stop = sorted((rng.randrange(NUMBERS), rng.randrange(NUMBERS)))
        span = set(range(start, stop))
        assert numbers(spans.common(start, stop)) == model & span
        assert numbers(spans.missing(start, stop)) == span - model
        match rng.randrange(3):
            case 0:
                assert numbers(spans.add(start, stop)) == span - model
                model |= span
            case 1:
                assert numbers(spans.remove(start, stop)) == model & span
                model -= span
            case _ if model:
                first, last = spans.take(rng.randint(1, 5))
                assert first == min(model)
                model -= set(range(first, last))
        check(spans, model)


def check(spans: Spans, model: set[int]) -> None:
    listed = list(spans)
    assert numbers(listed) == model
    assert spans.count == len(model)
    assert all(before[1] < after[0] for before, after in pairwise(listed))
    for number in range(NUMBERS):
        is_in, end = spans.run_at(number)
        assert is_in == (number in spans) == (number in model)
        assert all((other in model) == is_in for other in range(number, min(end, NUMBERS)))
