"""`Args`, and calls without input."""

import inspect
import itertools
import pickle
from collections import deque

import pytest
from pydantic import Field, SecretStr

from holon_actors import Args, FlowInputError, coerce_input, flow, flows, needs, resource
from holon_actors.flows.inputs import NO_INPUT
from holon_actors.flows.signatures.plain_input import plain_input
from holon_actors.flows.signatures.schema import masked_input


def call(made, given=NO_INPUT):
    return made.apply(coerce_input(made, given))


SIGNATURES = [
    lambda: (),
    lambda a: (a,),
    lambda a=0: (a,),
    lambda *, a: (a,),
    lambda *, k=0: (k,),
    lambda a, *, k=0: (a, k),
    lambda a, b: (a, b),
    lambda a, b=0: (a, b),
    lambda a=0, b=0, *, k=0: (a, b, k),
    lambda a, /, b=0: (a, b),
    lambda a=0, /, **more: (a, more),
    lambda *rest: rest,
    lambda a, *rest, k=0: (a, rest, k),
    lambda **more: more,
]
VALUES = [None, 1, [1, 2], {"a": 1}]


@pytest.mark.parametrize("function", SIGNATURES, ids=lambda each: str(inspect.signature(each)))
def test_args_bind_exactly_as_a_python_call_does(function):
    made = flow(function)
    positional = (each for n in range(3) for each in itertools.product(VALUES, repeat=n))
    names = [each for n in range(3) for each in itertools.combinations("abk", n)]
    for args, keys, value in itertools.product(positional, names, VALUES):
        given = made.args(*args, **dict.fromkeys(keys, value))
        try:
            expected = function(*given.args, **given.kwargs)
        except TypeError:
            with pytest.raises(FlowInputError):
                coerce_input(made, given)
        else:
            assert call(made, given) == made.apply(given) == expected


@flow
def purge(ids: list[int], *, force: bool = False):
    return ids, force


@flow
def keep(days: int | None = 30):
    return days


def fail(days: int | None = 30):
    raise ValueError(days)


def test_the_values_of_args_are_validated():
    assert call(purge, Args(["1"], force="yes")) == ([1], True)
    with pytest.raises(FlowInputError, match="flow 'purge', parameter 'force'"):
        coerce_input(purge, Args([1], force="maybe"))


@pytest.mark.parametrize(
    "compose",
    [
        lambda f: f | flows.identity,
        lambda f: f.retry(1).memoize(),
        lambda f: flows.fallback(f, f),
        lambda f: flows.parallel([f, f]) | (lambda both: both[1]),
    ],
)
def test_a_composition_gives_args_to_its_first_stage(compose):
    assert call(compose(purge), Args(["1"], force=1)) == ([1], True)
    assert call(compose(purge), Args(["1"])) == ([1], False)


def test_a_combinator_that_takes_one_value_takes_it_from_args():
    assert call(flows.map(keep), Args(["1"])) == [1]
    assert call(flows.map(purge), [Args(["1"], force=1), ["2"]]) == [([1], True), ([2], False)]
    assert call(flows.tap(keep), Args("1")) == 1
    with pytest.raises(FlowInputError, match="takes one input"):
        coerce_input(flows.map(keep), Args(1, 2))


def test_args_set_no_resource_in_any_branch():
    owner = resource(lambda: "own")
    uses = flow(lambda a, db=needs(owner), **more: db)

    for made in (uses, flows.fallback(lambda a, db: 1 / 0, uses)):
        with pytest.raises(FlowInputError, match="'db'"):
            call(made, Args(1, db="other"))


def test_args_are_values_that_can_be_pickled_and_may_name_self():
    given = Args(1, self=2)

    assert pickle.loads(pickle.dumps(given)) == given != Args(1, 2)
    assert repr(given) == "Args(1, self=2)"
    assert flow(lambda a, self: self).apply(given) == 2


def test_secrets_in_args_are_masked():
    @flow
    def log_in(name: str, *, password: SecretStr | None = None): ...

    for given in (Args("ada", password="open"), Args("ada", pasword="open")):
        assert "open" not in repr(masked_input(log_in, given))


@pytest.mark.parametrize(
    ("made", "expected"),
    [
        (keep, 30),
        (keep | str, "30"),
        (flow(lambda a=1, b=2: (a, b)), (1, 2)),
        (flow(lambda *rest: rest), ()),
        (flow(lambda **more: more), {}),
        (flow(lambda a: [a]), [None]),
        (flow(lambda a, b=2: (a, b)), (None, 2)),
        (keep.memoize(), 30),
        (keep.maybe(), 30),
        (flows.tap(keep), None),
        (flows.fallback(fail, lambda a: [a]), [None]),
        (flows.when(lambda a: a is None, keep), 30),
        (flows.when(lambda a: a, keep), None),
        (flows.parallel(a=keep, b=lambda a: [a]), {"a": 30, "b": [None]}),
    ],
)
def test_without_input_each_function_keeps_its_defaults_or_else_gets_none(made, expected):
    assert call(made) == expected


def test_an_explicit_none_replaces_the_default():
    assert call(keep, None) is None


def test_no_input_is_none_where_both_bind_alike():
    for function in (lambda: 0, lambda a: 0, lambda a=None: 0, lambda a=None, b=1: 0):
        assert plain_input(flow(function), NO_INPUT) is None


def test_a_default_factory_runs_for_each_call_without_input():
    counter = itertools.count()

    @flow
    def number(n: int = Field(default_factory=lambda: next(counter))):
        return n

    assert call(number) < call(number)


class Shelf:
    def __iter__(self):
        return iter(["1", 2])


@pytest.mark.parametrize(
    "make", [tuple, deque, iter, dict.fromkeys, lambda items: (each for each in items)]
)
def test_map_validates_the_items_of_any_iterable(make):
    assert call(flows.map(keep), make(["1", 2])) == [1, 2]
    with pytest.raises(FlowInputError, match="in item 1"):
        call(flows.map(keep), make([1, "two"]))


def test_validation_leaves_valid_collections_alone_and_iterables_repeatable():
    valid = (1, 2)
    lazy = coerce_input(flows.map(keep), Shelf())

    assert coerce_input(flows.map(keep), valid) is valid
    assert [*lazy] == [*lazy] == [1, 2]
