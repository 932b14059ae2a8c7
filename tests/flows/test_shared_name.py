"""Different flows have different names in a store, and replicas agree on them."""

from __future__ import annotations

import os
import subprocess
import sys
from functools import partial
from operator import itemgetter
from typing import Any

import pytest

from holon_actors import flow, flows
from holon_actors.flows.combinators.store_names import shared_name
from tests.examples.pages import REPOSITORY


def scale(x: int, by: int = 2) -> int:
    return by * x


def adding(more: int) -> Any:
    return lambda x: x + more


class Shift:
    def __init__(self, by: int) -> None:
        self.by, self.itself = by, self

    def __call__(self, x: int) -> int:
        return x << self.by


def names() -> list[str]:
    one, other = flow(scale), flow(abs)
    functions = [
        *(lambda x: x + 1, lambda x: x + 2, lambda x: x - 1, lambda x: x in {"a", "b", "c"}),
        *(adding(1), adding(2), Shift(1), Shift(2), itemgetter("a"), itemgetter("b")),
        *(partial(scale, by=3), partial(scale, by=4), partial(scale, by=object())),
    ]
    compositions = [
        *(one | other, other | one, one.with_meta(version="2") | other),
        *(flows.retry(one), flows.retry(other), flows.memoize(one), flows.throttle(one, 1.0)),
        *(flows.parallel(a=one, b=other), flows.parallel(b=one, a=other)),
    ]
    return [shared_name(each) for each in (*map(flow, functions), *compositions)]


def test_flows_without_a_name_are_told_apart() -> None:
    assert len(set(names())) == len(names())


@pytest.mark.system
def test_another_process_finds_the_same_names() -> None:
    program = "from tests.flows.test_shared_name import names; print(*names())"
    told = subprocess.check_output(
        [sys.executable, "-c", program],
        cwd=REPOSITORY,
        env=os.environ | {"PYTHONHASHSEED": "7"},
        text=True,
    )
    assert told.split() == names()


def test_a_flow_with_a_name_goes_by_that() -> None:
    assert shared_name(flow(scale)) == "scale"
    assert shared_name((flow(scale) | abs).with_meta(name="size")) == "size"


def test_compositions_keep_the_names_under_which_a_release_stored_their_results():
    a = flow(abs)
    released = {
        "retry#98ea1cdfd9573d7d4e09c2e8": flows.retry(a),
        "pipe#332faaaa9953d29680a461c3": a | a,
        "map#bb1ab0da5f036aeeaea235c2": flows.map(a),
        "parallel#2412c2acd17ce30eb762a716": flows.parallel(x=a, y=a),
        "timeout#b5376e68514f41a8a3066293": flows.timeout(a, 1),
        "memoize#040bb52443520f9b8ced640f": flows.memoize(a),
        "batch#752b8a5a12d0cc4186de7d29": flows.batch(a, 4, 0.1),
        "throttle#3f2466bfda1ab772ce87351a": flows.throttle(a, 1),
        "debounce#7ca4c79472d96021af292fae": flows.debounce(a, 1),
        "rate_limit#bb54756675205fbc991e6426": flows.rate_limit(a, "2/s"),
        "race#bf853a4d777288d2a335b8af": flows.race([a, a]),
        "split#8073a3cae2db32f3841211eb": flows.split(a, [a]),
    }
    assert [shared_name(each) for each in released.values()] == list(released)
