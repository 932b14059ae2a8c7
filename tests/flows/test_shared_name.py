"""Different flows have different names in a store, and replicas agree on them."""

from __future__ import annotations

import os
import subprocess
import sys
from functools import partial, wraps
from operator import itemgetter
from typing import Any

import pytest

from holon_actors import ConfigError, flow, flows
from holon_actors.flows.combinators.store_names import cache_name, rate_limit_name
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
    return [rate_limit_name(each) for each in (*map(flow, functions), *compositions)]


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
    assert rate_limit_name(flow(scale)) == "scale"
    assert rate_limit_name((flow(scale) | abs).with_meta(name="size")) == "size"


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
    assert [rate_limit_name(each) for each in released.values()] == list(released)


def load_in(module: str) -> Any:
    names: dict[str, Any] = {"__name__": module}
    exec("def load(id, table=None):\n    return id", names)
    return names["load"]


def logged(function: Any) -> Any:
    @wraps(function)
    def wrapper(*args: Any) -> Any:
        return function(*args)

    return wrapper


def scaled_by(factor: int) -> Any:
    return lambda number: number * factor


class Rates:
    def fetch(self, currency: str) -> float:
        return 1.25

    @classmethod
    def default(cls, currency: str) -> float:
        return 1.0


WRAPPINGS = {
    "plain": flow,
    "decorated": lambda load: flow(logged(load)),
    "with an option": lambda load: flow(load, retries=2),
    "with a handler": lambda load: flow(load, on_error=str),
    "retried": flows.retry,
    "in a pipe": lambda load: flow(abs) | load,
    "partial": lambda load: flow(partial(load, table="rows")),
}


@pytest.mark.parametrize("wrap", WRAPPINGS.values(), ids=WRAPPINGS)
def test_a_cache_goes_by_the_module_of_its_function(wrap: Any) -> None:
    users, again, orders = (
        cache_name(wrap(load_in(name))) for name in ("users", "users", "orders")
    )
    assert users == again != orders


@pytest.mark.parametrize("wrap", WRAPPINGS.values(), ids=WRAPPINGS)
def test_a_cache_keeps_any_given_name(wrap: Any) -> None:
    wrapped = wrap(load_in("users"))
    assert cache_name(flow(wrapped, name="load")) == "load"
    assert cache_name(wrapped.with_meta(name="load").with_meta(version="2")) == "load"


@pytest.mark.parametrize(
    "function", [Rates().fetch, logged(Rates().fetch), scaled_by(2), {"a": 1}.get]
)
def test_a_cache_of_a_bound_method_or_a_closure_needs_a_name(function: Any) -> None:
    for unnamed in (flow(function), flows.retry(function)):
        with pytest.raises(ConfigError, match="give it a name"):
            cache_name(unnamed)
    assert cache_name(flows.retry(flow(function, name="rates"))).startswith("retry#")


def test_a_cache_of_a_class_method_or_a_built_in_needs_no_name() -> None:
    assert cache_name(flow(Rates.default)) != cache_name(flow(abs))


def test_a_closure_over_a_class_or_a_module_goes_by_that() -> None:
    def loader_of(source: Any) -> Any:
        return flow(lambda key: (source, key))

    names = [cache_name(loader_of(source)) for source in (Rates, int, pytest, pytest)]
    assert len(set(names)) == 3
